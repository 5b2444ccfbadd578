-- Predicts which entries a stream's RETAIN bounds would trim. The first part of the replay script; it only reads.
-- A script cannot see blocks, so every estimate errs towards trimming more than the server does.

-- A block is smaller than this, unless it has only one entry.
local BLOCK_BYTES_MAX = 80 * 1024
-- The most entries that one script reads from the start of the stream. Later ones are assumed to be trimmed.
local HEAD_ENTRIES_MAX = 250000
-- A retry must outlast further appends of a tenth of each size bound, and half of RETAIN-DURATION, up to these limits.
local MARGIN_ENTRIES_MAX, MARGIN_BYTES_MAX, MARGIN_MS_MAX = 1000, 256 * 1024, 3600 * 1000

local function as_map(flat)
    local map = {}
    for i = 1, #flat, 2 do map[flat[i]] = flat[i + 1] end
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

local function earlier(a, b)
    return (not a or (b and is_before(b, a))) and b or a
end

-- Bounds on the stored size of an entry; see node/stream/src/containers/block.rs. Entries may share their field names.
local function bytes_at_least(fields)
    local bytes = 4
    for i = 2, #fields, 2 do bytes = bytes + #fields[i] + 1 end
    return bytes
end

local function bytes_at_most(fields, length)
    local bytes = 20
    for i = 1, length do bytes = bytes + #fields[i] + (#fields[i] < 128 and 1 or 5) end
    return bytes
end

-- The first entry that any group has pending or has not read.
local function first_unfinished(key, stream, groups)
    if stream.length == 0 then return nil end
    local first, cursor, found = stream['first-entry'][1], stream['last-entry'][1], nil
    if stream['retain-unacked'] then return first end
    for _, group in ipairs(groups) do
        cursor = earlier(cursor, group['last-delivered-id'])
        local row = group.pending > 0 and redis.call('XPENDING', key, group.name, first, '+', 1)[1]
        if row then found = earlier(found, row[1]) end
    end
    if cursor == stream['last-entry'][1] then return found end
    return earlier(found, redis.call('XRANGE', key, '(' .. cursor, '+', 'COUNT', 1)[1][1])
end

