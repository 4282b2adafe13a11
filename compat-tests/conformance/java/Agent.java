package conformance;

import java.lang.instrument.ClassFileTransformer;
import java.lang.instrument.Instrumentation;
import java.security.ProtectionDomain;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;

import org.objectweb.asm.ClassReader;
import org.objectweb.asm.ClassVisitor;
import org.objectweb.asm.ClassWriter;
import org.objectweb.asm.MethodVisitor;
import org.objectweb.asm.Opcodes;
import org.objectweb.asm.commons.ClassRemapper;
import org.objectweb.asm.commons.GeneratorAdapter;
import org.objectweb.asm.commons.SimpleRemapper;

/** Changes a few of Kafka's classes while they load, so that test clusters consist of Ottla processes. */
public final class Agent implements ClassFileTransformer {

    /** The path of the Ottla binary. If it is empty, Kafka's own servers run, as a control. */
    static final String BINARY = System.getProperty("conformance.binary", "");

    /** Every test cluster uses these server classes. Their methods are rewritten to call a {@link ServerView}. */
    private static final Set<String> SERVERS =
        Set.of("kafka/server/BrokerServer", "kafka/server/ControllerServer", "kafka/server/SharedServer");

    /** Final classes that must be subclassed by a {@link StandIn}. */
    private static final Set<String> OPENED =
        Set.of("KafkaRaftClient", "QuorumController", "KafkaRaftLog", "Metrics", "QuotaFactory$QuotaManagers");

    /** Classes that the tests of 4.3.1 use from another package. They and their methods become public. */
    private static final Set<String> PUBLISHED = Set.of("ConfigCommand", "ConfigCommand$ConfigCommandOptions");

    /** Classes that the tests of 4.3.1 know under an old name. */
    private static final Map<String, String> MOVED = Map.of(
        "kafka/admin/ConfigCommand", "org/apache/kafka/tools/ConfigCommand",
        "kafka/admin/ConfigCommand$ConfigCommandOptions", "org/apache/kafka/tools/ConfigCommand$ConfigCommandOptions",
        "kafka/log/LogManager", "org/apache/kafka/storage/internals/log/LogManager",
        "org/apache/kafka/common/utils/LogContext", "org/apache/kafka/common/utils/internals/LogContext",
        "org/apache/kafka/common/utils/Exit", "org/apache/kafka/common/utils/internals/Exit",
        "org/apache/kafka/common/utils/Exit$Procedure", "org/apache/kafka/common/utils/internals/Exit$Procedure");

    /**
     * The thread of an admin client. It takes the new calls from a queue, and then exits if the client is closing and no call
     * is pending. A call that is queued between these two steps fails with a TimeoutException, and no broker ever sees it. Many
     * tests close their client right after a call, so the thread here looks at its queue once more before it decides.
     */
    private static final String ADMIN_THREAD = "KafkaAdminClient$AdminClientRunnable";
    private static final String ADMIN_PACKAGE = "org/apache/kafka/clients/admin/";

    /** Methods that only remove the metrics of earlier tests. They keep the JVM's own registry. */
    private static final String CLEANERS = ".*\\.(clear|cleanMetrics).*";

    /** The simple names of the changed classes outside of the jars with tests. */
    private static final Set<String> CHANGED = new HashSet<>(OPENED);

    public static void premain(String options, Instrumentation jvm) {
        Stream.of(Hooks.REPLACED, Hooks.FILTERED.keySet(), MetricsView.REPLACED)
            .flatMap(Set::stream)
            .forEach(method -> CHANGED.add(method.substring(0, method.indexOf('.'))));
        CHANGED.addAll(PUBLISHED);
        CHANGED.add("KafkaClusterTestKit$Builder");
        CHANGED.add(ADMIN_THREAD);
        jvm.addTransformer(new Agent());
    }

    static boolean runsOttla() {
        return !BINARY.isEmpty();
    }

    @Override
    public byte[] transform(ClassLoader loader, String name, Class<?> old, ProtectionDomain domain, byte[] bytes) {
        boolean mayChange = name != null && (name.contains("kafka/") || name.contains("/kerberos/"));
        if (!mayChange || domain == null || domain.getCodeSource() == null) {
            return null;
        }
        String jar = String.valueOf(domain.getCodeSource().getLocation());
        if (!jar.endsWith("-test.jar") && !SERVERS.contains(name) && !CHANGED.contains(simple(name))) {
            return null;
        }
        var writer = new ClassWriter(ClassWriter.COMPUTE_MAXS);
        try {
            new ClassReader(bytes).accept(new ClassRemapper(new ClassChanges(writer, name), new SimpleRemapper(Opcodes.ASM9, MOVED)), 0);
            return writer.toByteArray();
        } catch (RuntimeException failure) {
            // The JVM would ignore the exception, and run Kafka's own class.
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
            throw failure;
        }
    }

