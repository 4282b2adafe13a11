package conformance;

import static java.nio.file.StandardOpenOption.APPEND;
import static java.nio.file.StandardOpenOption.CREATE;

import java.io.IOException;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.stream.Stream;

import com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.kafka.common.utils.Utils;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;

/**
 * Prints `started` and the test's name when a test or one of its cases begins, and a line of JSON when a test ends. A test
 * is a method. Its cases are its runs with different arguments or clusters. Cases have no names of their own, because their
 * order differs between JVMs.
 */
final class Reporter implements TestExecutionListener {

    /** The characters of one message in a report. The log of the failure has the rest. */
    private static final int MESSAGE_LENGTH = 4000;

    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Set<String> FAULTS = new ConcurrentSkipListSet<>();
    private static volatile String testClass;

    private final List<String> methods;
    private final Path logs;
    private final PrintStream reports;
    private final List<String> errors = new ArrayList<>();
    private final StringWriter log = new StringWriter();
    private int cases;
    private long began = System.nanoTime();

    Reporter(String className, List<String> methods, Path logs, PrintStream reports) {
        testClass = className;
        FAULTS.clear();
        this.methods = methods;
        this.logs = logs;
        this.reports = reports;
    }

    static String testClass() {
        return testClass;
    }

    /** Fails the present case, whatever its assertions say. */
    static void fault(String message) {
        FAULTS.add(message);
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        if (test.getSource().orElse(null) instanceof MethodSource method) {
            reports.println("started " + testClass + "." + method.getMethodName());
        }
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        executionFinished(test, TestExecutionResult.aborted(null));
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        Node.STARTED.forEach(Node::reportDeath);
        if (result.getStatus() == TestExecutionResult.Status.FAILED || !FAULTS.isEmpty()) {
            noteFailure(test, result.getThrowable());
        }
        // A case without a node says nothing about Ottla.
        boolean hadNode = !Node.STARTED.isEmpty() || !Agent.runsOttla();
        if (test.isTest() && hadNode && result.getStatus() != TestExecutionResult.Status.ABORTED) {
            cases++;
        }
        Node.STARTED.removeIf(node -> !node.isAlive());
        if (test.getUniqueIdObject().getLastSegment().getType().endsWith("invocation")) {
            return;
        }
        if (test.getSource().orElse(null) instanceof MethodSource method) {
            report(List.of(method.getMethodName()));
        } else if (!errors.isEmpty()) {
            // The class has failed before or after its tests.
            report(methods);
        }
    }

    private void noteFailure(TestIdentifier test, Optional<Throwable> thrown) {
        List<String> messages = new ArrayList<>(FAULTS);
        FAULTS.clear();
        Stream.iterate(thrown.orElse(null), Objects::nonNull, Throwable::getCause)
            .limit(4)
            .map(Throwable::toString)
            .forEach(text -> messages.add(text.substring(0, Math.min(text.length(), MESSAGE_LENGTH))));
        // The source location distinguishes assertions without a message.
        thrown.stream()
            .flatMap(error -> Stream.of(error.getStackTrace()))
            .filter(frame -> frame.getClassName().equals(testClass))
            .findFirst()
            .ifPresent(frame -> messages.add("at line " + frame.getLineNumber()));
        errors.add(String.join("; ", messages).replaceAll("\\s+", " "));
        log.write("== " + test.getDisplayName() + "\n");
        thrown.ifPresent(error -> error.printStackTrace(new PrintWriter(log)));
        Node.STARTED.forEach(node -> log.write("== node " + node.id + "\n" + node.log()));
    }

    private void report(List<String> finished) {
        long seconds = Duration.ofNanos(System.nanoTime() - began).toSeconds();
        try {
            for (String method : finished) {
                String test = testClass + "." + method;
                if (!errors.isEmpty()) {
                    Files.write(logs.resolve(test + ".txt"), Utils.utf8(log.toString()), CREATE, APPEND);
                }
                var fields = Map.of("test", test, "cases", cases, "errors", errors, "seconds", seconds);
                reports.println(JSON.writeValueAsString(fields));
            }
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
        errors.clear();
        log.getBuffer().setLength(0);
        cases = 0;
        began = System.nanoTime();
    }
}
