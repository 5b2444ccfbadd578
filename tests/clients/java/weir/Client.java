package weir;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** A library's client in one mode. It stays open through all phases. */
abstract class Client {
    final Target target;
    final Map<String, Action<String>> scenarios = new HashMap<>();

    Client(Target target) {
        this.target = target;
    }

    abstract void write(String key, String value) throws Exception;

    /** Returns the values that {@link #write} has stored under the key. */
    abstract List<String> stored(String key) throws Exception;

    /** Adds a scenario, which gets a name that no other run uses. */
    final void scenario(String scenario, Action<String> action) {
        scenarios.put(scenario, action);
    }

    /** Adds a scenario that runs with a new key on each shard. */
    final void scenarioPerShard(String scenario, Action<String> action) {
        scenario(scenario, name -> {
            for (var key : target.keys(name)) {
                action.run(key);
            }
        });
    }
}