    private static String simple(String className) {
        return className.substring(className.lastIndexOf('/') + 1);
    }

    private static final class ClassChanges extends ClassVisitor {
        private final String owner;
        private final boolean isEmptied;

        ClassChanges(ClassVisitor next, String owner) {
            super(Opcodes.ASM9, next);
            this.owner = owner;
            this.isEmptied = runsOttla() && SERVERS.contains(owner);
        }

        @Override
        public void visit(int version, int access, String name, String signature, String parent, String[] interfaces) {
            int newAccess = OPENED.contains(simple(owner)) ? access & ~Opcodes.ACC_FINAL : access;
            super.visit(version, published(newAccess), name, signature, parent, interfaces);
            if (isEmptied) {
                Bytecode.addViewField(cv);
            }
        }

        @Override
        public MethodVisitor visitMethod(int access, String name, String types, String signature, String[] thrown) {
            MethodVisitor next = super.visitMethod(published(access), name, types, signature, thrown);
            var code = new GeneratorAdapter(next, access, name, types);
            String method = simple(owner) + "." + name;
            if (isEmptied && Bytecode.goesToView(access, name)) {
                Bytecode.callView(code, owner);
            } else if (Hooks.REPLACED.contains(method)) {
                Bytecode.callStatic(code, owner, "conformance/Hooks");
            } else if (runsOttla() && MetricsView.REPLACED.contains(method)) {
                Bytecode.callStatic(code, owner, "conformance/MetricsView");
            } else {
                return new MethodChanges(next, code, method);
            }
            return null;
        }

        private int published(int access) {
            boolean isOfPackage = (access & (Opcodes.ACC_PRIVATE | Opcodes.ACC_PROTECTED)) == 0;
            return isOfPackage && PUBLISHED.contains(simple(owner)) ? access | Opcodes.ACC_PUBLIC : access;
        }
    }

    private static final class MethodChanges extends MethodVisitor {
        private final GeneratorAdapter code;
        private final String method;

        MethodChanges(MethodVisitor next, GeneratorAdapter code, String method) {
            super(Opcodes.ASM9, next);
            this.code = code;
            this.method = method;
        }

        @Override
        public void visitCode() {
            Integer argument = Hooks.FILTERED.get(method);
            if (argument != null) {
                String type = code.getArgumentTypes()[argument].getDescriptor();
                code.loadArg(argument);
                callHook("filter", "(" + type + ")" + type);
                code.storeArg(argument);
            }
            if (method.equals(ADMIN_THREAD + ".threadShouldExit")) {
                code.loadThis();
                code.visitMethodInsn(Opcodes.INVOKEVIRTUAL, ADMIN_PACKAGE + ADMIN_THREAD, "drainNewCalls", "()V", false);
            }
        }

        @Override
        public void visitMethodInsn(int opcode, String owner, String name, String types, boolean isInterface) {
            String withReceiver = "(L" + owner + ";" + types.substring(1);
            boolean readsRegistry = owner.endsWith("/MetricsRegistry") && name.matches("allMetrics|groupedMetrics");
            if (readsRegistry && runsOttla() && !method.matches(CLEANERS)) {
                super.visitMethodInsn(Opcodes.INVOKESTATIC, "conformance/RegistryView", name, withReceiver, false);
            } else if (name.equals("createSslConfig") && owner.endsWith("/SslManager")) {
                callHook(name, withReceiver);
            } else if (owner.endsWith("/LogManager") && types.contains(")Lscala/")) {
                callHook(name, withReceiver);
            } else if (name.equals("isDone") && method.equals("QuotaTestClients.produceUntilThrottled")) {
                callHook(name, withReceiver);
            } else if (name.equals("clearYammerMetrics") && opcode == Opcodes.INVOKESTATIC) {
                callHook(name, types);
            } else {
                super.visitMethodInsn(opcode, owner, name, types, isInterface);
            }
        }

        private void callHook(String name, String types) {
            super.visitMethodInsn(Opcodes.INVOKESTATIC, "conformance/Hooks", name, types, false);
        }
    }
}
