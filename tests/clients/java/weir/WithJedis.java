package weir;

import static java.nio.charset.StandardCharsets.UTF_8;
import static weir.Checks.TIMEOUT_SECONDS;
import static weir.Checks.equal;
import static weir.Checks.sameElements;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.StreamEntryID;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.commands.ProtocolCommand;
import redis.clients.jedis.params.XAutoClaimParams;
import redis.clients.jedis.params.XReadGroupParams;

final class WithJedis extends Client {
    private final UnifiedJedis redis;

    WithJedis(Target target, String mode, String name) {
        super(target);
        redis = switch (mode) {
            case "cluster" -> RedisClusterClient.create(addresses(target.cluster()));
            case "sentinel" -> RedisSentinelClient.builder()
                    .masterName(target.masterName())
                    .sentinels(addresses(target.sentinels()))
                    .clientConfig(DefaultJedisClientConfig.builder().database(target.database()).build())
                    .build();
            default -> RedisClient.create(target.url(target.plain()));
        };
        equal("EXISTS", redis.exists(name), false);
        scenarioPerShard("streams", this::streams);
        scenarioPerShard("stream-settings", this::streamSettings);
        scenario("scan", this::scan);
        scenario("script", this::script);
        scenario("topic", this::topic);
        if (!mode.equals("cluster")) {
            scenario("transaction", this::transaction);
        }
        if (target.receipts()) {
            scenarioPerShard("receipts", key -> new JedisQueue(redis, key).receipts());
            scenarioPerShard("guarded-script", key -> new JedisQueue(redis, key).guardedScript());
            if (!mode.equals("cluster")) {
                scenarioPerShard("guarded-transaction", key -> new JedisQueue(redis, key).guardedTransaction());
            }
        }
    }

    private static Set<HostAndPort> addresses(List<String> addresses) {
        return addresses.stream().map(HostAndPort::from).collect(Collectors.toSet());
    }

    @Override
    void write(String key, String value) {
        redis.xadd(key, StreamEntryID.NEW_ENTRY, Map.of("value", value));
    }

    @Override
    List<String> stored(String key) {
        return redis.xrange(key, "-", "+").stream().map(entry -> entry.getFields().get("value")).toList();
    }

    private void streams(String key) {
        redis.xgroupCreate(key, "group", new StreamEntryID(), true);
        write(key, "tea");
        var unread = Map.of(key, StreamEntryID.XREADGROUP_UNDELIVERED_ENTRY);
        var entry = redis.xreadGroupAsMap("group", "a", new XReadGroupParams().block(1000), unread).get(key).get(0);
        equal("entry", entry.getFields(), Map.of("value", "tea"));
        redis.xautoclaim(key, "group", "b", 0, new StreamEntryID(), new XAutoClaimParams());
        equal("pending", redis.xpending(key, "group").getConsumerMessageCount(), Map.of("b", 1L));
        equal("consumers", redis.xinfoStreamFull(key).getGroups().get(0).getConsumers().size(), 2);
        equal("XACK", redis.xack(key, "group", entry.getID()), 1L);
        equal("last delivered", redis.xinfoGroups(key).get(0).getLastDeliveredId(), entry.getID());
    }

    private void streamSettings(String key) {
        write(key, "tea");
        ProtocolCommand command = () -> "XCFGSET".getBytes(UTF_8);
        redis.executeCommand(new CommandArguments(command).key(key).add(target.streamSetting()).add(50));
        equal("length", redis.xinfoStream(key).getLength(), 1L);
        equal("entries", redis.xinfoStreamFull(key).getEntries().size(), 1);
    }

    private void scan(String name) {
        try (var pipeline = redis.pipelined()) {
            target.keys(name).forEach(key -> pipeline.set(key, "tea"));
        }
        sameElements("keys", redis.scanIteration(1000, name + ":*").collect(new HashSet<>()), target.keys(name));
    }

    private void script(String name) {
        var sha = redis.scriptLoad("return redis.call('INCRBY', KEYS[1], ARGV[1]) -- " + name);
        target.keys(name).forEach(key -> equal("EVALSHA", redis.evalsha(sha, List.of(key), List.of("7")), 7L));
    }

    private void topic(String name) throws Exception {
        var received = new ArrayList<String>();
        var listener = new JedisPubSub() {
            @Override
            public void onSubscribe(String channel, int subscriptions) {
                redis.publish(channel, "tea");
            }

            @Override
            public void onMessage(String channel, String message) {
                received.add(message);
                unsubscribe();
            }
        };
        CompletableFuture.runAsync(() -> redis.subscribe(listener, name)).get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        equal("messages", received, List.of("tea"));
    }

    private void transaction(String name) {
        try (var transaction = redis.multi()) {
            transaction.incrBy(name + ":a", 1);
            transaction.incrBy(name + ":b", 2);
            equal("EXEC", transaction.exec(), List.of(1L, 2L));
        }
    }
}
