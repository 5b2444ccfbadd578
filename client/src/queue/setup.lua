-- Configures a queue's stream, and one of its groups if ARGV names one. Both libraries ship this same file.
--
-- KEYS: the stream, its dead-letter stream, and a hash of the options that programs last asked for.
-- ARGV: the group, and a JSON object that maps each option that the program sets to its XGROUP POLICY arguments.
-- Its member `dropnames` lists the patterns to remove from the group's filter.
-- A worker that gets OOM repeats the script with the flag allow-oom and a third argument: 'memory-full', and then
-- 'disk-full'. That creates a missing group, because only workers can drain the server, and widens the filter of an
-- existing one. Other changes are deferred.
-- Returns the group's policy, or without one the filters of all groups that have a lease, and a list of warnings.
--
-- An option is applied only when the program's value changes, so a restart keeps an operator's edit.
-- The script of release 0.1.3 may run on the same keys at any time, and reads the same records.
local stream, dead_letters, declared = KEYS[1], KEYS[2], KEYS[3]
local is_full = ARGV[3] ~= nil
local CONSUMER_TTL_MS, DEFAULT_GROUP = 3600000, 'workers'

-- Each row has an option, the library's default, and the server's value when it is not set.
local OPTIONS = {
  { 'ackwait', { '30000' }, '0' },
  { 'backoff', { '1000,5000,15000,30000,60000,120000,300000' }, '0' },
  { 'jitter', { '20' }, '0' },
  { 'maxdeliver', { '10' }, '0' },
  { 'deadletter', { dead_letters }, '' },
  { 'consumerttl', { tostring(CONSUMER_TTL_MS) }, '0' },
  { 'keyfield', { 'key' }, '' },
  { 'priorityfield', { 'priority' }, '' },
  { 'perkey', { '1' }, '1' },
  { 'ondead', { 'release' }, 'release' },
  { 'rate', { '0', '0' }, '0 0' },
  { 'keyrate', { '0', '0' }, '0 0' },
}
local IDS_PER_PRODUCER, ID_SECONDS = 10000, 3600
local NO_FILTER, PATTERNS_MAX = { '', 0 }, 64

local function as_set(list)
  local set = {}
  for _, item in ipairs(list) do set[item] = true end
  return set
end

-- A full disk refuses this even with allow-oom. The next start then writes the record.
local function record(field, value)
  if ARGV[3] ~= 'disk-full' then redis.call('HSET', declared, field, value) end
end

-- Dead letters stay for a replay after a worker has read them. Release 0.1.3 records 1 whenever it configures a stream,
-- which tells its RETAIN-UNACKED from an operator's.
local function keep_letters(info)
  if info['retain-unacked'] ~= 1 or redis.call('HGET', declared, 'stream') ~= '1' then return end
  redis.call('XCFGSET', stream, 'RETAIN-UNACKED', 'no')
  record('stream', 'letters')
  warn('turned RETAIN-UNACKED off, so that dead letters stay until `weir dlq` replays or purges them')
end

local function configure_stream()
  if redis.call('EXISTS', stream) == 0 then
    redis.call('XGROUP', 'CREATE', stream, 'setup', '0', 'MKSTREAM')
    redis.call('XGROUP', 'DESTROY', stream, 'setup')
    redis.call('DEL', declared)
  end
  local info = as_map(redis.call('XINFO', 'STREAM', stream))
  local has_letters = stream:sub(-5) == ':dead'
  if has_letters then keep_letters(info) end
  local is_known, is_small = redis.call('HEXISTS', declared, 'stream') == 1, info['idmp-maxsize'] < IDS_PER_PRODUCER
  -- A small window without groups means that another client has deleted and recreated the stream.
  if is_known and not (is_small and info.groups == 0) then
    if is_small then warn('keeping IDMP-MAXSIZE %d, so job ids are forgotten early', info['idmp-maxsize']) end
    return
  end
  if not has_letters and (info.groups == 0 or info['entries-added'] == 0) then
    redis.call('XCFGSET', stream, 'RETAIN-UNACKED', 'yes')
    if info.length > 0 then warn('configured the existing stream to delete finished jobs and remember ids') end
  elseif not has_letters and info['retain-unacked'] ~= 1 then
    warn('the stream already has groups, so finished jobs are kept; to delete them, set RETAIN-UNACKED with XCFGSET')
  end
  local seconds = math.max(ID_SECONDS, info['idmp-duration'])
  redis.call('XCFGSET', stream, 'IDMP-MAXSIZE', IDS_PER_PRODUCER, 'IDMP-DURATION', seconds)
  record('stream', has_letters and 'letters' or 1)
