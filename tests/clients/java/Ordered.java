import java.util.Map;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.Protocol.Command;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.StreamEntryID;
import redis.clients.jedis.params.XReadGroupParams;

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

            var unread = Map.of(KEY, StreamEntryID.XREADGROUP_UNDELIVERED_ENTRY);
            var failed = false;
            for (var left = 3L; left > 0; ) { // A real worker loops forever.
                var reply = r.xreadGroupAsMap("workers", "worker-1", new XReadGroupParams().count(10).block(1000), unread);
                if (reply == null) {
                    continue;
                }
                for (var entry : reply.get(KEY)) {
                    var event = entry.getFields().get("customer") + " " + entry.getFields().get("step");
                    if (!failed) {
                        failed = true;
                        System.out.println(event + " failed");
                        r.executeCommand(new CommandArguments(Command.XNACK).key(KEY)
                                .addObjects("workers", "FAIL", "IDS", 1, entry.getID()));
                        continue;
                    }
                    System.out.println(event);
                    left -= r.xack(KEY, "workers", entry.getID());
                }
            }
        }
    }
}
