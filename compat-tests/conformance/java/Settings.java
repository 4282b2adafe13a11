package conformance;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;

import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule;
import org.apache.kafka.common.security.scram.ScramLoginModule;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;

/** Turns the configuration that a test has made for Kafka's server into the properties of one start of Ottla. */
final class Settings {

    /** The controller's listener and the super user with which views change ACLs. */
    static final String ROOT = "ROOT";

    private static final String PROTOCOLS = "listener.security.protocol.map";
    private static final String BUILDER = "principal.builder.class";
    private static final String AUTHORIZER = "authorizer.class.name";

    private final Node node;
    private final Map<String, String> values = new TreeMap<>();

    private Settings(Node node) {
        this.node = node;
        node.given.forEach((key, value) -> {
            if (value != null) {
                values.put(key, text(value));
            }
        });
    }

    /** Returns the properties, and opens the node's relays. Without `withBroker`, a combined node is a mere controller. */
    static Properties of(Node node, boolean withBroker) throws Exception {
        var settings = new Settings(node);
        if (!withBroker && node.hasRole("broker")) {
            settings.dropBroker();
        }
        settings.choosePorts();
        settings.findVoters();
        settings.replacePrincipalBuilder(withBroker);
        settings.replaceAuthorizer();
        settings.replaceRemoteStorage();
        settings.replaceSwitchesForTests();
        settings.completeLogins();
        settings.fixGroupIntervals();
        settings.values.put("ottla.http.address", "127.0.0.1:" + node.httpPort);
        settings.values.put("ottla.console.mode", "off");
        var properties = new Properties();
        properties.putAll(settings.values);
        return properties;
    }

    private void dropBroker() {
        values.put("process.roles", "controller");
        values.put("listeners", text(list("listeners").stream().filter(this::isForControllers).toList()));
        values.remove("advertised.listeners");
    }

    private void choosePorts() throws IOException {
        List<String> listeners = new ArrayList<>();
        for (String listener : list("listeners")) {
            listeners.add(withPort(listener, node.takePort(name(listener), port(listener))));
        }
        values.put("listeners", text(listeners));
        List<String> advertised = list("advertised.listeners");
        advertised.replaceAll(one -> port(one) == 0 ? withPort(one, node.ports.getOrDefault(name(one), 0)) : one);
        values.replace("advertised.listeners", text(advertised));
    }

    /** Writes the voters into the file. Some clusters hand them to the server only as an object. */
    private void findVoters() {
        if (get("controller.quorum.voters").endsWith(":0") || get("controller.quorum.bootstrap.servers").endsWith(":0")) {
            values.remove("controller.quorum.bootstrap.servers");
            values.remove("controller.quorum.voters");
            node.voters.join().forEach((id, at) -> append("controller.quorum.voters", id + "@localhost:" + at.getPort()));
        }
    }

    /** Puts a relay before each listener for clients. The nodes get a listener of their own, as super users. */
    private void replacePrincipalBuilder(boolean withBroker) throws Exception {
        boolean isPlain = list("listeners").stream().allMatch(this::isPlain);
        if (!get(BUILDER).contains("Test") || !isPlain) {
            return;
        }
        KafkaPrincipalBuilder builder = Utils.newInstance(values.remove(BUILDER), KafkaPrincipalBuilder.class);
        addSuperUser("ANONYMOUS");
        if (!withBroker) {
            return;
        }
        List<String> listeners = new ArrayList<>();
        for (String listener : list("listeners")) {
            listeners.add(isForControllers(listener) ? listener : relay(listener, builder));
        }
        String peers = "PEERS://localhost:" + Ports.next();
        values.put("advertised.listeners", get("listeners") + "," + peers);
        values.put("listeners", text(listeners) + "," + peers);
        setProtocol("PEERS", "PLAINTEXT");
        values.put("inter.broker.listener.name", "PEERS");
        values.remove("security.inter.broker.protocol");
    }

