import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.joining;

import java.util.Map;
import java.util.Set;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.StreamEntryID;
import redis.clients.jedis.params.XReadGroupParams;

/**
 * The Jedis worker of ops/drills/queue_drill.py: PlainWorker PORT CONSUMER
 *
 * <p>An ordinary XREADGROUP and XACK loop that knows nothing about retries or keys. It logs each step, and exits on any error.
 */
final class PlainWorker {
    public static void main(String[] args) {
        var consumer = args[1];
        var options = new XReadGroupParams().count(20).block(1000);
        var unread = Map.of("jobs", StreamEntryID.XREADGROUP_UNDELIVERED_ENTRY);
        try (var client = RedisClusterClient.create(Set.of(HostAndPort.from("127.0.0.1:" + args[0])))) {
            while (true) {
                log(consumer, "read");
                var reply = client.xreadGroupAsMap("workers", consumer, options, unread);
                if (reply == null) {
                    continue;
                }
                var entries = reply.get("jobs");
                log(consumer, "delivered " + entries.stream().map(entry -> entry.getID().toString()).collect(joining(" ")));
                for (var entry : entries) {
                    if (!entry.getFields().get("kind").equals("poison")) {
                        log(consumer, "xack " + entry.getID());
                        log(consumer, "reply " + entry.getID() + " " + client.xack("jobs", "workers", entry.getID()));
                    }
                }
            }
        }
    }

    private static void log(String consumer, String step) {
        System.out.writeBytes(("\n" + consumer + " " + step + ";").getBytes(UTF_8));
        System.out.flush();
    }
}
