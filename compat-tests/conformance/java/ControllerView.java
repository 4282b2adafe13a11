package conformance;

import java.io.IOException;
import java.net.Socket;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.BrokerRegistrationResponseData;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.controller.QuorumController;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.metadata.BrokerRegistrationReply;

/** Emulates `ControllerServer` and its controller. */
final class ControllerView extends ServerView {

    ControllerView(Node node, Object sharedServer) {
        super(node, sharedServer);
    }

    void startup() throws Exception {
        node.start(node.hasRole("broker"));
    }

    void shutdown() throws IOException {
        if (isClosing()) {
            node.kill();
        } else {
            node.stop();
        }
    }

    Object socketServerFirstBoundPortFuture() {
        return node.firstPort;
    }

    Object controller() throws ReflectiveOperationException {
        return StandIn.of(QuorumController.class, this);
    }

    int nodeId() {
        return node.id;
    }

    /** Sends the changes that a test hands to the controller directly. */
    Object incrementalAlterConfigs(
            Object context, Map<ConfigResource, Map<String, Map.Entry<AlterConfigOp.OpType, String>>> changes)
            throws Exception {
        Map<ConfigResource, Collection<AlterConfigOp>> operations = new HashMap<>();
        changes.forEach((resource, keys) -> keys.forEach((key, change) -> {
            var operation = new AlterConfigOp(new ConfigEntry(key, change.getValue()), change.getKey());
            operations.computeIfAbsent(resource, absent -> new ArrayList<>()).add(operation);
        }));
        try (var admin = Admin.create(Map.of("bootstrap.controllers", "localhost:" + node.firstPort.join()))) {
            admin.incrementalAlterConfigs(operations).all().get();
        }
        return CompletableFuture.completedFuture(Map.of());
    }

    Object registerBroker(Object context, ApiMessage request) throws IOException {
        try (var socket = new Socket("localhost", node.firstPort.join())) {
            var response = (BrokerRegistrationResponseData) Relay.ask(socket, request);
            Errors.forCode(response.errorCode()).maybeThrow();
            return CompletableFuture.completedFuture(new BrokerRegistrationReply(response.brokerEpoch()));
        }
    }

    boolean isActive() {
        return node.metrics.ofNode("kafka_controller_kafkacontroller_activecontrollercount") == 1;
    }

    Object waitForReadyBrokers(int count) throws InterruptedException {
        while (image().cluster().brokers().values().stream().filter(broker -> !broker.fenced()).count() < count) {
            Thread.sleep(40);
        }
        return CompletableFuture.completedFuture(null);
    }

    Object findAllTopicIds() {
        return CompletableFuture.completedFuture(new HashMap<>(image().topics().topicNameToIdView()));
    }

    Object findTopicIds(Object context, Collection<String> names) {
        Map<String, Object> ids = new HashMap<>();
        names.forEach(name -> ids.put(name, ResultOrError.of(image().topics().getTopic(name).id())));
        return CompletableFuture.completedFuture(ids);
    }

    Object registrationsPublisher() {
        return this;
    }

    Object controllers() {
        return image().cluster().controllers();
    }
}
