-- Replays the letters of one group. Returns the name of each letter's `Outcome`.
-- KEYS: the dead-letter stream, the source stream. ARGV: group, dry run (0 or 1), all groups (0 or 1), letter IDs.
local dead, source, group = KEYS[1], KEYS[2], ARGV[1]
local dry_run, all_groups = ARGV[2] == '1', ARGV[3] == '1'
-- The names and values of the five dead-* fields.
local TRAILER = 10
-- unpack() returns fewer than 8,000 values.
local VALUES_MAX = 7900
-- The server's reasons. A Rust worker deduplicates its letters by the source ID, so its entries must get a new one.
local BY_SERVER = { ['ack-timeout'] = true, nack = true, fatal = true, ['consumer-removed'] = true }

local function as_map(flat)
    local map = {}
    for i = 1, #flat, 2 do map[flat[i]] = flat[i + 1] end
    return map
end

local function fields_of(key, id)
    local entry = redis.call('XRANGE', key, id, id)[1]
    return entry and entry[2]
end

local function read_policy()
    local reply = redis.pcall('XINFO', 'POLICY', source, group)
    if not (reply and reply.err) then return reply and as_map(reply) end
    -- The cluster is not upgraded yet. Any other error, such as a missing permission, stops the replay.
    if reply.err:find('^ERR [Uu]nknown') or reply.err:find(' needs format level ', 1, true) then return false end
    error(reply)
end

-- Whether the source entry has the letter's payload. A recreated stream may have reused the ID.
local function is_original(entry, letter, length)
    if not entry or (#entry ~= length and entry[length + 1] ~= 'dead-stream') then return false end
    for i = 1, length do
        if entry[i] ~= letter[i] then return false end
    end
    return true
end

local is_stream = redis.call('TYPE', source).ok == 'stream'
local groups, info = is_stream and redis.call('XINFO', 'GROUPS', source) or {}, nil
for _, row in ipairs(groups) do
    if row[2] == group then info = as_map(row) end
end
local policy = info and read_policy()

-- The number of appends before RETAIN-MAXLEN would trim entries that the group has not finished.
local room, limit
local function take_room()
    if not room then
        local stream = as_map(redis.call('XINFO', 'STREAM', source))
        limit = stream['retain-maxlen'] or 0
        room = limit > 0 and limit - (info.lag or stream.length) - info.pending or math.huge
    end
    -- Entries that wait for a retry may be the oldest, so nothing may be trimmed then.
    if limit > 0 and policy and policy.waiting > 0 and redis.call('XLEN', source) >= limit then return false end
    room = room - 1
    return room >= 0
end

local function replay(id)
    local letter = fields_of(dead, id) or {}
    local length = #letter - TRAILER
    if length < 2 or letter[length + 2] ~= source or letter[length + 4] ~= group then return 'gone' end
    local source_id = letter[length + 6]
    if not source_id:find('^%d+%-%d+$') then return 'gone' end
    if not is_stream then return 'no-stream' end
    if not info then return 'no-group' end
    -- The Rust worker acknowledges after it has written the letter, and would acknowledge a replayed entry too.
    if redis.call('XPENDING', source, group, source_id, source_id, 1)[1] then return 'pending' end

    local outcome = #groups == 1 and 'appended' or 'all-groups'
    local may_retry = policy and BY_SERVER[letter[#letter]]
    if may_retry and is_original(fields_of(source, source_id), letter, length) then
        outcome, policy.waiting = 'retried', policy.waiting + 1
    elseif #groups > 1 and not all_groups then
        return may_retry and 'entry-gone' or 'no-policy'
    elseif length > VALUES_MAX then
        return 'too-many-fields'
    elseif not take_room() then
        return 'stream-full'
    end
    if dry_run then return outcome end

    if outcome ~= 'retried' then
        redis.call('XADD', source, '*', unpack(letter, 1, length))
    elseif redis.call('XNACK', source, group, 'SILENT', 'IDS', 1, source_id, 'RETRYCOUNT', 0, 'FORCE') ~= 1 then
        return 'entry-gone'
    end
    redis.call('XDEL', dead, id)
    return outcome
end

-- A script that fails keeps its earlier writes, so the deletion must not be refused after the delivery.
if not redis.acl_check_cmd('XDEL', dead, '0-0') then redis.call('XDEL', dead, '0-0') end
local outcomes = {}
for i = 4, #ARGV do outcomes[i - 3] = replay(ARGV[i]) end
return outcomes
