import java.util.Objects;
import java.util.Properties;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.function.BooleanSupplier;

/** Assertions, waits and arguments for the scenarios. */
final class Check {

    /** Timeout for a hanging scenario. No scenario measures time. */
    static final long PATIENCE_MS = 60_000;

    private Check() {
    }

    /** Returns the settings of arguments that have the form `key=value`. */
    static Properties properties(String[] pairs) {
        Properties properties = new Properties();
        for (String pair : pairs)
            properties.put(pair.split("=", 2)[0], pair.split("=", 2)[1]);
        return properties;
    }

    static void that(boolean holds, String what) {
        if (!holds)
            throw new AssertionError(what);
    }

    static void same(Object expected, Object seen, String what) {
        that(Objects.equals(expected, seen), what + ": expected " + expected + ", saw " + seen);
    }

    /** Repeats `step` until `done` returns true. */
    static void until(String what, Runnable step, BooleanSupplier done) {
        long deadline = System.currentTimeMillis() + PATIENCE_MS;
        while (!done.getAsBoolean()) {
            that(System.currentTimeMillis() < deadline, "timeout while waiting for " + what);
            step.run();
        }
    }

    /** Checks that the call fails with this exception, directly or inside an ExecutionException, and returns it. */
    static <E extends Throwable> E fails(Class<E> expected, Callable<?> call) throws Exception {
        Throwable seen;
        try {
            Object result = call.call();
            throw new AssertionError("expected " + expected.getSimpleName() + ", got " + result);
        } catch (ExecutionException e) {
            seen = e.getCause();
        } catch (Exception e) {
            seen = e;
        }
        if (!expected.isInstance(seen))
            throw new AssertionError("expected " + expected.getSimpleName() + ", saw " + seen, seen);
        return expected.cast(seen);
    }
}
