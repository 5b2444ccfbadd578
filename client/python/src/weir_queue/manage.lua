-- Lists and changes the jobs of a queue. Both libraries ship this same file.
--
-- KEYS: as for setup.lua. ARGV: the name of a function in `operations`, and its arguments.
-- Returns a result, a list of warnings, and a cursor if the work is unfinished. Each run examines a bounded part of the
-- queue, and the library repeats it with the cursor. The first cursor is ''.
--
-- For `retry`, the library defines retention.lua and replay.lua as the function `replay` before this text.
local stream, dead_letters, declared = KEYS[1], KEYS[2], KEYS[3]
local ROWS_MAX, BYTES_MAX = 1000, 1024 * 1024
local TIMERS_PER_MS_MAX, KEYS_MAX, DEFERRED_PAUSES_MAX = 100000, 10000, 1000
local PAGE_CHANGES_MAX, PAGE_WARNINGS_MAX = 100, 3
local ID_PART_MAX = '18446744073709551615'
-- These tables and `list_pending` classify states as node/admin/src/job_state.rs does.
local IS_UNFINISHED = { waiting = true, running = true, cancelling = true, retrying = true, exhausted = true }
local IS_RUNNING, IS_HELD = { running = true, cancelling = true }, { scheduled = true, blocked = true }
local IS_PAUSE = { paused = true, ['dead-letter'] = true }
-- The lists of XINFO JOBS that follow the timers, each with its successor.
local HELD_LISTS = { scheduled = 'blocked', blocked = 'end', ['end'] = false }
-- An ID that the server has generated is a time after this one, in 2001.
local GENERATED_MS_MIN = 1e12
local operations = {}

local function refuse(...)
  return redis.error_reply(string.format(...))
end

local function size_of(fields)
  local bytes = 0
  for _, word in ipairs(fields) do bytes = bytes + #word end
  return bytes
end

local function is_id(text)
  local function fits(part) return #part < #ID_PART_MAX or (#part == #ID_PART_MAX and part <= ID_PART_MAX) end
  local ms, sequence = text:match('^(%d+)%-(%d+)$')
  return ms and fits(ms) and fits(sequence)
end

local function groups_of(key)
  return redis.call('EXISTS', key) == 1 and read_groups(key) or {}
end

