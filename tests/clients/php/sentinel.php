<?php
// Runs Predis or phpredis through Sentinel for ops/drills/sentinels. ops/lib/library_programs.py describes the protocol.

declare(strict_types=1);

require 'Predis/autoload.php';

const POLL_MICROSECONDS = 50_000;

function connect_predis(stdClass $target): Predis\Client
{
    return new Predis\Client(
        array_map(fn (string $address): string => "tcp://$address", $target->sentinels),
        ['replication' => 'sentinel', 'service' => $target->masterName, 'parameters' => ['database' => $target->database]],
    );
}

// phpredis only queries a sentinel. Trying the next one is up to the application.
function connect_phpredis(stdClass $target): Redis
{
    foreach ($target->sentinels as $address) {
        [$host, $port] = explode(':', $address);
        try {
            [$host, $port] = (new RedisSentinel($host, (int) $port))->getMasterAddrByName($target->masterName);
            $redis = new Redis();
            $redis->connect($host, (int) $port);
            $redis->select($target->database);
            return $redis;
        } catch (RedisException $error) {
            fwrite(STDERR, "$address: {$error->getMessage()}\n");
        }
    }
    throw new RedisException('no sentinel names a master');
}

// Each attempt has a new client, like a PHP request.
function until(callable $connect, callable $condition): void
{
    while (true) {
        try {
            if ($condition($connect())) {
                return;
            }
        } catch (RedisException | Predis\PredisException $error) {
            fwrite(STDERR, "{$error->getMessage()}\n");
        }
        usleep(POLL_MICROSECONDS);
    }
}

$target = json_decode($argv[1]);
[$library] = $target->libraries;
$connect = fn (): object => "connect_$library"($target);
while ($line = fgets(STDIN)) {
    [$step, $phase] = explode(' ', trim($line));
    $key = "$library:$phase";
    match ($step) {
        'connect' => until($connect, fn (object $redis): bool => (bool) $redis->ping()),
        'check' => until($connect, fn (object $redis): bool => $redis->incr("$key:count") > 0),
        'write' => until($connect, fn (object $redis): bool => (bool) $redis->set("$key:before", '1')),
        'verify' => until($connect, fn (object $redis): bool => $redis->get("$key:before") && $redis->set("$key:after", '1')),
    };
    echo json_encode(['library' => $library, 'mode' => 'sentinel', 'scenario' => $step]), "\ndone\n";
}
