package weir;

import com.google.gson.Gson;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;

/** Runs Java libraries at their default options. ops/lib/library_programs.py describes the protocol. */
public final class Main {
    private static final Gson JSON = new Gson();
    // More would starve each other on a small machine, and run into the libraries' timeouts.
    private static final int CONCURRENT_CLIENTS = 3;

    private final Target target;
    private final String library;
    private final String mode;
    private Client client;
    private Writer writer;

    private Main(Target target, String library, String mode) {
        this.target = target;
        this.library = library;
        this.mode = mode;
    }

    public static void main(String[] arguments) throws Exception {
        var target = JSON.fromJson(arguments[0], Target.class);
        var runners = new ArrayList<Main>();
        for (var library : target.libraries()) {
            target.modes().forEach(mode -> runners.add(new Main(target, library, mode)));
        }
        for (var input = new Scanner(System.in); input.hasNext(); ) {
            var step = input.next();
            var phase = input.next();
            var mostlyWaits = step.equals("write") || step.equals("verify");
            var threads = Executors.newFixedThreadPool(mostlyWaits ? runners.size() : CONCURRENT_CLIENTS);
            List<Callable<Object>> tasks =
                    runners.stream().map(runner -> Executors.callable(() -> runner.run(step, phase))).toList();
            for (var task : threads.invokeAll(tasks)) {
                task.get();
            }
            threads.shutdown();
            System.out.println("done");
        }
        System.exit(0);
    }

    private void run(String step, String phase) {
        var name = String.join(":", library, mode, phase);
        if (client == null && !step.equals("connect")) {
            // The failure to connect has been reported.
            return;
        }
        switch (step) {
            case "connect" -> report("connect", result -> connect(name));
            case "check" -> new TreeMap<>(client.scenarios)
                    .forEach((scenario, action) -> report(scenario, result -> action.run(name + ":" + scenario)));
            case "write" -> writer = new Writer(client, target.keys(name));
            case "verify" -> report("writes", writer::verify);
            default -> throw new IllegalArgumentException(step);
        }
    }

    /** Uses reflection, so that Jedis can be built without the other libraries. */
    private void connect(String name) throws ReflectiveOperationException {
        var type = Class.forName("weir.With" + Character.toUpperCase(library.charAt(0)) + library.substring(1));
        var constructor = type.getDeclaredConstructor(Target.class, String.class, String.class);
        client = (Client) constructor.newInstance(target, mode, name);
    }

    private void report(String scenario, Action<Map<String, Object>> action) {
        var result = new HashMap<String, Object>(Map.of("library", library, "mode", mode, "scenario", scenario));
        try {
            action.run(result);
        } catch (Throwable failure) {
            failure.printStackTrace();
            var cause = failure;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            result.put("failure", cause.getClass().getSimpleName() + ": " + cause.getMessage());
        }
        System.out.println(JSON.toJson(result));
    }
}
