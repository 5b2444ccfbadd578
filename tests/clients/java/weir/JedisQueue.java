package weir;

import static java.nio.charset.StandardCharsets.UTF_8;
import static weir.Checks.TIMEOUT_SECONDS;
import static weir.Checks.await;
import static weir.Checks.equal;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import redis.clients.jedis.BuilderFactory;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.StreamEntryID;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.exceptions.JedisDataException;

/** The scenarios for XTAKE, XSETTLE and guards with Jedis, on a new stream. */
final class JedisQueue {
    private static final String SCRIPT = """
            redis.call('XSETTLE', KEYS[1], 'g', 'GUARD', 'DONE', 'RECEIPTS', 1, ARGV[1])
            return redis.call('HINCRBY', KEYS[2], 'n', 1)""";

    private final UnifiedJedis redis;
    private final String key;

    JedisQueue(UnifiedJedis redis, String key) {
        this.redis = redis;
        this.key = key;
        redis.xgroupCreate(key, "g", new StreamEntryID(), true);
        redis.executeCommand(command("XGROUP", "POLICY").addObjects("ACKWAIT", 600_000));
    }

    void receipts() throws Exception {
        var blocked = CompletableFuture.supplyAsync(() -> take("BLOCK", 0, "TOKEN", "t"), task -> new Thread(task).start());
        await("the blocked take", () -> redis.xinfoGroups(key).get(0).getConsumers(), 1L);
        append();
        var first = blocked.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        equal("fields", first.get("fields"), List.of("value", "tea"));
        equal("repeated token", take("TOKEN", "t"), first);
        equal("FAIL", settle(first, "FAIL", "DELAY", 0, "ERROR", "cold"), "ok");
        var second = take();
        equal("retry", List.of(second.get("attempt"), second.get("error"), state(second)), List.of(2L, "cold", "running"));
        equal("late DONE", settle(first, "DONE"), "stale");
        equal("DONE", settle(second, "DONE"), "ok");
        equal("repeated DONE", settle(second, "DONE"), "repeat");
        equal("empty take", take("BLOCK", 1), null);
    }

    void guardedTransaction() {
        checkGuard("EXECABORT", (totals, receipt) -> {
            try (var transaction = redis.multi()) {
                transaction.sendCommand(command("XSETTLE").addObjects("GUARD", "DONE", "RECEIPTS", 1, receipt));
                transaction.hincrBy(totals, "n", 1);
                transaction.exec();
            }
        });
    }

    void guardedScript() {
        checkGuard("WRONGTYPE", (totals, receipt) -> redis.eval(SCRIPT, List.of(key, totals), List.of(receipt)));
    }

    private void checkGuard(String wrongTypeCode, BiConsumer<String, String> commit) {
        append();
        var late = take();
        settle(late, "SILENT");
        var job = take();
        var receipt = (String) job.get("receipt");
        var totals = key + ":totals";
        equal("late commit", errorCode(() -> commit.accept(totals, (String) late.get("receipt"))), "STALE");
        equal("failed commit", errorCode(() -> commit.accept(key, receipt)), wrongTypeCode);
        commit.accept(totals, receipt);
        equal("repeated commit", errorCode(() -> commit.accept(totals, receipt)), "SETTLED");
        equal("counter", redis.hget(totals, "n"), "1");
        equal("state", state(job), "finished");
    }

    private static String errorCode(Runnable call) {
        try {
            call.run();
            return null;
        } catch (JedisDataException error) {
            return error.getMessage().split(" ")[0];
        }
    }

    private CommandArguments command(String name, Object... subcommand) {
        return new CommandArguments(() -> name.getBytes(UTF_8)).addObjects(subcommand).key(key).add("g");
    }

    private void append() {
        redis.xadd(key, StreamEntryID.NEW_ENTRY, Map.of("value", "tea"));
    }

    private Map<String, Object> take(Object... options) {
        var jobs = (List<?>) redis.executeCommand(command("XTAKE").add("w").addObjects(options).blocking());
        return jobs == null ? null : BuilderFactory.ENCODED_OBJECT_MAP.build(jobs.get(0));
    }

    private String settle(Map<String, Object> job, Object... action) {
        var settle = command("XSETTLE").addObjects(action).addObjects("RECEIPTS", 1, job.get("receipt"));
        return BuilderFactory.STRING_LIST.build(redis.executeCommand(settle)).get(0);
    }

    private Object state(Map<String, Object> job) {
        var reply = redis.executeCommand(command("XINFO", "ENTRY").add(job.get("id")));
        return BuilderFactory.ENCODED_OBJECT_MAP.build(reply).get("state");
    }
}
