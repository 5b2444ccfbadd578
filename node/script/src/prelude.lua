-- What scripts see. Runs once in each Lua; `host` holds what Rust does.
--
-- Nothing that outlives a script may be changed by it: libraries and globals are shown through empty tables that refuse
-- to be written to. `...` of this file: host.
local host = ...
local error, next, rawset, select, setmetatable, tostring, type = error, next, rawset, select, setmetatable, tostring, type
local raw_pcall, raw_xpcall, loadstring, raw_next = pcall, xpcall, loadstring, host.raw_next
local resume, create, concat = coroutine.resume, coroutine.create, table.concat

local covers, all_empty = {}, host.all_empty

local function cover(table)
    local shown = {}
    covers[#covers + 1] = shown
    return setmetatable(shown, {
        __index = table,
        __weir_contents = table,
        __newindex = function() error('Attempt to modify a readonly table', 2) end,
        __metatable = false,
    })
end

-- An error as scripts may see it, who would not know what Rust raises. The end of the script itself goes on through
-- every pcall.
local function explained(e)
    if host.stopped(e) then error(e, 0) end
    if type(e) == 'userdata' then return host.explain(e) end
    return e
end

local function caught(ok, e, ...)
    if ok then return ok, e, ... end
    e = explained(e)
    if type(e) == 'table' and e.err then e = e.err end
    return false, e
end

local function passed(ok, e, ...)
    if ok then return ok, e, ... end
    return false, explained(e)
end

local function raised(ok, e, ...)
    if ok then return e, ... end
    error(e, 0)
end

local globals = {
    _VERSION = _VERSION, assert = assert, error = error, gcinfo = gcinfo, getmetatable = getmetatable, ipairs = ipairs,
    next = next, pairs = pairs, rawequal = rawequal, rawget = rawget, rawset = rawset, select = select,
    setmetatable = setmetatable, tonumber = tonumber, tostring = tostring, type = type, unpack = unpack,
    loadstring = loadstring,
    load = function(read, name)
        local pieces = {}
        repeat
            local piece = read()
            pieces[#pieces + 1] = piece
        until piece == nil or piece == ''
        return loadstring(concat(pieces), name or '=(load)')
    end,
    pcall = function(...) return caught(raw_pcall(...)) end,
    xpcall = function(f, handler)
        return passed(raw_xpcall(f, function(e)
            if host.stopped(e) then return e end
            return handler(explained(e))
        end))
    end,
    collectgarbage = collectgarbage,
    string = cover(string), table = cover(table), os = cover({clock = host.clock}),
}

math.random, math.randomseed = host.random, host.randomseed
globals.math = cover(math)

globals.coroutine = cover({
    create = create, running = coroutine.running, status = coroutine.status, yield = coroutine.yield,
    resume = function(...) return passed(resume(...)) end,
    wrap = function(f)
        local co = create(f)
        return function(...) return raised(resume(co, ...)) end
    end,
})

-- The metatable of decoded JSON arrays. `cjson.encode` knows it by its identity.
host.set_array_metatable(cover({__is_cjson_array = true}))

for name, library in next, host.libraries do globals[name] = cover(library) end

globals.redis = cover(host.redis)

local missing = {__index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end}
setmetatable(globals, missing)
local environment = cover(globals)
globals._G = environment

local strings = getmetatable('')
strings.__index = globals.string
strings.__metatable = cover({__index = globals.string})

-- The value of a script, or its error and the line.
local function placed(e)
    if host.stopped(e) then return e end
    if type(e) == 'userdata' then e = host.explain(e) end
    if type(e) == 'table' then
        return {err = type(e.err) == 'string' and e.err or 'ERR unknown error', line = host.line()}
    end
    return {err = 'ERR ' .. tostring(e), line = host.line()}
end

local function run(script, keys, args)
    globals.KEYS, globals.ARGV = keys, args
    return raw_xpcall(script, placed)
end

-- A library sees little while it registers its functions; these see later what scripts see.
local registered
local at_load = {register_function = function(...) registered[#registered + 1] = host.declared(...) end}
for _, name in next, {'log', 'LOG_DEBUG', 'LOG_VERBOSE', 'LOG_NOTICE', 'LOG_WARNING', 'REDIS_VERSION', 'REDIS_VERSION_NUM'} do
    at_load[name] = host.redis[name]
end
at_load = setmetatable({redis = cover(setmetatable(at_load, missing))}, missing)

local library = {
    __index = globals,
    __newindex = function() error('Attempt to modify a readonly table', 2) end,
    __metatable = false,
}
local functions = setmetatable({}, library)
covers[#covers + 1] = functions

-- The functions that a library registers, or its error.
local function register(chunk)
    registered, library.__index = {}, at_load
    local ok, e = raw_xpcall(chunk, placed)
    library.__index = globals
    return ok, ok and registered or e
end

local function call(callback, keys, args)
    return raw_xpcall(function() return callback(keys, args) end, placed)
end

-- `rawset` reaches behind the covers: what it left there goes with its script.
local function clean()
    globals.KEYS, globals.ARGV, library.__index = nil, nil, globals
    if all_empty(covers) then return end
    for i = 1, #covers do
        local shown = covers[i]
        for name in raw_next, shown do rawset(shown, name, nil) end
    end
end

return {environment = environment, functions = functions, run = run, register = register, call = call, clean = clean}