-- Returns the next entries after an ID, and the ID of the last one.
local function entries_after(key, id)
  local reply = redis.call('XREAD', 'COUNT', ROWS_MAX, 'MAXSIZE', BYTES_MAX, 'STREAMS', key, id)
  local entries = reply and reply[1][2] or {}
  return entries, reply and entries[#entries][1]
end

-- Returns nil for an entry that is not a dead letter of this queue.
local function parse_letter(entry)
  local fields = entry[2]
  local length = #fields - 10
  if length < 2 or fields[length + 1] ~= 'dead-stream' or fields[length + 2] ~= stream then return nil end
  local job = { cursor = 'dead:' .. entry[1], fields = fields, group = fields[length + 4], id = fields[length + 6] }
  job.attempts, job.reason = tonumber(fields[length + 8]), fields[length + 10]
  if length > 2 and fields[length - 1] == 'dead-error' and BY_SERVER[job.reason] then
    job.error, length = fields[length] ~= '' and fields[length], length - 2
  end
  for i = #fields, length + 1, -1 do fields[i] = nil end
  return job
end

-- Returns the next timers from a time on, and the time of those that follow. XSCHEDULE LIST can start only at a time,
-- so the timers of one millisecond are never split. It has no limit in bytes, so the count grows in steps.
local function timers_from(ms)
  local count = 4
  while true do
    local timers, bytes = redis.call('XSCHEDULE', 'LIST', stream, 'FROM', ms, 'COUNT', count, 'WITHREPEAT'), 0
    if #timers < count then return timers end
    for _, timer in ipairs(timers) do bytes = bytes + size_of(timer[3]) end
    local last_ms = timers[count][2]
    if timers[1][2] < last_ms and (count >= ROWS_MAX or bytes >= BYTES_MAX) then
      while timers[#timers][2] == last_ms do table.remove(timers) end
      return timers, string.format('%.0f', last_ms)
    end
    if count > TIMERS_PER_MS_MAX then
      error(refuse('ERR more than %d timers are due in one millisecond; read them with XSCHEDULE LIST', TIMERS_PER_MS_MAX))
    end
    count = math.min(count * 4, TIMERS_PER_MS_MAX + 1)
  end
end

-- Returns the next recurring timers after a token, and the last token if more may follow. Returns nil below format level 9.
local function series_after(token)
  local timers, bytes, step = {}, 0, 4
  while #timers < ROWS_MAX and bytes < BYTES_MAX do
    local page = redis.pcall('XSCHEDULE', 'LIST', stream, 'SERIES', 'AFTER', token, 'COUNT', step)
    if page.err then return nil end
    for _, timer in ipairs(page) do
      timers[#timers + 1], token, bytes = timer, timer[1], bytes + size_of(timer[3])
    end
    if #page < step or not token:find('^schedule:') then return timers end
  end
  return timers, token
end

-- The cursor is a token, or a time if all timers have to be searched.
function operations.schedules(cursor)
  local ms = cursor:match('^%d+$')
  local timers, next_cursor
  if not ms then timers, next_cursor = series_after(cursor == '' and 'schedule:' or cursor) end
  if not timers then timers, next_cursor = timers_from(ms or 0) end
  local rows = {}
  for _, timer in ipairs(timers) do
    local id = timer[4] and timer[1]:match('^schedule:(.+)$')
    if id then table.insert(rows, { 'id', id, 'due', timer[2], 'fields', timer[3], unpack(timer[4]) }) end
  end
  return rows, next_cursor
end

-- Each list function passes jobs to `add` until that returns true, and otherwise returns the next cursor.

local function list_held(add, cursor)
  if redis.call('EXISTS', stream) == 0 then return end
  for _ = 1, ROWS_MAX do
    local list, from = cursor:match('^held:(%l+):(.*)$')
    if not HELD_LISTS[list] then return end
    -- Each job needs a cursor, and XINFO JOBS returns one per page.
    local range = from == '' and { 'COUNT', 1 } or { 'FROM', from, 'COUNT', 1 }
    local page = call_if_available('XINFO', 'JOBS', stream, list, unpack(range))
    if not page then return end
    cursor = page[1] and 'held:' .. list .. ':' .. page[1] or 'held:' .. HELD_LISTS[list] .. ':'
    local record = page[2][1] and record_of(stream, page[2][1])
    if record then
      local job = { cursor = cursor, id = record.id, record = record.id, group = record.group, fields = record.fields or {} }
      job.due = record.state == 'scheduled' and record.due
      if add(job) then return end
    end
  end
  return cursor
end

local function list_scheduled(add, cursor)
  if cursor:find('^held:') then return list_held(add, cursor) end
  local ms, token = cursor:match('^timer:(%d+):(.*)$')
  local timers, next_ms = timers_from(ms or 0)
  -- Unlike a position among the timers of one millisecond, a token stays valid when the listed ones are cancelled.
  table.sort(timers, function(a, b) return a[2] < b[2] or (a[2] == b[2] and a[1] < b[1]) end)
  for _, timer in ipairs(timers) do
    if not ms or timer[2] > tonumber(ms) or timer[1] > token then
      local id = timer[1]:match('^job:(.+)$') or timer[1]:match('^schedule:(.+)$') or timer[1]
      if add({ cursor = string.format('timer:%.0f:', timer[2]) .. timer[1], id = id, due = timer[2], fields = timer[3] }) then return end
    end
  end
  return next_ms and 'timer:' .. next_ms .. ':' or list_held(add, 'held:scheduled:')
end

-- Returns an ID before a group's waiting jobs. A replay on a full node can queue one behind the group's position.
local function before_waiting(info)
  local start = info['last-delivered-id']
  local keys = as_map(redis.call('XINFO', 'FLOW', stream, info.name)).keys
  for _, row in ipairs(keys > 0 and keys <= KEYS_MAX and redis.call('XINFO', 'KEYS', stream, info.name, 'COUNT', ROWS_MAX) or {}) do
    local key = as_map(row)
    if key.backlog > 0 and key.id and not is_before(start, key.id) then
      local previous = redis.call('XREVRANGE', stream, '(' .. key.id, '-', 'COUNT', 1)[1]
      start = previous and previous[1] or '0-0'
    end
  end
  return start
end

local function list_waiting(add, cursor, group, info)
  if cursor == '' then cursor = info and before_waiting(info) or '0-0' end
  local entries, last = entries_after(stream, cursor)
  for _, entry in ipairs(entries) do
    local status = info and status_of(stream, group, entry[1]) or { state = 'waiting' }
    local job = { cursor = entry[1], id = entry[1], record = status.job, group = group, fields = entry[2] }
    if status.state == 'waiting' and add(job) then return end
  end
  return last
end

-- Asking each consumer finds the running jobs without a search through the retries.
local function running_rows(group, start)
  local rows = {}
  for _, consumer in ipairs(redis.call('XPENDING', stream, group)[4] or {}) do
    for _, row in ipairs(redis.call('XPENDING', stream, group, start, '+', ROWS_MAX, consumer[1])) do
      table.insert(rows, row)
    end
  end
  table.sort(rows, function(a, b) return is_before(a[1], b[1]) end)
  return rows
end

local function list_pending(add, cursor, group, state)
  local policy = as_map(redis.call('XINFO', 'POLICY', stream, group) or {})
  -- An exhausted job is running until it has a dead letter, and dead if it will get none.
  local states = { running = 'running', cancelling = 'running', retrying = 'retrying' }
  states.exhausted = policy.deadletter and 'running' or 'dead'
  local prefix = state == 'dead' and 'exhausted:' or ''
  local start, rows = cursor == '' and '-' or '(' .. cursor:sub(#prefix + 1), {}
  -- Only a policy counts the exhausted jobs.
  if state == 'retrying' or (state == states.exhausted and policy.exhausted ~= 0) then
    rows = redis.call('XPENDING', stream, group, start, '+', ROWS_MAX)
  elseif state == 'running' then
    rows = running_rows(group, start)
  end
  for i = 1, math.min(#rows, ROWS_MAX) do
    local id = rows[i][1]
    local status = status_of(stream, group, id)
    if states[status.state] == state then
      local job = { cursor = prefix .. id, id = id, record = status.job, group = group, attempts = status.attempt, error = status.error }
      -- No command reads the group's own copy of a replayed job.
      local entry = entry_at(stream, id)
      job.fields = entry and entry[2] or status.key and { 'key', status.key } or {}
      job.due = state == 'retrying' and status['until']
      if add(job) then return end
    end
  end
  return rows[ROWS_MAX] and prefix .. rows[ROWS_MAX][1]
end

local function list_letters(add, cursor, group)
  local groups = groups_of(stream)
  local entries, last = entries_after(dead_letters, cursor:match('^dead:(.+)$'))
  for _, entry in ipairs(entries) do
    local job = parse_letter(entry)
    if job and (not group or job.group == group) then
      job.record = groups[job.group] and is_id(job.id) and status_of(stream, job.group, job.id).job
      if add(job) then return end
    end
  end
  return last and 'dead:' .. last
end

local function is_cursor_of(state, cursor)
  if state == 'scheduled' then return cursor:find('^timer:%d+:') or HELD_LISTS[cursor:match('^held:(%l+):')] ~= nil end
  if state == 'dead' then return is_id(cursor:match('^dead:(.+)$') or cursor:match('^exhausted:(.+)$') or '') end
  return is_id(cursor)
end

-- With `all_letters` '1', the dead letters of all groups are listed.
function operations.jobs(cursor, state, group, all_letters, limit)
  if cursor ~= '' and not is_cursor_of(state, cursor) then
    return refuse('ERR `after` must be the `cursor` of a job that was listed as %s', state)
  end
  local info, rows, bytes = groups_of(stream)[group], {}, 0
  local full_at, next_cursor
  local function add(job)
    local row = {}
    for name, value in pairs(job) do
      if value then row[#row + 1], row[#row + 2] = name, value end
    end
    rows[#rows + 1], bytes = row, bytes + size_of(job.fields)
    full_at = (#rows == tonumber(limit) or bytes >= BYTES_MAX) and job.cursor
    return full_at
  end
  if state == 'scheduled' then
    next_cursor = list_scheduled(add, cursor)
  elseif state == 'waiting' then
    next_cursor = list_waiting(add, cursor, group, info)
  elseif cursor:find('^dead:') then
    next_cursor = list_letters(add, cursor, all_letters ~= '1' and group)
  else
    next_cursor = info and list_pending(add, cursor, group, state) or (state == 'dead' and 'dead:0-0')
  end
  return rows, full_at or next_cursor
end

local function no_group(group)
  return refuse('NOGROUP the queue has no group %q; check the option `group`, or start its worker once', group)
end

-- Records a pause for setup.lua. Creating the group instead would make a misspelt one keep all jobs in the stream.
local function defer_pause(is_paused, group, key, group_exists)
  local field, keys, was_paused = 'pauses:' .. group, {}, false
  for _, each in ipairs(cjson.decode(redis.call('HGET', declared, field) or '[]')) do
    if each == key then was_paused = true else table.insert(keys, each) end
  end
  if is_paused then table.insert(keys, key) end
  if #keys > DEFERRED_PAUSES_MAX then
    return refuse('ERR a group can have %d pauses before its first worker starts; start one', DEFERRED_PAUSES_MAX)
  end
  if is_paused ~= was_paused then redis.call('HSET', declared, field, cjson.encode(keys)) end
  if not group_exists and (is_paused or not was_paused) then
    local effect = is_paused and 'its first worker will apply the pause' or 'there is nothing to resume'
    warn('the queue has no group %q yet, so %s; if its workers are running, check the option `group`', group, effect)
  end
  return 1
end

local function set_pause(verb, group, key)
  if not groups_of(stream)[group] then return defer_pause(verb == 'PAUSE', group, key or '') end
  -- setup.lua also applies the records to a group that another client has created without a lease.
  if verb == 'RESUME' and (as_map(redis.call('XINFO', 'POLICY', stream, group) or {}).ackwait or 0) == 0 then
    defer_pause(false, group, key or '', true)
  end
  redis.call('XGROUP', verb, stream, group, unpack(key and { 'KEY', key } or {}))
  return 1
end

-- The result 'prepare' asks the library to create the stream first, because that clears the records.
function operations.pause(_, group, key)
  if redis.call('EXISTS', stream) == 0 then return 'prepare' end
  return set_pause('PAUSE', group, key)
end

function operations.resume(_, group, key)
  return set_pause('RESUME', group, key)
end

function operations.is_paused(_, group, key)
  local has_group = groups_of(stream)[group]
  if not has_group or (as_map(redis.call('XINFO', 'POLICY', stream, group) or {}).ackwait or 0) == 0 then
    for _, each in ipairs(cjson.decode(redis.call('HGET', declared, 'pauses:' .. group) or '[]')) do
      if each == '' or each == key then return 1 end
    end
  end
  if not has_group then return 0 end
  if as_map(redis.call('XINFO', 'FLOW', stream, group)).paused == 1 then return 1 end
  local row = key and redis.call('XINFO', 'KEYS', stream, group, 'KEY', key)[1]
  return row and IS_PAUSE[as_map(row).reason] and 1 or 0
end

-- Runs `delete`, which takes an entry from all groups, unless another group needs the entry and `force` is not '1'.
-- A callback for dead jobs passes the ID of its own letter as `force`.
local function delete_shared(key, id, group, force, delete)
  local is_letter, notes = key == dead_letters, {}
  for _, other in ipairs(groups_of(key)) do
    local is_affected, callback_of = other.name ~= group, is_letter and other.name:match('^on%-dead:(.+)$')
    -- A callback ignores the letters of other groups.
    if is_letter then is_affected = (callback_of or group) == group end
    local state = is_affected and status_of(key, other.name, id).state
    if IS_UNFINISHED[state] then
      local owner = string.format(callback_of and 'the callback for dead jobs (group %q)' or 'the group %q', other.name)
      local note = string.format('%s has not finished the %s %s', owner, is_letter and 'dead letter' or 'job', id)
      local may_be_caller = is_letter and state == 'running' and (force == id or not callback_of)
      if force ~= '1' and not may_be_caller then
        return refuse('ERR %s; let it finish, or set the option `force` to take it from that group too', note)
      end
      table.insert(notes, note)
    end
  end
  for _, note in ipairs(notes) do warn('%s, which is now deleted and gets no further attempt', note) end
  return delete()
end

-- Searches for a job's dead letter, and returns the result of `act` on it. Finding and acting are separate runs, so that
-- a repeat cannot reach the letter of a later death, even on a full node.
local function with_letter(cursor, id, group, force, act)
  local letter_id, after = cursor:match('^dead:(.+)$'), cursor:match('^search:(.+)$')
  if letter_id then
    local entry = entry_at(dead_letters, letter_id)
    local job = entry and parse_letter(entry)
    if not (job and job.id == id and job.group == group) then return 0 end
    return delete_shared(dead_letters, letter_id, group, force, function() return act(letter_id, job) end)
  end
  if not after then
    -- A letter is no older than its job, unless another client has chosen the job's ID.
    local ms = ms_of(id)
    local is_future = redis.acl_check_cmd('TIME') and ms > (redis.call('TIME')[1] + 1) * 1000
    after = (ms == 0 or ms > 2 ^ 53 or is_future) and '0-0' or string.format('%.0f-0', ms - 1)
  end
  local entries, last = entries_after(dead_letters, after)
  for _, entry in ipairs(entries) do
    local job = parse_letter(entry)
    if job and job.id == id and job.group == group then return 0, job.cursor end
  end
  return 0, last and 'search:' .. last
end

local function is_entry(cursor, id)
  return not cursor:find('^timer:') and not cursor:find('^held:') and is_id(id)
end

local function names_letter(cursor)
  return cursor:find('^dead:') or cursor:find('^search:')
end

-- Returns the record that `id` names, or nil. A program may name a job after another job's entry, so such an ID means the entry.
local function named_record(cursor, id)
  local may_be_record = (cursor == '' or names_letter(cursor)) and not (is_id(id) and ms_of(id) > GENERATED_MS_MIN)
  return (may_be_record or cursor:find('^held:')) and record_of(stream, id) or nil
end

-- In `retry` and `remove`, the first cursor may be that of the listed job.
function operations.retry(cursor, id, group, force)
  local record = named_record(cursor, id)
  if record and not record.entry then return 0 end
  if record then id, cursor = record.entry, names_letter(cursor) and cursor or '' end
  if not is_entry(cursor, id) then
    return refuse('ERR %q is not the entry ID or record id of a dead or retrying job; `jobs` lists them', id)
  end
  if not groups_of(stream)[group] then return no_group(group) end
  local status = names_letter(cursor) and {} or status_of(stream, group, id)
  if IS_RUNNING[status.state] or status.state == 'waiting' then return 0 end
  if status.state == 'retrying' and not status['until'] then return 1 end
  if IS_UNFINISHED[status.state] then
    return redis.call('XNACK', stream, group, 'SILENT', 'IDS', 1, id, 'RETRYCOUNT', status.state == 'retrying' and status.attempt or 0)
  end
  return with_letter(cursor, id, group, force, function(letter_id)
    local outcome = replay({ dead_letters, stream }, { group, '0', '0', '0', '', letter_id })[2][1]
    if outcome == 'appended' then warn('the job %s was added again, with a new ID', id) end
    if outcome == 'retried' or outcome == 'appended' then return 1 end
    return refuse('ERR the job %s stays dead (%s); `weir dlq replay %s --dry-run` names the remedy', id, outcome, dead_letters)
  end)
end

-- XACK would record the job as done, and XDEL as dropped.
local function cancel_record(id)
  return redis.call('XCANCEL', stream, 'IDS', 1, id)[1].ok == 'cancelled' and 1 or 0
end

local function remove_entry(cursor, id, group, force, groups)
  if not names_letter(cursor) then
    if #groups > 0 and not groups[group] then return no_group(group) end
    local status = groups[group] and status_of(stream, group, id) or { state = entry_at(stream, id) and 'waiting' }
    local state = status.state
    if IS_RUNNING[state] then return 0 end
    if status.job and IS_UNFINISHED[state] then
      return delete_shared(stream, id, group, force, function() return cancel_record(status.job) end)
    end
    -- No command finishes an undelivered entry for one group only.
    if state == 'waiting' then return delete_shared(stream, id, group, force, function() return redis.call('XDEL', stream, id) end) end
    if IS_UNFINISHED[state] then return redis.call('XACK', stream, group, id) end
  end
  return with_letter(cursor, id, group, force, function(letter_id, job)
    if groups[group] and status_of(stream, group, id).state == 'dead' then
      warn('the key %q stays paused after its dead job; call `resume` with that key', as_map(job.fields).key or '')
    end
    return redis.call('XDEL', dead_letters, letter_id)
  end)
end

local function remove_record(cursor, record, group, force, groups)
  if record.group ~= group then return refuse('ERR the job %q belongs to the group %q; set the option `group`', record.id, record.group) end
  local function cancel() return cancel_record(record.id) end
  if IS_HELD[record.state] then
    if force == '1' or #groups == (groups[group] and 1 or 0) then return cancel() end
    return refuse('ERR the queue has other groups, which would lose the job too; set the option `force`, or cancel it through its handle')
  end
  -- The job's group need not exist yet.
  if record.state == 'waiting' and not names_letter(cursor) then return delete_shared(stream, record.entry, group, force, cancel) end
  return remove_entry(cursor, record.entry, group, force, groups)
end

-- The result 'cancel' asks the library to cancel the delayed job with this id.
function operations.remove(cursor, id, group, force)
  local groups, token = groups_of(stream), cursor:match('^timer:%d+:(.*)$')
  local record = named_record(cursor, id)
  if record and (IS_HELD[record.state] or IS_UNFINISHED[record.state] or record.state == 'dead') then
    return remove_record(cursor, record, group, force, groups)
  end
  local may_cancel = force == '1' or #groups == (groups[group] and 1 or 0)
  -- A delayed job of `add` may have the same id as a record that has ended.
  if cursor:find('^held:') or (record and not may_cancel) then return 0 end
  if is_entry(cursor, id) then
    local result, next_cursor = remove_entry(cursor, id, group, force, groups)
    -- The id of a delayed job can look like an entry ID.
    return result == 0 and not next_cursor and may_cancel and not cursor:find('^dead:') and 'cancel' or result, next_cursor
  end
  if token and token ~= 'job:' .. id then
    return refuse('ERR %q is not a delayed job; `unschedule` removes a recurring job, and XSCHEDULE CANCEL any other timer', id)
  end
  return may_cancel and 'cancel' or refuse('ERR the queue has other groups, and a delayed job is for all of them; `cancel` removes it')
end

-- The ID of the newest dead letter or entry. Jobs that arrive or die later are left alone.
local function last_id_of(state)
  local last = redis.call('XREVRANGE', state == 'dead' and dead_letters or stream, '+', '-', 'COUNT', 1)[1]
  return last and last[1] or '0-0'
end

-- Returns the result of `retry` or `remove` for a listed job.
local function change_listed(operation, job, group, force)
  if job.cursor:find('^timer:') and not job.cursor:find('^timer:%d+:job:') then return 0 end
  local result = operations[operation](job.cursor, job.id, job.group or group, force)
  if result ~= 'cancel' then return result end
  return job.cursor:find('^timer:') and redis.call('XSCHEDULE', 'CANCEL', stream, 'job:' .. job.id) or 0
end

local function count_result(run, result)
  if type(result) == 'table' then
    run.left, run.reason = run.left + 1, run.reason or result.err:gsub('^%u+ ', '')
  else
    run.changed = run.changed + result
  end
end

local function outcome_of(run)
  if run.left == 0 then return run.changed end
  return refuse('ERR %d jobs were changed, and %d were left; the first because: %s', run.changed, run.left, run.reason)
end

local function name_of_timer(timer)
  return string.format('timer:%.0f:', timer[2]) .. timer[1]
end

-- XSCHEDULE LIST cannot go backwards, so this searches for the due time of the last timer.
local function last_due_ms()
  local low, high = 0, 2 ^ 53
  while low < high do
    local middle = high - math.floor((high - low) / 2)
    local timer = redis.call('XSCHEDULE', 'LIST', stream, 'FROM', string.format('%.0f', middle), 'COUNT', 1)[1]
    if timer then low = timer[2] else high = middle - 1 end
  end
  return string.format('%.0f', low)
end

-- Each of these appends a page of names, and returns the start of the next page.

local function name_timers(names, run, from)
  local timers, next_ms = timers_from(from)
  run.last_due_ms = run.last_due_ms or next_ms and last_due_ms()
  local last_ms = tonumber(run.last_due_ms) or math.huge
  for _, timer in ipairs(timers) do
    if timer[2] <= last_ms and timer[1]:find('^job:') then table.insert(names, name_of_timer(timer)) end
  end
  return next_ms and tonumber(next_ms) <= last_ms and next_ms or nil
end

local function name_held(names, run, from, list)
  local range = from == '' and { 'COUNT', ROWS_MAX } or { 'FROM', from, 'COUNT', ROWS_MAX }
  local page = redis.call('EXISTS', stream) == 1 and call_if_available('XINFO', 'JOBS', stream, list, unpack(range))
  for _, id in ipairs(page and page[2] or {}) do
    local record = from ~= '' and run.began_ms and call_if_available('XJOB', stream, 'IDS', 1, id)[1]
    if not record or as_map(record).submitted <= run.began_ms then table.insert(names, 'held:' .. id) end
  end
  return page and page[1] or nil
end

-- Returns the names of the blocked and of the delayed jobs, for `remove_named`. The first run reads a page of each list at
-- one moment. Later runs leave out the jobs that are known to be newer.
function operations.scheduled_names(cursor)
  local run = cursor ~= '' and cjson.decode(cursor) or { blocked = '', scheduled = '', timers = '0' }
  if cursor == '' and redis.acl_check_cmd('TIME') then
    local time = redis.call('TIME')
    run.began_ms = time[1] * 1000 + math.floor(time[2] / 1000)
  end
  local blocked, delayed = {}, {}
  run.blocked = run.blocked and name_held(blocked, run, run.blocked, 'BLOCKED')
  run.scheduled = run.scheduled and name_held(delayed, run, run.scheduled, 'SCHEDULED')
  run.timers = run.timers and name_timers(delayed, run, run.timers)
  return { blocked, delayed }, (run.blocked or run.scheduled or run.timers) and cjson.encode(run)
end

-- Removes the named jobs that have not joined the stream yet. The cursor has the counts so far, and a run without names
-- returns them.
function operations.remove_named(cursor, group, all_groups, force, ...)
  local run = cursor ~= '' and cjson.decode(cursor) or { changed = 0, left = 0 }
  if select('#', ...) == 0 then return outcome_of(run) end
  local changed_before, is_waiting, listed_until = run.changed, {}, 0
  for _, name in ipairs({ ... }) do
    local ms, id = name:match('^timer:(%d+):job:(.+)$')
    -- Cancelling a timer that has fired would end its deduplication.
    -- The earlier timers of its millisecond have usually been removed, so a short list finds it.
    local count = 4
    while ms and not is_waiting[name] and tonumber(ms) >= listed_until do
      local timers = redis.call('XSCHEDULE', 'LIST', stream, 'FROM', ms, 'COUNT', count)
      for _, timer in ipairs(timers) do is_waiting[name_of_timer(timer)] = true end
      listed_until = #timers < count and math.huge or timers[count][2]
      count = count * 4
    end
    local record = not ms and record_of(stream, name:match('^held:(.+)$'))
    if is_waiting[name] then
      count_result(run, change_listed('remove', { cursor = name, id = id }, group, force))
    elseif record and IS_HELD[record.state] and (all_groups == '1' or record.group == group) then
      count_result(run, change_listed('remove', { cursor = 'held:scheduled:', id = record.id, group = record.group }, group, force))
    end
  end
  return run.changed > changed_before and 1 or 0, cjson.encode(run)
end

local function change_page(run, change, state, group, all_groups)
  local rows, next_cursor = operations.jobs(run.cursor, state, group, all_groups, PAGE_CHANGES_MAX)
  for _, row in ipairs(rows) do
    local job = as_map(row)
    local position = job.cursor:match('^dead:(.+)$') or state == 'waiting' and job.cursor
    if position and is_before(run.last, position) then
      next_cursor = nil
      break
    end
    change(job)
  end
  run.cursor, run.is_over = next_cursor or '', not next_cursor
end

-- Retries or removes the listed jobs, a page in each run. The cursor has the counts so far, and a last run returns them.
function operations.change_all(cursor, operation, state, group, all_groups, force)
  local run = cursor ~= '' and cjson.decode(cursor) or { changed = 0, left = 0, last = last_id_of(state), cursor = '' }
  if run.is_over then return outcome_of(run) end
  if state ~= 'dead' and #groups_of(stream) > 0 and not groups_of(stream)[group] then
    return no_group(group)
  end
  local changed_before = run.changed
  local function change(job)
    if all_groups == '1' or (job.group or group) == group then count_result(run, change_listed(operation, job, group, force)) end
  end
  change_page(run, change, state, group, all_groups)
  while #warnings > PAGE_WARNINGS_MAX do table.remove(warnings) end
  return run.changed > changed_before and 1 or 0, cjson.encode(run)
end

local result, cursor = operations[ARGV[1]](unpack(ARGV, 2))
if type(result) == 'table' and result.err then return result end
return { result, warnings, cursor or nil }
