-- Writes every type in every encoding. ARGV[1] is the length of the large collections. The server's limits for compact
-- encodings must be 4 entries. Commands that older servers lack go through pcall.
local n, call, try = tonumber(ARGV[1]), redis.call, redis.pcall
local year_2100 = '4102444800000'

call('MSET', 'string', 'hello', 'empty', '', 'binary\0\255', '\0\255\r\n', 'int8', '-5', 'int16', '300', 'int32', '-70000')
call('SET', 'compressed', string.rep('ab', 100))
call('SET', 'expiring', 'v')
call('PEXPIREAT', 'expiring', year_2100)
call('PFADD', 'hyperloglog', 'a', 'b')

call('RPUSH', 'list:small', 'a', '-4096', '9223372036854775807')
call('SADD', 'set:int', '1', '-70000', '5000000000')
call('SADD', 'set:small', 'a', '7')
call('ZADD', 'zset:small', '1.5', 'a', '-inf', 'b', '3', 'c')
call('HSET', 'hash:small', 'a', '1', 'b', 'two')
for i = 1, n do
  call('RPUSH', 'list:large', 'e' .. i)
  call('SADD', 'set:large', 'm' .. i)
  call('ZADD', 'zset:large', i / 4, 'm' .. i)
  call('HSET', 'hash:large', 'f' .. i, i)
  call('HSET', 'hash:expiring:large', 'f' .. i, i)
end
call('RPUSH', 'list:large', string.rep('x', 200))
call('HSET', 'hash:expiring:small', 'f1', '1', 'f2', '2')
for _, key in ipairs({ 'hash:expiring:small', 'hash:expiring:large' }) do
  try('HPEXPIREAT', key, year_2100, 'FIELDS', 1, 'f1')
end
try('HPEXPIREAT', 'hash:expiring:large', '4102444800007', 'FIELDS', 1, 'f3')

for i = 1, n + 2 do
  call('XADD', 'stream', i .. '-1', i == 3 and 'other' or 'field', i)
end
call('XGROUP', 'CREATE', 'stream', 'workers', '0')
call('XGROUP', 'CREATE', 'stream', 'unused', '$')
call('XREADGROUP', 'GROUP', 'workers', 'alice', 'COUNT', n, 'STREAMS', 'stream', '>')
call('XCLAIM', 'stream', 'workers', 'bob', 0, '3-1', 'TIME', '1700000000000', 'RETRYCOUNT', 7)
call('XGROUP', 'CREATECONSUMER', 'stream', 'workers', 'idle')
try('XNACK', 'stream', 'workers', 'FAIL', 'IDS', 1, '5-1')
try('XNACK', 'stream', 'workers', 'FAIL', 'IDS', 1, '4-1')
call('XACK', 'stream', 'workers', '1-1')
call('XDEL', 'stream', '1-1', '2-1')
call('XADD', 'stream:emptied', 'MAXLEN', 0, '9-9', 'f', 'v')
call('XADD', 'stream:idempotent', '4102444800000-0', 'f', 'v')
try('XCFGSET', 'stream:idempotent', 'IDMP-DURATION', 86400, 'IDMP-MAXSIZE', 50)
for _, iid in ipairs({ 'a', 'b', 'a' }) do
  try('XADD', 'stream:idempotent', 'IDMP', 'producer', iid, '*', 'f', iid)
end
