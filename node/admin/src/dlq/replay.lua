-- Replays the letters of one group. Returns the saved plan (see retention.lua), the name of each letter's `Outcome`, and ''.
-- If it stops at a letter that lacks room, it returns only the outcomes before that, and the name of the `Shortage`.
-- KEYS: the dead-letter stream, the source stream.
-- ARGV: group, dry run (0 or 1), all groups (0 or 1), may stop (0 or 1), saved plan, letter IDs.
local dead, source, group = KEYS[1], KEYS[2], ARGV[1]
local dry_run, all_groups, may_stop, saved_plan = ARGV[2] == '1', ARGV[3] == '1', ARGV[4] == '1', ARGV[5]
-- The names and values of the five dead-* fields.
local TRAILER = 10
-- unpack() returns fewer than 8,000 values.
local VALUES_MAX = 7900
-- In a stream with more groups, the others are assumed to have no filter.
local FILTERED_GROUPS_MAX = 100

local function fields_of(key, id)
    local entry = entry_at(key, id)
    return entry and entry[2]
end

-- A group's policy, or nil.
local function read_policy(name)
    local reply = redis.pcall('XINFO', 'POLICY', source, name)
    if not (reply and reply.err) then return reply and as_map(reply).ackwait and as_map(reply) end
    -- The cluster is not upgraded yet. Any other error, such as a missing permission, stops the replay.
    if reply.err:find('^ERR [Uu]nknown') or reply.err:find(' needs format level ', 1, true) then return nil end
    error(reply)
end

