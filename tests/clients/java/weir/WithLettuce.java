package weir;

import static java.nio.charset.StandardCharsets.UTF_8;
import static weir.Checks.awaitDelivery;
import static weir.Checks.equal;
import static weir.Checks.sameElements;

import io.lettuce.core.Consumer;
import io.lettuce.core.Range;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScanArgs;
import io.lettuce.core.ScanIterator;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.XGroupCreateArgs;
import io.lettuce.core.XReadArgs;
import io.lettuce.core.XReadArgs.StreamOffset;
import io.lettuce.core.api.sync.RedisCommands;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.SlotHash;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.cluster.models.partitions.ClusterPartitionParser;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.StatusOutput;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.ProtocolKeyword;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;

final class WithLettuce extends Client {
    private static final ProtocolKeyword XCFGSET = () -> "XCFGSET".getBytes(UTF_8);

    private final RedisClusterCommands<String, String> redis;

    WithLettuce(Target target, String mode, String name) {
        super(target);
        if (mode.equals("cluster")) {
            var seeds = target.cluster().stream().map(address -> RedisURI.create("redis://" + address)).toList();
            var client = RedisClusterClient.create(seeds);
            redis = client.connect().sync();
            subscribe(client.connectPubSub(), name);
            scenario("cluster-shards", unused -> clusterShards());
        } else {
            var client = RedisClient.create(url(target, mode));
            var commands = client.connect().sync();
            redis = commands;
            subscribe(client.connectPubSub(), name);
            scenario("transaction", prefix -> transaction(commands, prefix));
        }
        scenarioPerShard("streams", this::streams);
        scenarioPerShard("script", this::script);
        scenario("scan", this::scan);
    }

    static String url(Target target, String mode) {
        if (mode.equals("plain")) {
            return target.url(target.plain());
        }
        var sentinels = String.join(",", target.sentinels());
        return "redis-sentinel://" + sentinels + "/" + target.database() + "#" + target.masterName();
    }

    @Override
    void write(String key, String value) {
        redis.xadd(key, Map.of("value", value));
    }

    @Override
    List<String> stored(String key) {
        return redis.xrange(key, Range.unbounded()).stream().map(entry -> entry.getBody().get("value")).toList();
    }

    private void subscribe(StatefulRedisPubSubConnection<String, String> connection, String channel) {
        Set<String> inbox = ConcurrentHashMap.newKeySet();
        connection.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String source, String message) {
                inbox.add(message);
            }
        });
        connection.sync().subscribe(channel);
        scenario("topic", name -> awaitDelivery(inbox, name, message -> redis.publish(channel, message)));
    }

    @SuppressWarnings("unchecked") // xreadgroup has generic varargs.
    private void streams(String key) {
        redis.xgroupCreate(StreamOffset.from(key, "0"), "group", XGroupCreateArgs.Builder.mkstream());
        var setting = new CommandArgs<>(StringCodec.UTF8).addKey(key).add(target.streamSetting()).add(50);
        equal("XCFGSET", redis.dispatch(XCFGSET, new StatusOutput<>(StringCodec.UTF8), setting), "OK");
        write(key, "tea");
        var consumer = Consumer.from("group", "a");
        var entry = redis.xreadgroup(consumer, XReadArgs.Builder.block(1000), StreamOffset.lastConsumed(key)).get(0);
        equal("entry", entry.getBody(), Map.of("value", "tea"));
        equal("pending", redis.xpending(key, "group").getConsumerMessageCount(), Map.of("a", 1L));
        equal("XACK", redis.xack(key, "group", entry.getId()), 1L);
        equal("XINFO", redis.xinfoStream(key).subList(0, 2), List.of("length", 1L));
    }

    private void script(String key) {
        equal("EVAL", redis.eval("return redis.call('INCRBY', KEYS[1], 7)", ScriptOutputType.INTEGER, key), 7L);
    }

    private void scan(String name) {
        var keys = target.keys(name);
        redis.mset(keys.stream().collect(Collectors.toMap(key -> key, key -> "tea")));
        var found = ScanIterator.scan(redis, ScanArgs.Builder.matches(name + ":*").limit(1000));
        sameElements("keys", found.stream().toList(), keys);
        equal("DEL", redis.del(keys.toArray(String[]::new)), (long) keys.size());
    }

    private void clusterShards() {
        var slots = new BitSet();
        for (var node : ClusterPartitionParser.parse(redis.clusterShards())) {
            if (node.getRole().isUpstream()) {
                node.forEachSlot(slots::set);
            }
        }
        equal("slots with a primary", slots.cardinality(), SlotHash.SLOT_COUNT);
    }

    private static void transaction(RedisCommands<String, String> commands, String name) {
        commands.multi();
        commands.incrby(name + ":a", 1);
        commands.incrby(name + ":b", 2);
        equal("EXEC", commands.exec().stream().toList(), List.of(1L, 2L));
    }
}
