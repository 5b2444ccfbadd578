-- Runs the script `change`, which the library defines as a function before this text. A repeat after a lost reply gets
-- the first reply and changes nothing.
--
-- KEYS: as for setup.lua. ARGV: a random hexadecimal token, then the arguments of `change`.
-- `change` returns a list that starts with 1 if it has changed something.
--
-- The token's first three digits choose a field of the options hash, so the records are bounded and need no expiry.
local declared, token = KEYS[3], ARGV[1]
local field = 'call:' .. token:sub(1, 3)
local may_record = redis.acl_check_cmd('HGET', declared, field) and redis.acl_check_cmd('HSET', declared, field, '')

local record = may_record and redis.call('HGET', declared, field)
if record and record:sub(1, #token) == token then return cjson.decode(record:sub(#token + 1)) end
local reply = change(KEYS, { unpack(ARGV, 2) })
-- On a full node, this fails with OOM and undoes the change. The library then runs `change` by itself.
if may_record and reply[1] == 1 then redis.call('HSET', declared, field, token .. cjson.encode(reply)) end
return reply
