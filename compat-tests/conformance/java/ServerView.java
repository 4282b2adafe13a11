package conformance;

import java.net.InetSocketAddress;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;

import kafka.server.BrokerServer;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.properties.MetaPropertiesEnsemble;
import org.apache.kafka.server.ServerSocketFactory;
import org.apache.kafka.server.common.KRaftVersion;

/** Emulates `SharedServer`, and the components that brokers and controllers have in common. The names are Kafka's. */
class ServerView {

    final Node node;
    private final Object sharedServer;
    private List<Properties> dynamicValues = List.of(new Properties(), new Properties());

    ServerView(Node node, Object sharedServer) {
        this.node = node;
        this.sharedServer = sharedServer;
    }

    /** Returns the view of a new server, from the arguments of its constructor. */
    @SuppressWarnings("unchecked")
    static ServerView create(Object server, Object[] arguments) throws Exception {
        if (server instanceof SharedServer) {
            var voters = (CompletableFuture<Map<Integer, InetSocketAddress>>) arguments[4];
            var sockets = (ServerSocketFactory) arguments[7];
            var node = new Node((KafkaConfig) arguments[0], (MetaPropertiesEnsemble) arguments[1], voters, sockets);
            return new ServerView(node, server);
        }
        Object shared = arguments[0];
        Node node = ((ServerView) StandIn.viewOf(shared)).node;
        return server instanceof BrokerServer ? new BrokerView(node, shared) : new ControllerView(node, shared);
    }

    /**
     * True if the test is over, and its cluster closes. A kill is then enough, and is quicker than a clean shutdown.
     */
    static boolean isClosing() {
        return Thread.currentThread().getName().startsWith("kafka-cluster-test-kit") || Worker.isCleaningUp();
    }

    MetadataImage image() {
        return node.metadata.image();
    }

    Properties storedConfig(ConfigResource.Type type, String name) {
        return image().configs().configProperties(new ConfigResource(type, name));
    }

    Object sharedServer() {
        return sharedServer;
    }

    Object metaPropsEnsemble() {
        return node.directories;
    }

    String clusterId() {
        return node.directories.clusterId().orElseThrow();
    }

    Time time() {
        return Time.SYSTEM;
    }

    void stopForBroker() {
    }

    void stopForController() {
    }

    void awaitShutdown() {
    }

    /** Returns the configuration with the dynamic values that the node has stored. */
    synchronized KafkaConfig config() {
        Properties ofCluster = storedConfig(ConfigResource.Type.BROKER, "");
        Properties ofNode = storedConfig(ConfigResource.Type.BROKER, String.valueOf(node.id));
        if (!dynamicValues.equals(List.of(ofCluster, ofNode))) {
            dynamicValues = List.of(ofCluster, ofNode);
            node.config.dynamicConfig().initialize(scala.Option.empty());
            node.config.dynamicConfig().updateDefaultConfig(ofCluster, false);
            node.config.dynamicConfig().updateBrokerConfig(node.id, ofNode, false);
        }
        return node.config;
    }

    KafkaConfig brokerConfig() {
        return config();
    }

    KafkaConfig controllerConfig() {
        return config();
    }

    Object socketServer() {
        return this;
    }

    int boundPort(ListenerName listener) {
        Integer port = node.ports.get(listener.value().toUpperCase(Locale.ROOT));
        if (port == null) {
            throw new KafkaException("node " + node.id + " has no listener " + listener.value());
        }
        return port;
    }

    /** Returns Kafka's own cache, which gets the node's metadata before each call. */
    Object metadataCache() throws ReflectiveOperationException {
        var cache = new KRaftMetadataCache(node.id, () -> KRaftVersion.KRAFT_VERSION_0);
        StandIn.Forwarding view = () -> {
            cache.setImage(image());
            return cache;
        };
        return StandIn.of(KRaftMetadataCache.class, view);
    }

    Object loader() {
        return node.isAlive() ? this : null;
    }

    long lastAppliedOffset() {
        return image().offset();
    }

    Object raftManager() {
        return new QuorumView(node);
    }

    Object authorizerPlugin() {
        return node.config.getString("authorizer.class.name").isEmpty() ? null : new SecurityView(node);
    }

    Object tokenCache() {
        return new SecurityView(node);
    }

    Object credentialProvider() throws ReflectiveOperationException {
        return new SecurityView(node).credentialProvider();
    }

    Object quotaManagers() {
        return new QuotasView(node);
    }

    Object metrics() {
        return new QuotasView(node);
    }
}
