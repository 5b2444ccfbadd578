-- Helpers that precede setup.lua, manage.lua and the replay script.
--
-- This directory has the only copy of each script. The TypeScript build embeds them, and node/admin/src/dlq has links
-- to those of `weir dlq replay`.

-- The reasons in the dead letters that the server writes.
local BY_SERVER = { ['ack-timeout'] = true, nack = true, fatal = true, ['consumer-removed'] = true }
local RECORD_ID_BYTES_MAX = 1024
local warnings = {}

local function warn(...)
  table.insert(warnings, string.format(...))
end

local function as_map(list)
  local map = {}
  for i = 1, #list, 2 do map[list[i]] = list[i + 1] end
  return map
end

local function ms_of(id)
  return tonumber(id:match('^%d+'))
end

-- Compares IDs as text, because Lua's numbers cannot hold all of them.
local function is_before(a, b)
  local a_dash, b_dash = a:find('-', 1, true), b:find('-', 1, true)
  if a_dash ~= b_dash then return a_dash < b_dash end
  if #a ~= #b and a:sub(1, a_dash) == b:sub(1, b_dash) then return #a < #b end
  return a < b
end

-- Returns the groups of an existing stream, both as a list and by name.
local function read_groups(key)
  local groups = {}
  for i, row in ipairs(redis.call('XINFO', 'GROUPS', key)) do
    groups[i] = as_map(row)
    groups[groups[i].name] = groups[i]
  end
  return groups
end

local function status_of(key, group, id)
  return as_map(redis.call('XINFO', 'ENTRY', key, group, id))
end

local function entry_at(key, id)
  return redis.call('XRANGE', key, id, id)[1]
end

-- Runs a command, but returns nil if the cluster is too old for it or the user may not run it.
local function call_if_available(...)
  local reply = redis.pcall(...)
  local text = type(reply) == 'table' and reply.err
  if not text then return reply end
  if text:find('^ERR [Uu]nknown') or text:find(' needs format level ') or text:find('^ERR ACL failure') or text:find('^NOPERM') then
    return nil
  end
  error(reply)
end

-- Returns the record of a submitted job, or nil. It has `fields` while the job is held outside the stream.
local function record_of(key, id)
  local reply = #id > 0 and #id <= RECORD_ID_BYTES_MAX and call_if_available('XJOB', key, 'FIELDS', 'IDS', 1, id)
  return reply and reply[1] and as_map(reply[1]) or nil
end