end

-- Returns an option of a policy in the syntax of XGROUP POLICY, or nil.
local function current_value(policy, name)
  local value = policy[name]
  if type(value) ~= 'table' then return value and tostring(value) or nil end
  return table.concat(value, name == 'backoff' and ',' or ' ')
end

local function last_record(group, name)
  return not group.is_foreign and redis.call('HGET', declared, name .. ':' .. group.name)
end

local function plan_change(plan, name, current, words, hint)
  table.insert(plan.arguments, name)
  for _, word in ipairs(words) do table.insert(plan.arguments, word) end
  table.insert(plan.notes, string.format('%s from %q to %q%s', name:upper(), current, table.concat(words, ' '), hint))
end

local function plan_options(plan, group, given)
  -- A lease cannot outlast its consumer.
  if given.ackwait and tonumber(given.ackwait[1]) > CONSUMER_TTL_MS then given.consumerttl = given.ackwait end
  for _, option in ipairs(OPTIONS) do
    local name, default, unset = unpack(option)
    local words, previous = given[name] or default, last_record(group, name)
    local wanted, current = table.concat(words, ' '), current_value(group.policy, name) or unset
    local is_news = not previous or (given[name] and previous ~= wanted)
    local is_change = current ~= wanted and is_news and (given[name] or current == unset)
    if is_news and not group.is_deferred then plan.records[name] = wanted end
    if is_change and group.is_deferred then
      warn('the server is full, so only a later start can change %s from %q to %q', name:upper(), current, wanted)
    elseif is_change then
      plan_change(plan, name, current, words, '')
    elseif current ~= wanted then
      local source = given[name] and "this program's" or 'the default'
      warn('keeping %s %q instead of %s %q; `weir policy` changes it', name:upper(), current, source, wanted)
    end
  end
end

-- In the functions below, a filter is the list of the arguments of FILTER: a field, a count and the patterns.
local function patterns_of(filter)
  return { unpack(filter, 3) }
end

-- Returns the items of a list that are not in another.
local function without(list, others)
  local is_excluded, rest = as_set(others), {}
  for _, item in ipairs(list) do
    if not is_excluded[item] then table.insert(rest, item) end
  end
  return rest
end

