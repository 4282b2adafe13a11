package conformance;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;

import org.junit.jupiter.api.extension.AfterTestExecutionCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.LauncherDiscoveryRequest;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs tests, one at a time, because they share the state of the JVM. The argument is the directory for logs of failures.
 *
 * Each line of the input is a job: a class, and names of its methods. The output has the lines of {@link Reporter}. A job ends
 * with the line `ready`, or with `spent` if this JVM must not get another job.
 */
public final class Worker implements AfterTestExecutionCallback, BeforeEachCallback {

    /** The names of threads of clients. Some tests do not close their clients. */
    private static final String CLIENT_THREADS = ".*(StreamThread|kafka-producer-network|consumer_background|heartbeat-thread).*";

    /** The most threads of such clients. With more, a new JVM costs less than their attempts to connect. */
    private static final int LEAKED_THREADS = 20;

    private static volatile boolean isCleaningUp;

    public static void main(String[] arguments) throws Exception {
        var jobs = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        PrintStream reports = System.out;
        System.setIn(InputStream.nullInputStream());
        System.setOut(System.err);
        ProcessHandle.current().parent().orElseThrow().onExit().thenRun(Worker::halt);
        // The catalog has already left out the tests that Kafka's filters would leave out.
        var config = LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build();
        Launcher launcher = LauncherFactory.create(config);
        for (String job = jobs.readLine(); job != null; job = jobs.readLine()) {
            List<String> words = List.of(job.split(" "));
            List<String> methods = words.subList(1, words.size());
            isCleaningUp = false;
            var reporter = new Reporter(words.get(0), methods, Path.of(arguments[0]), reports);
            launcher.execute(request(words.get(0), methods), reporter);
            reports.println(cleanUp() ? "ready" : "spent");
        }
        halt();
    }

    /** True from the end of a test's method until the next test. */
    static boolean isCleaningUp() {
        return isCleaningUp;
    }

    @Override
    public void beforeEach(ExtensionContext test) {
        isCleaningUp = false;
    }

    @Override
    public void afterTestExecution(ExtensionContext test) {
        isCleaningUp = true;
    }

    private static LauncherDiscoveryRequest request(String className, List<String> methods) {
        PostDiscoveryFilter wanted = test -> FilterResult.includedIf(
            test.getSource().orElse(null) instanceof MethodSource method
                && method.getClassName().equals(className)
                && methods.contains(method.getMethodName()));
        return LauncherDiscoveryRequestBuilder.request()
            .selectors(DiscoverySelectors.selectClass(className))
            .filters(wanted)
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
            .configurationParameter("junit.jupiter.execution.timeout.default", "240 s")
            // Tests read their own arguments from this name.
            .configurationParameter("junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
            .build();
    }

    /** Cleans up after a job. Returns true if this JVM can run another one. */
    private static boolean cleanUp() throws IOException {
        for (Node node : Node.STARTED) {
            node.kill();
        }
        Node.STARTED.clear();
        System.clearProperty("java.security.auth.login.config");
        javax.security.auth.login.Configuration.setConfiguration(null);
        Set<Thread> threads = Thread.getAllStackTraces().keySet();
        return threads.stream().filter(thread -> thread.getName().matches(CLIENT_THREADS)).count() <= LEAKED_THREADS;
    }

    private static void halt() {
        ProcessHandle.current().children().forEach(ProcessHandle::destroyForcibly);
        Runtime.getRuntime().halt(0);
    }
}