-- `stream` and `groups` are the replies of XINFO. `saved` is empty, or the result of save() for the previous page of letters.
local function open_retention(key, stream, groups, now_ms, saved)
    local function bound(name)
        return (stream[name] or 0) > 0 and stream[name] or math.huge
    end
    local entries_max, bytes_max, age_ms_max = bound('retain-maxlen'), bound('retain-bytes'), bound('retain-duration') * 1000
    local is_bounded = math.min(entries_max, bytes_max) < math.huge
    local stored_bytes = 0
    if bytes_max < math.huge and stream.length > 0 then
        local first = stream['first-entry'][2]
        local usage = redis.call('MEMORY', 'USAGE', key) + redis.call('MEMORY', 'USAGE', key, 'DISK')
        -- A stream exceeds its bound by less than its first block.
        stored_bytes = math.min(usage, bytes_max + BLOCK_BYTES_MAX + bytes_at_most(first, #first))
    end

    -- The planned appends, the last entry that they may trim, and the first entry that must stay.
    local plan = { entries = 0, bytes = 0, trimmed = { id = '0-0', entries = 0, bytes = 0 } }
    for name, value in pairs(saved ~= '' and cjson.decode(saved) or {}) do plan[name] = value end
    if is_bounded then plan.needed = earlier(plan.needed, first_unfinished(key, stream, groups)) end
    -- The stream's first entries, each with the totals up to it.
    local head, is_head_complete = { plan.trimmed }, false

    local function extend_head()
        local reply = redis.call('XREAD', 'COUNT', 500, 'MAXSIZE', 65536, 'STREAMS', key, head[#head].id)
        for _, entry in ipairs(reply and reply[1][2] or {}) do
            local last = head[#head]
            head[#head + 1] = { id = entry[1], entries = last.entries + 1, bytes = last.bytes + bytes_at_least(entry[2]) }
        end
        is_head_complete = not reply or #head > HEAD_ENTRIES_MAX
    end

    -- The last entry that appends of this size may trim, if that is before `id`.
    local function trimmed_before(id, entries, bytes)
        local function suffices(at)
            return stream.length + entries - head[at].entries <= entries_max and stored_bytes + bytes - head[at].bytes <= bytes_max
        end
        while not suffices(#head) do
            if is_head_complete or not is_before(head[#head].id, id) then return nil end
            extend_head()
        end
        local low, high = 1, #head
        while low < high do
            local middle = math.floor((low + high) / 2)
            if suffices(middle) then high = middle else low = middle + 1 end
        end
        return is_before(head[low].id, id) and head[low] or nil
    end

    local retention = {}

    -- No append may trim this entry or a later one.
    function retention.protect(id)
        plan.needed = earlier(plan.needed, id)
    end

    -- Plans an append, unless it could trim unfinished work. Once the stream is full, later letters wait too, to keep their order.
    function retention.reserve(fields, length)
        if not is_bounded then return true end
        local size = bytes_at_most(fields, length)
        if plan.is_full or size > bytes_max then return false end
        local entries, bytes = plan.entries + 1, plan.bytes + size
        local trimmed = entries <= entries_max and bytes <= bytes_max and plan.trimmed
        if trimmed and plan.needed then trimmed = trimmed_before(plan.needed, entries, bytes) end
        plan.is_full = not trimmed
        if plan.is_full then return false end
        plan.entries, plan.bytes, plan.trimmed = entries, bytes, trimmed
        return true
    end

    -- Whether an entry will stay long enough for a retry, also while producers append.
    function retention.keeps(id)
        if now_ms - ms_of(id) + math.min(age_ms_max / 2, MARGIN_MS_MAX) > age_ms_max then return false end
        -- The size bounds never trim the newest block.
        if not is_bounded or (stream['radix-tree-keys'] == 1 and plan.entries == 0) then return true end
        local entries, bytes = math.min(entries_max / 10, MARGIN_ENTRIES_MAX), math.min(bytes_max / 10, MARGIN_BYTES_MAX)
        return trimmed_before(id, plan.entries + entries, plan.bytes + bytes) ~= nil
    end

    -- After a real run, the next script finds the appends in the stream.
    function retention.save(dry_run)
        return is_bounded and cjson.encode(dry_run and plan or { is_full = plan.is_full }) or ''
    end

    return retention
end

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
-- The server's reasons. A Rust worker deduplicates its letters by the source ID, so its entries must get a new one.
local BY_SERVER = { ['ack-timeout'] = true, nack = true, fatal = true, ['consumer-removed'] = true }

local function fields_of(key, id)
    local entry = redis.call('XRANGE', key, id, id)[1]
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
local groups, info = {}, nil
for i, row in ipairs(is_stream and redis.call('XINFO', 'GROUPS', source) or {}) do
    groups[i] = as_map(row)
    if groups[i].name == group then info = groups[i] end
end
local policy, retention, skips_appends, last_id, has_replay, lacks_memory
if info then
    local stream, now_ms, cursor = as_map(redis.call('XINFO', 'STREAM', source)), read_now_ms(), info['last-delivered-id']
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
local function replay_command(id, fields, length)
    if not has_replay or length > VALUES_MAX or id == '0-0' or is_before(last_id, id) then return nil end
    if as_map(redis.call('XINFO', 'ENTRY', source, group, id)).state == 'waiting' then return nil end
    return { 'XGROUP', 'REPLAY', source, group, id, unpack(fields, 1, length) }
end

local retried = {}

-- Returns a letter's outcome and, if it can be replayed, the command that delivers it.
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

    local may_retry = policy and BY_SERVER[letter[#letter]]
    local entry = BY_SERVER[letter[#letter]] and fields_of(source, source_id)
    if has_error_text(entry, letter, length) then length = length - 2 end
    local has_original = may_retry and is_original(entry, letter, length)
    local replay
    if all_groups and not (has_original and retention.keeps(source_id)) then
        -- The flag asks for an append.
        replay = nil
    elseif may_retry and not entry then
        replay = replay_command(source_id, letter, length)
    elseif has_original and not (lacks_memory and retention.keeps(source_id)) then
        -- No later trim can remove a copy. A retry of the original, however, needs no memory.
        replay = replay_command(source_id, entry, #entry)
    end
    if replay then
        retried[source_id] = true
        return 'retried', replay
    end
    if has_original and retention.keeps(source_id) then
        retried[source_id] = true
        retention.protect(source_id)
        return 'retried', { 'XNACK', source, group, 'SILENT', 'IDS', 1, source_id, 'RETRYCOUNT', 0, 'FORCE' }
    end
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
local ids, outcomes, deliveries = {}, {}, {}
for i = 6, #ARGV do ids[i - 5] = ARGV[i] end
for i, id in ipairs(ids) do outcomes[i], deliveries[i] = decide(id) end
for i, id in ipairs(ids) do
    if deliveries[i] and not dry_run then
        local reply = redis.pcall(unpack(deliveries[i]))
        if type(reply) == 'table' and reply.err then
            local shortage = may_stop and shortage_of(reply.err)
            if not shortage then error(reply) end
            return { saved_plan, { unpack(outcomes, 1, i - 1) }, shortage }
        end
        if reply == 0 then outcomes[i] = 'entry-gone' else redis.call('XDEL', dead, id) end
    end
end
return { retention and retention.save(dry_run) or '', outcomes, '' }
