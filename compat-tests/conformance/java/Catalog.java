package conformance;

import java.io.IOException;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.jar.JarFile;
import java.util.stream.Stream;

import org.junit.platform.commons.annotation.Testable;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.commons.support.HierarchyTraversalMode;
import org.objectweb.asm.ClassReader;

/** Prints each test of the given jars that uses a cluster: its name, and `on`, or `off` if Kafka's own build leaves it out. */
public final class Catalog {

    /** A class that refers to one of these types starts its own clusters. */
    private static final List<String> CLUSTERS = List.of("/QuorumTestHarness", "/KafkaClusterTestKit", "/EmbeddedKafkaCluster");

    /** The package of the annotations that give a cluster to one method. */
    private static final String ANNOTATIONS = "org/apache/kafka/common/test/api/Cluster";

    private static final Map<String, byte[]> CLASSES = new TreeMap<>();

    public static void main(String[] jars) throws Exception {
        for (String jar : jars) {
            read(jar);
        }
        for (String name : CLASSES.keySet()) {
            boolean startsClusters = CLUSTERS.stream().anyMatch(type -> mentions(name, type));
            if (startsClusters || mentions(name, ANNOTATIONS)) {
                print(Class.forName(name.replace('/', '.'), false, Catalog.class.getClassLoader()), startsClusters);
            }
        }
    }

    private static void read(String path) throws IOException {
        try (var jar = new JarFile(path)) {
            for (var entry : Collections.list(jar.entries())) {
                // The test rig only draws charts, and is not a test.
                if (entry.getName().endsWith(".class") && !entry.getName().contains("TestRig")) {
                    CLASSES.put(entry.getName().replace(".class", ""), jar.getInputStream(entry).readAllBytes());
                }
            }
        }
    }

    /** True if the file of the class or of an ancestor has the text. */
    private static boolean mentions(String className, String text) {
        byte[] bytes = CLASSES.get(className);
        if (bytes == null) {
            return false;
        }
        return new String(bytes, StandardCharsets.ISO_8859_1).contains(text)
            || mentions(new ClassReader(bytes).getSuperName(), text);
    }

    private static void print(Class<?> type, boolean startsClusters) {
        if (Modifier.isAbstract(type.getModifiers())) {
            return;
        }
        for (Method test : AnnotationSupport.findAnnotatedMethods(type, Testable.class, HierarchyTraversalMode.TOP_DOWN)) {
            boolean getsCluster = Stream.of(test.getAnnotations())
                .anyMatch(annotation -> annotation.annotationType().getName().replace('.', '/').startsWith(ANNOTATIONS));
            if (startsClusters || getsCluster) {
                System.out.println(type.getName() + "." + test.getName() + (isOff(type) || isOff(test) ? " off" : " on"));
            }
        }
    }

    private static boolean isOff(AnnotatedElement element) {
        return Stream.of(element.getAnnotations())
            .anyMatch(annotation -> annotation.annotationType().getSimpleName().matches("Disabled|Flaky"));
    }
}