-- Whether a group with this policy would receive the letter's payload as a new entry. A field's first value counts.
local function passes_filter(policy, letter, length)
    if not (policy and policy.filterfield) then return true end
    for i = 1, length, 2 do
        if letter[i] == policy.filterfield then
            local value = letter[i + 1]
            for _, pattern in ipairs(policy.filter) do
                local is_prefix = pattern:sub(-1) == '*'
                if value == pattern or (is_prefix and value:sub(1, #pattern - 1) == pattern:sub(1, -2)) then return true end
            end
            return false
        end
    end
    return false
end

-- Whether the source entry has the letter's payload. A recreated stream may have reused the ID.
local function is_original(entry, letter, length)
    if not entry then return false end
    -- If the entry is a dead letter itself, its dead-* fields were replaced.
    local trailer_at = length + (entry[length + 1] == 'dead-error' and 3 or 1)
    if #entry ~= length and entry[trailer_at] ~= 'dead-stream' then return false end
    for i = 1, length do
        if entry[i] ~= letter[i] then return false end
    end
    return true
end

-- Whether the server has added `dead-error` to the letter. Before format level 8, only an entry had such a field.
local function has_error_text(entry, letter, length)
    if length < 4 or letter[length - 1] ~= 'dead-error' or not BY_SERVER[letter[#letter]] then return false end
    return not (entry and #entry == length and is_original(entry, letter, length))
end

-- The `Shortage` that an error reports, or nil.
local function shortage_of(text)
    if text:find("^OOM the group's replayed entries of this ordering key") then return 'key' end
    if text:find("^OOM the group's replayed entries") then return 'group' end
    return text:find('^OOM') and 'node'
end

-- Returns whether the cluster and the user's permissions allow XGROUP REPLAY, and whether memory is too full for it.
local function probe_replay()
    -- The ID is invalid, so this command changes nothing.
    local probe = { 'XGROUP', 'REPLAY', source, group, '0-0', '', '' }
    if redis.pcall('XINFO', 'ENTRY', source, group, '0-1').err or not redis.acl_check_cmd(unpack(probe)) then return false end
    return true, shortage_of(redis.pcall(unpack(probe)).err) == 'node'
end

-- For a user who may not call TIME, the newest dead letter gives a lower bound.
local function read_now_ms()
    if not redis.acl_check_cmd('TIME') then
        local newest = redis.call('XREVRANGE', dead, '+', '-', 'COUNT', 1)[1]
        return newest and ms_of(newest[1]) or 0
    end
    local time = redis.call('TIME')
    return time[1] * 1000 + math.floor(time[2] / 1000)
end

local is_stream = redis.call('TYPE', source).ok == 'stream'
local groups = is_stream and read_groups(source) or {}
local info = groups[group]
local policy, retention, skips_appends, last_id, now_ms, has_replay, lacks_memory
if info then
    local stream, cursor = as_map(redis.call('XINFO', 'STREAM', source)), info['last-delivered-id']
    now_ms = read_now_ms()
    policy, retention = read_policy(group), open_retention(source, stream, groups, now_ms, saved_plan)
    last_id = stream['last-generated-id']
    skips_appends = is_before(last_id, cursor) and ms_of(cursor) >= now_ms
    if policy then has_replay, lacks_memory = probe_replay() end
    -- Letters are unfinished work too.
    if source == dead then retention.protect('0-1') end
end

-- Whether another group would receive the letter's payload as a new entry.
local function reaches_others(letter, length)
    if #groups > FILTERED_GROUPS_MAX then return true end
    for _, other in ipairs(groups) do
        if other ~= info then
            if other.policy == nil then other.policy = read_policy(other.name) or false end
            if passes_filter(other.policy, letter, length) then return true end
        end
    end
    return false
end

-- The XGROUP REPLAY that gives the group its own copy of a payload, or nil if the server would not accept it.
local function replay_command(id, status, fields, length)
    if not has_replay or length > VALUES_MAX or id == '0-0' or is_before(last_id, id) then return nil end
    if status.state == 'waiting' then return nil end
    return { 'XGROUP', 'REPLAY', source, group, id, unpack(fields, 1, length) }
end

local retried = {}

-- Returns a letter's outcome and, if it can be replayed, the command that delivers it, and the outcome if that replies 0.
local function decide(id)
    local letter = fields_of(dead, id) or {}
    local length = #letter - TRAILER
    if length < 2 or letter[length + 2] ~= source or letter[length + 4] ~= group then return 'gone' end
    local source_id = letter[length + 6]
    if not source_id:find('^%d+%-%d+$') then return 'gone' end
    if not is_stream then return 'no-stream' end
    if not info then return 'no-group' end
    -- The Rust worker acknowledges after it has written the letter, and would acknowledge a replayed entry too.
    if retried[source_id] or redis.call('XPENDING', source, group, source_id, source_id, 1)[1] then return 'pending' end
    local status = as_map(call_if_available('XINFO', 'ENTRY', source, group, source_id) or {})
    if status.job and status.state == 'waiting' then return 'pending' end
    local record = status.job and record_of(source, status.job)
    if record and record.expires and record.expires <= now_ms then return 'job-expired' end
    local if_refused = status.job and 'job-expired' or 'entry-gone'

    -- A Rust worker deduplicates its letters by the source ID, so its entries must get a new one.
    local may_retry = policy and BY_SERVER[letter[#letter]]
    local entry = BY_SERVER[letter[#letter]] and fields_of(source, source_id)
    if has_error_text(entry, letter, length) then length = length - 2 end
    local has_original = may_retry and is_original(entry, letter, length)
    local replay
    if all_groups and not status.job and not (has_original and retention.keeps(source_id)) then
        -- The flag asks for an append.
        replay = nil
    elseif may_retry and not entry then
        replay = replay_command(source_id, status, letter, length)
    elseif has_original and not (lacks_memory and retention.keeps(source_id)) then
        -- No later trim can remove a copy. A retry of the original, however, needs no memory.
        replay = replay_command(source_id, status, entry, #entry)
    end
    if replay then
        retried[source_id] = true
        return 'retried', replay, if_refused
    end
    if has_original and retention.keeps(source_id) then
        retried[source_id] = true
        retention.protect(source_id)
        return 'retried', { 'XNACK', source, group, 'SILENT', 'IDS', 1, source_id, 'RETRYCOUNT', 0, 'FORCE' }, if_refused
    end
    -- A record follows only the job's own entry ID.
    if status.job then return has_replay and length > VALUES_MAX and 'too-many-fields' or 'has-record' end
    if not passes_filter(policy, letter, length) then return 'filtered' end
    -- A new entry would follow those that its key is paused for.
    if has_original and policy.ondead == 'pause' and not all_groups then return 'entry-expiring' end
    local is_shared = reaches_others(letter, length)
    if is_shared and not all_groups then return has_original and 'entry-expiring' or may_retry and 'entry-gone' or 'no-policy' end
    if length > VALUES_MAX then return 'too-many-fields' end
    if skips_appends then return 'group-ahead' end
    if not retention.reserve(letter, length) then return 'stream-full' end
    return is_shared and 'all-groups' or 'appended', { 'XADD', source, '*', unpack(letter, 1, length) }
end

-- A script that fails keeps its earlier writes, so the deletion must not be refused after the delivery.
if not redis.acl_check_cmd('XDEL', dead, '0-0') then redis.call('XDEL', dead, '0-0') end
-- All decisions come first, because `retention` reads the stream as it was before the appends.
local ids, outcomes, deliveries, if_refused = {}, {}, {}, {}
for i = 6, #ARGV do ids[i - 5] = ARGV[i] end
for i, id in ipairs(ids) do outcomes[i], deliveries[i], if_refused[i] = decide(id) end
for i, id in ipairs(ids) do
    if deliveries[i] and not dry_run then
        local reply = redis.pcall(unpack(deliveries[i]))
        if type(reply) == 'table' and reply.err then
            local shortage = may_stop and shortage_of(reply.err)
            if not shortage then error(reply) end
            return { saved_plan, { unpack(outcomes, 1, i - 1) }, shortage }
        end
        if reply == 0 then outcomes[i] = if_refused[i] else redis.call('XDEL', dead, id) end
    end
end
return { retention and retention.save(dry_run) or '', outcomes, '' }
