<?php
// Uses phpredis with each connection on another node, as behind a load balancer. Prints "ok", or the first difference.
//
// Usage: php plain_port.php PORT PORT PORT    (the plain ports of an empty cluster on 127.0.0.1)

declare(strict_types=1);

function connect(int $port, int $database): Redis
{
    $redis = new Redis();
    $redis->connect('127.0.0.1', $port, 30.0, null, 0, 30.0);
    check('SELECT', $redis->select($database), true);
    return $redis;
}

function check(string $what, mixed $found, mixed $expected): void
{
    if ($found !== $expected) {
        fprintf(STDERR, "%s: expected %s, found %s\n", $what, json_encode($expected), json_encode($found));
        exit(1);
    }
}

function check_data(Redis $writer, Redis $reader, int $database): void
{
    $pipeline = $writer->pipeline();
    for ($n = 0; $n < 100; $n++) {
        $pipeline->set("key:$n", "$n");
    }
    check('pipeline', $pipeline->exec(), array_fill(0, 100, true));
    check('DBSIZE', $reader->dbSize(), 100);
    check('INFO', $reader->info('keyspace')["db$database"], 'keys=100,expires=0,avg_ttl=0,subexpiry=0');
    $reader->setOption(Redis::OPT_SCAN, Redis::SCAN_RETRY);
    [$cursor, $keys] = [null, []];
    while ($page = $reader->scan($cursor, 'key:*')) {
        array_push($keys, ...$page);
    }
    check('SCAN', count(array_unique($keys)), 100);

    check('HSET', $writer->hMSet('hash', ['a' => '1', 'b' => '2']), true);
    check('HGETALL', $reader->hGetAll('hash'), ['a' => '1', 'b' => '2']);
    check('ZADD', $writer->zAdd('scores', 1.5, 'm'), 1);
    check('ZRANGE', $reader->zRange('scores', 0, -1, true), ['m' => 1.5]);
    check('RPUSH', $writer->rPush('queue', 'job'), 1);
    check('BLPOP', $reader->blPop(['queue'], 5), ['queue', 'job']);
    check('XGROUP', $writer->xGroup('CREATE', 'events', 'g', '0', true), true);
    $id = $writer->xAdd('events', '*', ['n' => '1']);
    check('XREADGROUP', $reader->xReadGroup('g', 'c', ['events' => '>'], 1), ['events' => [$id => ['n' => '1']]]);
    check('XACK', $reader->xAck('events', 'g', [$id]), 1);

    $writer->watch('key:1');
    $reader->incr('key:1');
    check('EXEC after a change', $writer->multi()->incr('key:1')->exec(), false);
    check('EXEC', $writer->multi()->incr('key:1')->get('key:1')->exec(), [3, '3']);
    $script = "return redis.call('GET', KEYS[1]) -- $database";
    check('EVAL', $writer->eval($script, ['key:2'], 1), '2');
    check('EVALSHA', $reader->evalSha(sha1($script), ['key:3'], 1), '3');
}

function check_administration(Redis $first, Redis $second, int $port): void
{
    check('CONFIG SET', $first->config('SET', 'slowlog-max-len', '77'), true);
    check('CONFIG GET', $second->config('GET', 'slowlog-max-len'), ['slowlog-max-len' => '77']);
    check('CLIENT SETNAME', $first->client('setname', 'php'), true);
    check('CLIENT LIST', in_array('php', array_column($second->client('list'), 'name'), true), true);

    // Redis::subscribe blocks, so this process could not publish.
    $subscriber = connect($port, 0);
    check('SUBSCRIBE', $subscriber->rawCommand('SUBSCRIBE', 'news'), ['subscribe', 'news', 1]);
    check('PUBSUB', $second->pubsub('numsub', ['news']), ['news' => 1]);
    check('PUBLISH', $first->publish('news', 'hello'), 1);
}

function check_sessions(int $writer, int $reader): void
{
    ini_set('session.save_handler', 'redis');
    ini_set('session.use_cookies', '0');
    ini_set('redis.session.locking_enabled', '1');
    foreach ([$writer, $reader] as $visit => $port) {
        ini_set('session.save_path', "tcp://127.0.0.1:$port?database=2");
        session_id('visitor');
        check('session start', session_start(), true);
        check('session data', $_SESSION['visits'] ?? 0, $visit);
        $_SESSION['visits'] = $visit + 1;
        check('session write', session_write_close(), true);
    }
}

[$first, $second, $third] = array_map('intval', array_slice($argv, 1));
check_sessions($first, $second);
check_data(connect($first, 0), connect($second, 0), 0);
check_data(connect($second, 1), connect($third, 1), 1);
check('MGET of untagged keys', connect($first, 1)->mget(['key:4', 'key:5']), ['4', '5']);
check_administration(connect($first, 0), connect($second, 0), $third);
echo "ok\n";
