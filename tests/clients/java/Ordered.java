import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import redis.clients.jedis.BuilderFactory;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.Protocol.Command;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.StreamEntryID;

/** Order per key with Jedis. Against `weir dev`, with Jedis on the class path: java Ordered.java 127.0.0.1:7000 */
final class Ordered {
    private static final String KEY = "example-events";

    public static void main(String[] args) {
        try (var r = RedisClient.create("redis://" + args[0])) {
            r.del(KEY);
            r.xgroupCreate(KEY, "workers", new StreamEntryID(), true);
            r.executeCommand(new CommandArguments(Command.XGROUP).add("POLICY").key(KEY)
                    .addObjects("workers", "ACKWAIT", "30s", "KEYFIELD", "customer"));
            for (var event : new String[][] {{"ann", "created"}, {"ann", "paid"}, {"bob", "created"}}) {
                r.xadd(KEY, StreamEntryID.NEW_ENTRY, Map.of("customer", event[0], "step", event[1]));
            }

            var failed = false;
            for (var left = 3; left > 0; ) { // A real worker loops forever.
                var take = command("XTAKE").addObjects("worker-1", "COUNT", 10, "BLOCK", 1000).blocking();
                if (!(r.executeCommand(take) instanceof List<?> jobs)) {
                    continue;
                }
                for (var item : jobs) {
                    var job = BuilderFactory.ENCODED_OBJECT_MAP.build(item);
                    var fields = toMap((List<?>) job.get("fields"));
                    var event = fields.get("customer") + " " + fields.get("step");
                    if (!failed) {
                        failed = true;
                        System.out.println(event + " failed");
                        r.executeCommand(command("XSETTLE").addObjects("FAIL", "RECEIPTS", 1, job.get("receipt")));
                        continue;
                    }
                    System.out.println(event);
                    r.executeCommand(command("XSETTLE").addObjects("DONE", "RECEIPTS", 1, job.get("receipt")));
                    left--;
                }
            }
        }
    }

    private static CommandArguments command(String name) {
        return new CommandArguments(() -> name.getBytes(StandardCharsets.UTF_8)).key(KEY).add("workers");
    }

    private static Map<Object, Object> toMap(List<?> pairs) {
        var map = new HashMap<>();
        for (var i = 0; i < pairs.size(); i += 2) {
            map.put(pairs.get(i), pairs.get(i + 1));
        }
        return map;
    }
}