    /** Gives the listener's port to a relay, and returns the listener behind the relay. */
    private String relay(String listener, KafkaPrincipalBuilder builder) throws IOException {
        var context = new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), name(listener));
        if (!builder.build(context).getPrincipalType().equals(KafkaPrincipal.USER_TYPE)) {
            throw new IllegalStateException("no login can replace the Java class " + builder.getClass().getName());
        }
        int hiddenPort = Ports.next();
        node.relays.add(new Relay(port(listener), hiddenPort, () -> builder.build(context).getName()));
        demandLogin(name(listener));
        return withPort(listener, hiddenPort);
    }

    private void replaceAuthorizer() throws IOException {
        // This test's authorizer allows all of its requests. So does the standard one with this setting.
        if (Reporter.testClass().endsWith(".AlterUserScramCredentialsRequestTest")) {
            values.put(AUTHORIZER, StandardAuthorizer.class.getName());
            values.put("allow.everyone.if.no.acl.found", "true");
        }
        if (!get(AUTHORIZER).isEmpty() && !node.hasRole("broker")) {
            append("listeners", ROOT + "://localhost:" + node.takePort(ROOT, 0));
            append("controller.listener.names", ROOT);
            addSuperUser(ROOT);
            demandLogin(ROOT);
        }
    }

    /** Replaces the plug-ins for tiered storage by a directory that the cluster shares. */
    private void replaceRemoteStorage() throws IOException {
        values.remove("remote.log.storage.manager.class.name");
        values.remove("remote.log.metadata.manager.class.name");
        if (get("remote.log.storage.system.enable").equals("true")) {
            Path bucket = node.home.resolveSibling("bucket-" + node.directories.clusterId().orElseThrow());
            values.put("ottla.remote.storage.url", "file://" + Files.createDirectories(bucket));
            values.putIfAbsent("rlmm.config.remote.log.metadata.topic.replication.factor", "1");
        }
    }

    private void replaceSwitchesForTests() {
        values.keySet().removeIf(key -> key.startsWith("unstable.") || key.equals("server.max.startup.time.ms"));
        // Without this class, Kafka stores no state of share groups. Ottla always does, also with one broker.
        if (values.remove("group.share.persister.class.name", "")) {
            for (String key : List.of("replication.factor", "min.isr", "num.partitions")) {
                values.put("share.coordinator.state.topic." + key, "1");
            }
        }
        // The default is one directory for all tests.
        if (!values.containsKey("log.dir")) {
            values.putIfAbsent("log.dirs", node.config.metadataLogDir());
        }
    }

    private void completeLogins() {
        // Kafka serves SCRAM without its login module here, because the test's client loads that class into the same JVM.
        if (Reporter.testClass().endsWith(".ConsumerGroupCommandSaslAuthenticationTest")) {
            String module = ScramLoginModule.class.getName() + " required;";
            values.put("listener.name.external.scram-sha-256.sasl.jaas.config", module);
        }
        // These brokers have no token for each other, so Ottla would refuse to start. They get a dummy token instead.
        if (Reporter.testClass().endsWith(".ClientOAuthIntegrationTest")) {
            String module = OAuthBearerLoginModule.class.getName() + " required unsecuredLoginStringClaim_sub=\"broker\";";
            values.replace("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", module);
        }
    }

    /** Sets Kafka's defaults for tests that compare whole responses. Ottla shortens this interval unless it is set. */
    private void fixGroupIntervals() {
        if (Reporter.testClass().startsWith("kafka.server.")) {
            for (String type : List.of("consumer", "share", "streams")) {
                values.putIfAbsent("group." + type + ".assignment.interval.ms", "1000");
            }
        }
    }

    private void demandLogin(String name) {
        setProtocol(name, "SASL_PLAINTEXT");
        String prefix = new ListenerName(name).configPrefix();
        values.put(prefix + "sasl.enabled.mechanisms", "OAUTHBEARER");
        values.put(prefix + "oauthbearer.sasl.jaas.config", OAuthBearerLoginModule.class.getName() + " required;");
    }

    private void setProtocol(String name, String protocol) {
        values.putIfAbsent(PROTOCOLS, "CONTROLLER:PLAINTEXT");
        values.put(PROTOCOLS, text(list(PROTOCOLS).stream().filter(pair -> !name(pair).equals(name)).toList()));
        append(PROTOCOLS, name + ":" + protocol);
    }

    private void addSuperUser(String user) {
        values.merge("super.users", "User:" + user, (old, added) -> old + ";" + added);
    }

    private boolean isPlain(String listener) {
        var protocols = node.config.effectiveListenerSecurityProtocolMap();
        return protocols.get(new ListenerName(name(listener))) == SecurityProtocol.PLAINTEXT;
    }

    private boolean isForControllers(String listener) {
        return list("controller.listener.names").contains(name(listener));
    }

    private String get(String key) {
        return values.getOrDefault(key, "");
    }

    private List<String> list(String key) {
        return new ArrayList<>(Stream.of(get(key).split(",")).map(String::trim).filter(item -> !item.isEmpty()).toList());
    }

    private void append(String key, String item) {
        values.put(key, get(key).isEmpty() ? item : get(key) + "," + item);
    }

    private static String name(String listener) {
        return listener.substring(0, listener.indexOf(':')).toUpperCase(Locale.ROOT);
    }

    private static int port(String listener) {
        return Integer.parseInt(listener.substring(listener.lastIndexOf(':') + 1));
    }

    private static String withPort(String listener, int port) {
        return listener.substring(0, listener.lastIndexOf(':') + 1) + port;
    }

    private static String text(Object value) {
        if (value instanceof Collection<?> items) {
            return items.stream().map(Settings::text).collect(Collectors.joining(","));
        }
        if (value instanceof Password password) {
            return password.value();
        }
        return value instanceof Class<?> type ? type.getName() : value.toString();
    }
}
