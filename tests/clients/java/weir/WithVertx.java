package weir;

import static weir.Checks.TIMEOUT_SECONDS;
import static weir.Checks.awaitDelivery;
import static weir.Checks.equal;
import static weir.Checks.sameElements;

import io.vertx.core.Future;
import io.vertx.core.Vertx;
import io.vertx.redis.client.Command;
import io.vertx.redis.client.Redis;
import io.vertx.redis.client.RedisClientType;
import io.vertx.redis.client.RedisOptions;
import io.vertx.redis.client.Request;
import io.vertx.redis.client.Response;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

final class WithVertx extends Client {
    private static final Vertx VERTX = Vertx.vertx();

    private final Redis redis;

    WithVertx(Target target, String mode, String name) throws Exception {
        super(target);
        var options = new RedisOptions();
        switch (mode) {
            case "cluster" -> {
                options.setType(RedisClientType.CLUSTER);
                target.cluster().forEach(address -> options.addConnectionString("redis://" + address));
            }
            case "sentinel" -> {
                options.setType(RedisClientType.SENTINEL).setMasterName(target.masterName());
                target.sentinels().forEach(address -> options.addConnectionString(target.url(address)));
            }
            default -> {
                options.setConnectionString(target.url(target.plain()));
                scenario("replication-client", this::replicationClient);
            }
        }
        redis = Redis.createClient(VERTX, options);
        equal("EXISTS", send(Command.EXISTS, name).toInteger(), 0);
        scenarioPerShard("streams", this::streams);
        scenarioPerShard("batch", this::batch);
        scenario("keys", this::keys);
        scenario("topic", this::topic);
    }

    private static <T> T result(Future<T> future) throws Exception {
        return future.toCompletionStage().toCompletableFuture().get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
    }

    private static List<String> strings(Response reply) {
        return reply.stream().map(Response::toString).toList();
    }

    private Response send(Command command, Object... arguments) throws Exception {
        return result(redis.send(Request.cmd(command, arguments)));
    }

    @Override
    void write(String key, String value) throws Exception {
        send(Command.XADD, key, "*", "value", value);
    }

    @Override
    List<String> stored(String key) throws Exception {
        return send(Command.XRANGE, key, "-", "+").stream().map(entry -> entry.get(1).get(1).toString()).toList();
    }

    private void streams(String key) throws Exception {
        send(Command.XGROUP, "CREATE", key, "group", "0", "MKSTREAM");
        equal("XCFGSET", send(Command.create("XCFGSET"), key, target.streamSetting(), 50).toString(), "OK");
        write(key, "tea");
        var entry = send(Command.XREADGROUP, "GROUP", "group", "a", "BLOCK", 1000, "STREAMS", key, ">").get(key).get(0);
        equal("entry", strings(entry.get(1)), List.of("value", "tea"));
        equal("XACK", send(Command.XACK, key, "group", entry.get(0).toString()).toInteger(), 1);
        equal("length", send(Command.XINFO, "STREAM", key).get("length").toInteger(), 1);
    }

    private void batch(String key) throws Exception {
        var replies = result(redis.batch(List.of(Request.cmd(Command.SET, key, 6), Request.cmd(Command.INCR, key))));
        equal("replies", replies.stream().map(Response::toString).toList(), List.of("OK", "7"));
    }

    /** In cluster mode, Vert.x sends KEYS and DBSIZE once per row of CLUSTER SLOTS. */
    private void keys(String name) throws Exception {
        for (var key : target.keys(name)) {
            send(Command.SET, key, "tea");
        }
        sameElements("keys", strings(send(Command.KEYS, name + ":*")), target.keys(name));
    }

    private void topic(String name) throws Exception {
        Set<String> inbox = ConcurrentHashMap.newKeySet();
        var connection = result(redis.connect());
        connection.handler(push -> inbox.add(push.get(2).toString()));
        result(connection.send(Request.cmd(Command.SUBSCRIBE, name)));
        awaitDelivery(inbox, "tea", message -> send(Command.PUBLISH, name, message));
        result(connection.close());
    }

    /** This type of client finds the replicas in INFO. */
    private void replicationClient(String name) throws Exception {
        var options = new RedisOptions().setType(RedisClientType.REPLICATION);
        var client = Redis.createClient(VERTX, options.setConnectionString(target.url(target.plain())));
        equal("INCR", result(client.send(Request.cmd(Command.INCR, name))).toInteger(), 1);
        result(client.close());
    }
}
