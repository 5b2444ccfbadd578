-- Configures a queue's stream, and one of its groups if ARGV names one. Both libraries ship this same file.
--
-- KEYS: the stream, its dead-letter stream, and a hash of the options that programs last asked for.
-- ARGV: the group, and a JSON object that maps each option that the program sets to its XGROUP POLICY arguments.
-- A worker that gets OOM repeats the script with the flag allow-oom and a third argument: 'memory-full', and then
-- 'disk-full'. That creates a missing group, because only workers can drain the server, and defers changes to an existing one.
-- Returns the group's policy and a list of warnings.
--
-- An option is applied only when the program's value changes, so a restart keeps an operator's edit.
local stream, dead_letters, declared = KEYS[1], KEYS[2], KEYS[3]
local is_full = ARGV[3] ~= nil
local warnings = {}
local CONSUMER_TTL_MS = 3600000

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
  { 'filter', { '', '0' }, ' 0' },
}
local IDS_PER_PRODUCER, ID_SECONDS = 10000, 3600

local function warn(...)
  table.insert(warnings, string.format(...))
end

local function as_map(list)
  local map = {}
  for i = 1, #list, 2 do map[list[i]] = list[i + 1] end
  return map
end

-- A full disk refuses this even with allow-oom. The next start then writes the record.
local function record(field, value)
  if ARGV[3] ~= 'disk-full' then redis.call('HSET', declared, field, value) end
end

local function configure_stream()
  if redis.call('EXISTS', stream) == 0 then
    redis.call('XGROUP', 'CREATE', stream, 'setup', '0', 'MKSTREAM')
    redis.call('XGROUP', 'DESTROY', stream, 'setup')
    redis.call('DEL', declared)
  end
  local info = as_map(redis.call('XINFO', 'STREAM', stream))
  local is_known, is_small = redis.call('HEXISTS', declared, 'stream') == 1, info['idmp-maxsize'] < IDS_PER_PRODUCER
  -- A small window without groups means that another client has deleted and recreated the stream.
  if is_known and not (is_small and info.groups == 0) then
    if is_small then warn('keeping IDMP-MAXSIZE %d, so job ids are forgotten early', info['idmp-maxsize']) end
    return
  end
  if info.groups == 0 or info['entries-added'] == 0 then
    redis.call('XCFGSET', stream, 'RETAIN-UNACKED', 'yes')
    if info.length > 0 then warn('configured the existing stream to delete finished jobs and remember ids') end
  elseif info['retain-unacked'] ~= 1 then
    warn('the stream already has groups, so finished jobs are kept; to delete them, set RETAIN-UNACKED with XCFGSET')
  end
  local seconds = math.max(ID_SECONDS, info['idmp-duration'])
  redis.call('XCFGSET', stream, 'IDMP-MAXSIZE', IDS_PER_PRODUCER, 'IDMP-DURATION', seconds)
  record('stream', 1)
end

local function has_group(group)
  for _, each in ipairs(redis.call('XINFO', 'GROUPS', stream)) do
    if as_map(each).name == group then return true end
  end
  return false
end

-- Returns an option of a policy in the syntax of XGROUP POLICY, or nil.
local function current_value(policy, name)
  local value = policy[name]
  if type(value) ~= 'table' then return value and tostring(value) or nil end
  local words = table.concat(value, name == 'backoff' and ',' or ' ')
  if name ~= 'filter' then return words end
  return policy.filterfield and string.format('%s %d %s', policy.filterfield, #value, words) or nil
end

local function configure_group(group, given)
  local is_new = not has_group(group)
  if is_new then redis.call('XGROUP', 'CREATE', stream, group, '0') end
  local policy = as_map(redis.call('XINFO', 'POLICY', stream, group) or {})
  local lacks_lease = (policy.ackwait or 0) == 0
  local changes, records = {}, {}
  -- The records outlive a group that someone has recreated or reset.
  local is_foreign = lacks_lease or not (policy.keyfield or policy.priorityfield or policy.consumerttl > 0)
  local notes = {}
  -- A lease cannot outlast its consumer.
  if given.ackwait and tonumber(given.ackwait[1]) > CONSUMER_TTL_MS then given.consumerttl = given.ackwait end
  for _, option in ipairs(OPTIONS) do
    local name, default, unset = unpack(option)
    local words, field = given[name] or default, name .. ':' .. group
    local wanted, current = table.concat(words, ' '), current_value(policy, name) or unset
    local previous = not is_foreign and redis.call('HGET', declared, field)
    -- A filter that is removed from the program must go, or the group would go on skipping jobs.
    local is_given = given[name] or (name == 'filter' and previous)
    local is_news = not previous or (is_given and previous ~= wanted)
    if is_news then records[field] = wanted end
    if current ~= wanted and is_news and (is_given or current == unset) then
      table.insert(changes, name)
      for _, word in ipairs(words) do table.insert(changes, word) end
      local hint = name == 'filter' and '; jobs that were skipped so far need XGROUP SETID' or ''
      table.insert(notes, string.format('%s from %q to %q%s', name:upper(), current, wanted, hint))
    elseif current ~= wanted then
      local source = given[name] and "this program's" or 'the default'
      warn('keeping %s %q instead of %s %q; `weir policy` changes it', name:upper(), current, source, wanted)
    end
  end
  local is_deferred = is_full and not lacks_lease
  if not is_deferred then
    local failure = #changes > 0 and redis.pcall('XGROUP', 'POLICY', stream, group, unpack(changes)).err
    if failure and is_new then redis.call('XGROUP', 'DESTROY', stream, group) end
    if failure then return redis.error_reply(failure) end
    for field, value in pairs(records) do record(field, value) end
  end
  for _, note in ipairs(is_new and {} or notes) do
    warn(is_deferred and 'the server is full, so only a later start can change %s' or 'changed %s', note)
  end

  local flow = as_map(redis.call('XINFO', 'FLOW', stream, group))
  if flow.paused == 1 then warn('the group is paused; `weir resume` resumes it') end
  if flow['paused-keys'] > 0 then warn('paused keys: %d; `weir keys` lists them', flow['paused-keys']) end
  return { redis.call('XINFO', 'POLICY', stream, group), warnings }
end

if not pcall(redis.acl_check_cmd, 'XTAKE', stream, 'group', 'consumer') then
  return redis.error_reply('ERR this server has no XTAKE command; weir-queue needs Weir 0.1.3 or later')
end
configure_stream()
if ARGV[1] then return configure_group(ARGV[1], cjson.decode(ARGV[2])) end
return { {}, warnings }
