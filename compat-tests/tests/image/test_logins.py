"""Compose files with SASL that Kafka's images run, although they have a mistake or depend on ZooKeeper."""

import pytest

from harness.nodes import sasl

pytestmark = [
    pytest.mark.only("ottla", reason="the start scripts are those of Ottla's image"),
    pytest.mark.root(reason="a container needs mounts and namespaces"),
    pytest.mark.long,
]

SCRAM = "SCRAM-SHA-512"
#: A broker whose only listener needs SCRAM, with a login file that has no other module.
VARIABLES = {
    "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181",
    "KAFKA_BROKER_ID": "7",
    "KAFKA_LISTENERS": "SASL_PLAINTEXT://:9092",
    "KAFKA_ADVERTISED_LISTENERS": "SASL_PLAINTEXT://kafka:9092",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "SASL_PLAINTEXT",
    "KAFKA_SASL_ENABLED_MECHANISMS": SCRAM,
    "KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL": SCRAM,
    "KAFKA_OPTS": "-Djava.security.auth.login.config=/tmp/jaas.conf",
}
COMMAND = f"""
echo 'KafkaServer {{ {sasl.module(SCRAM, "admin", "first")} }};' > /tmp/jaas.conf
kafka-configs.sh --zookeeper zookeeper:2181 --alter --entity-type users --entity-name admin \\
    --add-config '{SCRAM}=[password=first]'
kafka-configs --zookeeper zookeeper:2181 --alter --entity-type users --entity-name app \
    --add-config 'SCRAM-SHA-256=[iterations=8192,password=other],{SCRAM}=[password=second word]'
start-kafka.sh
"""


def accepts(node, mechanism: str, user: str, password: str) -> bool:
    node.run(f"echo '{sasl.java(mechanism, user, password)}' > /tmp/client")
    done = node.attempt("kafka-topics --bootstrap-server kafka:9092 --command-config /tmp/client --list")
    return done.returncode == 0


@pytest.mark.parametrize(
    "mistake, warning",
    [
        ({"KAFKA_SASL_ENABLED_MECHANISMS": f"PLAIN,{SCRAM}"}, "does not offer PLAIN"),
        ({"KAFKA_SASL_OAUTHBEARER_EXPECTED_SCOPE": "kafka"}, "unknown key sasl.oauthbearer.expected.scope"),
        ({"KAFKA_CREATE_TOPICS": "orders:1:1"}, "KAFKA_CREATE_TOPICS has no effect"),
    ],
    ids=["mechanism", "variable", "topics"],
)
def test_serves_only_the_users_of_the_command(container, mistake, warning):
    node = container(VARIABLES | mistake).start(COMMAND)
    assert warning in node.log and "second word" not in node.log
    assert accepts(node, SCRAM, "admin", "first") and accepts(node, SCRAM, "app", "second word")
    assert not accepts(node, SCRAM, "app", "other") and not accepts(node, "PLAIN", "admin", "first")


def test_keeps_its_data_when_the_command_runs_again(container, volume):
    mounts = {"/kafka": volume()}
    container(VARIABLES, mounts).start(COMMAND).remove()
    node = container(VARIABLES, mounts).start(COMMAND.replace("second word", "changed"))
    assert "users keep their passwords" in node.log and accepts(node, SCRAM, "app", "second word")
