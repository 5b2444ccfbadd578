package weir;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;

/** Writes to all shards in turn while a node fails or returns. */
final class Writer {
    private static final int INTERVAL_MS = 50;
    // Lettuce holds a command for a dead node for a minute.
    private static final int RECOVERY_SECONDS = 150;

    private final Client client;
    private final Map<String, List<String>> acknowledged = new LinkedHashMap<>();
    private final FutureTask<Void> task;
    private volatile boolean stopping;
    private int errors;
    private double stallSeconds;

    /** Returns after the first round of writes. */
    Writer(Client client, List<String> keys) {
        this.client = client;
        keys.forEach(key -> acknowledged.put(key, new ArrayList<>()));
        var first = new FutureTask<>(this::round);
        first.run();
        task = new FutureTask<>(() -> {
            first.get();
            while (!stopping) {
                round();
            }
            return round();
        });
        new Thread(task).start();
    }

    /** Stops after one more round, and checks that no acknowledged write is lost. */
    void verify(Map<String, Object> result) throws Exception {
        stopping = true;
        task.get();
        result.putAll(Map.of("errors", errors, "stall_seconds", stallSeconds));
        for (var key : acknowledged.keySet()) {
            Checks.await("lost writes to " + key, () -> {
                var missing = new ArrayList<>(acknowledged.get(key));
                missing.removeAll(client.stored(key));
                return missing;
            }, List.of());
        }
    }

    private Void round() throws Exception {
        for (var entry : acknowledged.entrySet()) {
            var value = String.valueOf(entry.getValue().size());
            write(entry.getKey(), value);
            entry.getValue().add(value);
        }
        return null;
    }

    /** Like an application, repeats a write that fails. */
    private void write(String key, String value) throws Exception {
        var began = System.nanoTime();
        for (var written = false; !written; Thread.sleep(INTERVAL_MS)) {
            try {
                client.write(key, value);
                written = true;
            } catch (Exception error) {
                System.err.println("write to " + key + ": " + error);
                errors++;
                if (stallSeconds > RECOVERY_SECONDS) {
                    throw error;
                }
            }
            stallSeconds = Math.max(stallSeconds, (System.nanoTime() - began) / 1e9);
        }
    }
}
