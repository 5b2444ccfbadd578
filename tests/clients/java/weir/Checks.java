package weir;

import java.util.Collection;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;

final class Checks {
    static final int TIMEOUT_SECONDS = 20;
    private static final int POLL_MS = 50;

    private Checks() {}

    static void equal(String what, Object got, Object want) {
        if (!Objects.equals(got, want)) {
            throw new AssertionError(what + ": got " + got + ", want " + want);
        }
    }

    static void sameElements(String what, Collection<String> got, Collection<String> want) {
        equal("number of " + what, got.size(), want.size());
        equal(what, got.stream().sorted().toList(), want.stream().sorted().toList());
    }

    /** Waits for an asynchronous effect. An exception is not retried. */
    static void await(String what, Callable<Object> read, Object want) throws Exception {
        var deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(TIMEOUT_SECONDS);
        var got = read.call();
        while (!Objects.equals(got, want) && System.nanoTime() < deadline) {
            Thread.sleep(POLL_MS);
            got = read.call();
        }
        equal(what, got, want);
    }

    /** Publishes until the message arrives, because libraries subscribe again in the background. */
    static void awaitDelivery(Collection<String> inbox, String message, Action<String> publish) throws Exception {
        await("delivery of " + message, () -> {
            publish.run(message);
            return inbox.contains(message);
        }, true);
    }
}
