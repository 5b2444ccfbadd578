-- Removes the waiting timer ARGV[1] of the stream KEYS[1]. If there is none, it fails with NOGROUP and changes nothing.
if redis.call('XSCHEDULE', 'CANCEL', KEYS[1], ARGV[1]) == 1 then return { 1, {} } end
-- If the timer has fired, CANCEL has just freed the token that deduplicates it. No command looks up a token without
-- listing the timers, but a guard that fails discards the script's writes.
redis.call('XSETTLE', KEYS[1], 'no such timer', 'GUARD', 'RENEW', 'RECEIPTS', 1, '0-1:1')
