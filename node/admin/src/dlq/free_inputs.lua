-- Lets the dead jobs of purged letters give up their inputs. KEYS: the source stream. ARGV: the group, then entry IDs.

local function field(map, name)
  for at = 1, #(map or {}), 2 do
    if map[at] == name then return map[at + 1] end
  end
end

for at = 2, #ARGV do
  local entry = redis.pcall('XINFO', 'ENTRY', KEYS[1], ARGV[1], ARGV[at])
  if type(entry) ~= 'table' or entry.err then return end
  local id = field(entry, 'job')
  local job = id and redis.call('XJOB', KEYS[1], 'IDS', 1, id)[1]
  if field(job, 'state') == 'dead' and field(job, 'after') > 0 then
    redis.call('XCANCEL', KEYS[1], 'IDS', 1, id)
  end
end