local function filter_of(field, patterns)
  table.sort(patterns)
  return { field, #patterns, unpack(patterns) }
end

local function widened(filter, wanted)
  if filter[1] == '' or wanted[1] == '' then return NO_FILTER end
  -- No filter can test two fields.
  if filter[1] ~= wanted[1] then return wanted end
  local patterns = patterns_of(filter)
  for _, pattern in ipairs(without(patterns_of(wanted), patterns)) do table.insert(patterns, pattern) end
  return filter_of(filter[1], patterns)
end

-- Returns the filter without the dropped patterns, or nil if it has none of them.
local function narrowed(filter, wanted, dropped)
  if filter[1] == '' then filter = { 'name', 1, '*' } end
  if filter[1] ~= wanted[1] or #without(dropped, patterns_of(filter)) == #dropped then return nil end
  -- A dropped prefix may have covered some of the program's names.
  return filter_of('name', without(patterns_of(widened(filter, wanted)), dropped))
end

-- Warns about the differences between the filter that will be in force and the program's.
local function compare_filters(filter, wanted, dropped)
  local names = without(patterns_of(wanted), dropped)
  local patterns = filter[1] == '' and { '*' } or patterns_of(filter)
  local is_other_field, extra = filter[1] ~= wanted[1], without(patterns, names)
  if filter[1] ~= '' and (is_other_field or #without(names, patterns) > 0) then
    local text = "keeping FILTER %q instead of this program's %q; `weir policy` changes it"
    warn(text, table.concat(filter, ' '), table.concat(wanted, ' '))
  elseif wanted[1] == 'name' and #extra > 0 then
    local text = 'the group also gets jobs outside `names`, which wait for another worker; '
      .. 'if none needs them, set drop_names (dropNames) to ["%s"], or use `weir policy --filter`'
    warn(text, table.concat(extra, '", "'))
  end
end

-- A skipped job is lost to the group, and this program may be older than others. So only `dropnames` narrows a filter.
-- Returns an error text if the filter would be invalid.
local function plan_filter(plan, group, given)
  local policy, wanted, dropped = group.policy, given.filter or NO_FILTER, given.dropnames or {}
  if #dropped > 0 and wanted[1] == '' then return 'ERR drop_names needs names: list those that the group keeps' end
  local filter = policy.filterfield and filter_of(policy.filterfield, policy.filter) or NO_FILTER
  if wanted[1] ~= '' then wanted = filter_of(wanted[1], patterns_of(wanted)) end
  local current, text = table.concat(filter, ' '), table.concat(wanted, ' ')
  -- Release 0.1.3 replaces the filter whenever its own differs from the record `filter`, so that record stays as it is
  -- while the group only widens. If the server lacks WIDENONLY, that release may still have narrowed the filter.
  local old_record = last_record(group, 'filter')
  local previous = last_record(group, 'names') or old_record
  local request = #dropped > 0 and text .. ' without ' .. table.concat(dropped, ' ') or text
  local is_news = previous ~= request or (current == old_record and not policy.widenonly)
  if group.lacks_lease and given.filter and not policy.filterfield and not policy.widenonly then
    filter = wanted
  elseif is_news and (given.filter or previous or policy.widenonly) then
    filter = widened(filter, wanted)
  end

  local narrower = narrowed(filter, wanted, dropped)
  if narrower and group.is_deferred then
    warn('the server is full, so only a later start can apply drop_names')
  elseif narrower then
    if narrower[2] == 0 then return 'ERR drop_names leaves no name; XGROUP DESTROY removes a group' end
    -- After a rollback to 0.1.3, the changed record makes that release ask for its names again.
    filter, plan.records.filter = narrower, table.concat(narrower, ' ')
  end
  if #patterns_of(filter) > PATTERNS_MAX then
    local failure = 'ERR the group would have %d names, and its FILTER takes at most %d patterns; use a prefix such as '
      .. '"mail.*", and remove earlier names with drop_names (dropNames) or `weir policy --filter`'
    return failure:format(#patterns_of(filter), PATTERNS_MAX)
  end
  if last_record(group, 'names') ~= request then plan.records.names = request end
  if not old_record then plan.records.filter = plan.records.filter or text end
  if table.concat(filter, ' ') ~= current then
    local hint = filter == narrower and '; jobs that are already queued stay until they are run or removed'
      or '; jobs that were skipped so far need XGROUP SETID'
    plan_change(plan, 'filter', current, filter, hint)
    if policy.widenonly then table.insert(plan.arguments, 'NARROW') end
  end
  compare_filters(filter, wanted, dropped)
end

-- Keeps release 0.1.3 from narrowing the filter. That needs format level 9, and the worker can run without it.
local function protect_filter(group, given)
  local failure = not group.policy.widenonly and redis.pcall('XGROUP', 'POLICY', stream, group.name, 'WIDENONLY', 'yes').err
  if failure and failure:find('^OOM') and not is_full then return failure end
  if failure and given.filter and given.filter[1] == 'name' then
    warn('a worker of release 0.1.3 can still remove names from the group; upgrade the server, run '
      .. '`weir upgrade finalize`, and restart a worker')
  end
end

-- Applies the pauses that manage.lua recorded before the group existed. The key '' stands for the whole group.
local function apply_pauses(group)
  local field = 'pauses:' .. group.name
  local keys = cjson.decode(redis.call('HGET', declared, field) or '[]')
  for _, key in ipairs(group.lacks_lease and keys or {}) do
    redis.call('XGROUP', 'PAUSE', stream, group.name, unpack(key ~= '' and { 'KEY', key } or {}))
  end
  if #keys > 0 then record(field, '[]') end
end

-- A producer that knows no group records its jobs for the default one.
local function check_waiting_records(name)
  if name == DEFAULT_GROUP or #read_groups(stream) > 1 then return end
  local queued = as_map(call_if_available('XINFO', 'JOBS', stream) or {}).queued or 0
  local reply = queued > 0 and redis.call('XREAD', 'COUNT', 100, 'MAXSIZE', 1024 * 1024, 'STREAMS', stream, '0-0')
  local without_record = 0
  for _, entry in ipairs(reply and reply[1][2] or {}) do
    if not status_of(stream, name, entry[1]).job then without_record = without_record + 1 end
  end
  -- The jobs of `add` have no record in any group.
  if reply and without_record > redis.call('XLEN', stream) - queued then
    warn('jobs that were submitted for another group will run here, but end as dropped without a result; '
      .. 'submit them with the option `group`, or start this worker first')
  end
end

local function configure_group(name, given)
  local is_new = not read_groups(stream)[name]
  if is_new then redis.call('XGROUP', 'CREATE', stream, name, '0') end
  local policy = as_map(redis.call('XINFO', 'POLICY', stream, name) or {})
  local group = { name = name, policy = policy, lacks_lease = (policy.ackwait or 0) == 0 }
  -- The records outlive a group that someone has recreated or reset.
  group.is_foreign = group.lacks_lease or not (policy.keyfield or policy.priorityfield or policy.consumerttl > 0)
  group.is_deferred = is_full and not group.lacks_lease

  local plan = { arguments = {}, records = {}, notes = {} }
  plan_options(plan, group, given)
  local failure = plan_filter(plan, group, given)
    or (#plan.arguments > 0 and redis.pcall('XGROUP', 'POLICY', stream, name, unpack(plan.arguments)).err)
    or protect_filter(group, given)
  if failure and is_new then redis.call('XGROUP', 'DESTROY', stream, name) end
  if failure then return redis.error_reply(failure) end
  if is_new then check_waiting_records(name) end
  for option, value in pairs(plan.records) do record(option .. ':' .. name, value) end
  for _, note in ipairs(is_new and {} or plan.notes) do warn('changed %s', note) end

  apply_pauses(group)
  local flow = as_map(redis.call('XINFO', 'FLOW', stream, name))
  if flow.paused == 1 then warn('the group is paused; `weir resume` resumes it') end
  if flow['paused-keys'] > 0 then warn('paused keys: %d; `weir keys` lists them', flow['paused-keys']) end
  return { redis.call('XINFO', 'POLICY', stream, name), warnings }
end

-- A group is listed with the patterns of the names that it gets. It is left out if it filters by another field.
local function list_filters()
  local filters = {}
  for _, group in ipairs(read_groups(stream)) do
    local policy = as_map(redis.call('XINFO', 'POLICY', stream, group.name) or {})
    if (policy.filterfield or 'name') == 'name' and (policy.ackwait or 0) > 0 then
      filters[#filters + 1], filters[#filters + 2] = group.name, policy.filterfield and policy.filter or {}
    end
  end
  return filters
end

if not pcall(redis.acl_check_cmd, 'XTAKE', stream, 'group', 'consumer') then
  return redis.error_reply('ERR this server has no XTAKE command; weir-queue needs Weir 0.1.3 or later')
end
configure_stream()
if ARGV[1] then return configure_group(ARGV[1], cjson.decode(ARGV[2])) end
return { list_filters(), warnings }
