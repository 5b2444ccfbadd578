-- Predicts which entries a stream's RETAIN bounds would trim. It precedes replay.lua, and only reads.
-- A script cannot see blocks, so every estimate errs towards trimming more than the server does.

-- A block is smaller than this, unless it has only one entry.
local BLOCK_BYTES_MAX = 80 * 1024
-- The most entries that one script reads from the start of the stream. Later ones are assumed to be trimmed.
local HEAD_ENTRIES_MAX = 250000
-- A retry must outlast further appends of a tenth of each size bound, and half of RETAIN-DURATION, up to these limits.
local MARGIN_ENTRIES_MAX, MARGIN_BYTES_MAX, MARGIN_MS_MAX = 1000, 256 * 1024, 3600 * 1000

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

