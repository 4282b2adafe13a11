"""A cluster in which clients, brokers and controllers authenticate with SASL on every listener."""

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness import settings
from harness.clients import rdkafka
from harness.nodes import sasl, view
from harness.nodes.cluster import CONTROLLER
from harness.nodes.identity import CLIENT, PACKAGE, Provider
from harness.nodes.kerberos import Kdc
from harness.waiting import until

NODE = ("node", "nodes-secret")
#: Connections must authenticate again after this time in milliseconds, those between nodes too.
LIFETIME = 3000


def test_survives_the_loss_of_a_node(new_cluster, unique):
    cluster = new_cluster(
        "3",
        overrides={
            "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "connections.max.reauth.ms": str(LIFETIME),
            **sasl.listener("PLAINTEXT", NODE, dict([NODE]), ("PLAIN",)),
            **sasl.listener("CONTROLLER", NODE, dict([NODE]), ("PLAIN",)),
        },
    )
    cluster.start()
    common = {"bootstrap.servers": cluster.bootstrap, **rdkafka.QUICK, **sasl.librdkafka("PLAIN", *NODE)}
    admin, name = AdminClient(common), unique("topic")
    admin.create_topics([NewTopic(name, 3, 3)])[name].result(settings.PATIENCE)
    producer, sent = Producer(common | {"enable.idempotence": True}), 0

    def write(count: int) -> None:
        nonlocal sent
        for _ in range(count):
            producer.produce(name, str(sent).encode(), partition=sent % 3)
            sent += 1
        assert producer.flush(2 * settings.PATIENCE) == 0

    def in_sync() -> int:
        topic = admin.list_topics(name, settings.PATIENCE).topics[name]
        return min((len(partition.isrs) for partition in topic.partitions.values()), default=0)

    write(300)
    until("three in-sync replicas", lambda: in_sync() == 3)
    cluster.nodes[1].kill()
    write(300)
    cluster.start()
    until("three in-sync replicas after the restart", lambda: in_sync() == 3)
    write(300)
    consumer = Consumer(common | {"group.id": unique("group")})
    consumer.assign([TopicPartition(name, partition, 0) for partition in range(3)])
    values = [int(consumer.poll(settings.PATIENCE).value()) for _ in range(sent)]
    assert sorted(values) == list(range(sent))
    consumer.close()


@pytest.mark.only("ottla", reason="Kafka's controllers refuse each other after a restart of all")
@pytest.mark.long
def test_controllers_use_scram_after_a_restart(new_cluster, unique):
    """Controllers read the users from their own logs, before any of them leads."""
    mechanisms = ("PLAIN", "SCRAM-SHA-512")
    cluster = new_cluster(
        "3",
        overrides={
            "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "sasl.mechanism.controller.protocol": "PLAIN",
            **sasl.listener("CONTROLLER", NODE, dict([NODE]), mechanisms),
        },
    )
    cluster.start()
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **rdkafka.QUICK})
    sasl.add_scram(admin, *NODE, ("SCRAM-SHA-512",))
    cluster.stop()
    for node in cluster.nodes.values():
        node.properties["sasl.mechanism.controller.protocol"] = "SCRAM-SHA-512"
        node.write_config()
    cluster.start()
    name = unique("topic")
    admin.create_topics([NewTopic(name, 3, 3)])[name].result(settings.PATIENCE)


@pytest.mark.only("ottla", reason="Kafka's controllers refuse each other until they have the metadata")
def test_new_controllers_use_scram(new_cluster):
    """Controllers without metadata accept each other, so that they can elect a first leader and a new controller can
    join them."""
    mechanism = "SCRAM-SHA-512"
    cluster = new_cluster(
        "3",
        quorum="dynamic",
        overrides={
            "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "sasl.mechanism.controller.protocol": mechanism,
            "controller.quorum.auto.join.enable": "true",
            **sasl.listener("CONTROLLER", NODE, {}, (mechanism,)),
        },
    )
    options = cluster.format_options
    user = ["--add-scram", f"{mechanism}=[name={NODE[0]},password={NODE[1]}]"]
    cluster.format_options = lambda node: options(node) + (user if node in cluster.initial else [])
    cluster.start()
    new = cluster.add(4, CONTROLLER, settings.TARGET)
    new.begin()
    new.wait_started()

    def voters() -> int:
        seen = view.newest_quorum(cluster)
        return len(seen.voters) if seen else 0

    until("four voters", lambda: voters() == 4)


@pytest.mark.parametrize("mechanism", ["OAUTHBEARER", "GSSAPI"])
def test_nodes_use_tokens_and_tickets(new_cluster, unique, tmp_path, mechanism):
    """Nodes connect to controllers with tokens of an identity provider, or with Kerberos tickets."""
    if mechanism == "GSSAPI":
        server = Kdc(tmp_path)
        own, options = server.listener("CONTROLLER"), server.options
    else:
        server = Provider(tmp_path)
        prefix, module = "listener.name.controller.oauthbearer", f"{PACKAGE}.OAuthBearerLoginModule"
        own, options = (
            server.listener("CONTROLLER")
            | {
                f"{prefix}.sasl.jaas.config": f'{module} required clientId="{CLIENT[0]}" clientSecret="{CLIENT[1]}";',
                f"{prefix}.sasl.login.callback.handler.class": f"{PACKAGE}.OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url": server.token_url,
            },
            server.allow(),
        )
    cluster = new_cluster(
        "3",
        overrides={
            "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "sasl.mechanism.controller.protocol": mechanism,
            **own,
        },
    )
    for node in cluster.nodes.values():
        node.options = options
    try:
        cluster.start()
        admin, name = AdminClient({"bootstrap.servers": cluster.bootstrap, **rdkafka.QUICK}), unique("topic")
        admin.create_topics([NewTopic(name, 3, 3)])[name].result(settings.PATIENCE)
    finally:
        server.close()
