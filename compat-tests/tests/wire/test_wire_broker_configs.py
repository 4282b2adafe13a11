"""Dynamic configuration of brokers (KIP-226): every response has Kafka's code, message and source.

`broker-configs/*.txt` are scripts with the responses of Kafka. This command records them again:

    RECORD=1 TARGET=kafka compat-tests/run -n0 tests/wire/test_wire_broker_configs.py

A line that begins with `>` is a request, and the next lines are its response:

  > alter ENTITY [validate] OPERATION KEY[=VALUE] ...   IncrementalAlterConfigs: set, delete, append or subtract
  > replace ENTITY [validate] KEY=VALUE ...             AlterConfigs, which removes all other keys
  > describe ENTITY KEY ...                             DescribeConfigs with synonyms

ENTITY is `broker:1`, `broker:` (all brokers), `loggers:1`, `topic:spelled` (an existing topic), `group:NAME` or
`metrics:NAME`. `_` in a value means a space.
`> controller alter ...` sends the request to the controller instead of the broker.
"""

import os
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness import settings
from harness.clients.rdkafka import create_topic
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

SCRIPTS = Path(__file__).parent / "broker-configs"
#: One key per kind of entity. The test changes it after every request, to see when the broker has applied both changes.
MARKS = {
    "broker": "remote.fetch.max.wait.ms",
    "topic": "file.delete.delay.ms",
    "group": "consumer.session.timeout.ms",
    "metrics": "interval.ms",
}
KINDS = {"topic": 2, "broker": 4, "loggers": 8, "metrics": 16, "group": 32}
OPERATIONS = {"set": 0, "delete": 1, "append": 2, "subtract": 3}
SOURCES = {1: "topic", 2: "broker", 3: "all-brokers", 4: "static", 5: "default", 6: "logger", 7: "metrics", 8: "group"}
STATIC = {
    "num.io.threads": "4",
    "num.network.threads": "2",
    "num.replica.fetchers": "3",
    "background.threads": "5",
    "num.recovery.threads.per.data.dir": "2",
    "log.cleaner.threads": "2",
    "log.retention.hours": "24",
    "log.retention.minutes": "100",
    "message.max.bytes": "2000000",
    "max.connections.per.ip": "1000",
    "listener.name.plaintext.max.connections": "700",
    "ssl.truststore.password": "hidden",
    "some.plugins.key": "7",
    "log.cleaner.dedupe.buffer.size": "16777216",
    # On a smaller machine, some defaults would be lower than Kafka's.
    "ottla.memory.bytes": str(8 << 30),
    # These values differ from the form in which Kafka writes them.
    "log.index.interval.bytes": "04097",
    "delete.topic.enable": "TRUE",
    "log.cleaner.io.buffer.load.factor": ".80",
    "sasl.enabled.mechanisms": "PLAIN , GSSAPI",
    "log.message.timestamp.type": "CreateTime ",
    "sasl.oauthbearer.jwt.retriever.class": "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever ",
}


class Asked:
    """Connections to a broker and its controller, and the three kinds of requests."""

    def __init__(self, broker):
        self.broker = Connection(broker)
        self.controller = Connection(SimpleNamespace(host=broker.host, port=broker.controller_port))
        self.marks = 0

    def run(self, command: str) -> list[str]:
        """Sends the request of a script's line and returns the lines of the response."""
        where, *words = command.split() if command.startswith("controller ") else ("broker", *command.split())
        connection = getattr(self, where)
        if words[0] == "describe":
            mark = MARKS.get(words[1].partition(":")[0])
            return [line for line in self._describe(connection, *words[1:]) if not line.startswith(f"{mark}=")]
        ask = {"alter": self._alter, "replace": self._replace}[words[0]]
        validate, changes = "validate" in words, [word for word in words[2:] if word != "validate"]
        answered = ask(connection, words[1], changes, validate)
        # Levels of loggers change before the response.
        if answered == ["ok"] and not validate and not words[1].startswith("loggers:"):
            self._until_applied(connection, words[1])
        return answered

    def close(self) -> None:
        self.broker.close()
        self.controller.close()

    def _alter(self, connection: Connection, entity: str, words: list[str], validate: bool = False) -> list[str]:
        configs = [_config(pair) | {"ConfigOperation": OPERATIONS[o]} for o, pair in zip(words[::2], words[1::2])]
        return self._change(connection, "IncrementalAlterConfigs", entity, configs, validate)

    def _replace(self, connection: Connection, entity: str, words: list[str], validate: bool) -> list[str]:
        return self._change(connection, "AlterConfigs", entity, list(map(_config, words)), validate)

    @staticmethod
    def _change(connection: Connection, api: str, entity: str, configs: list[dict], validate: bool) -> list[str]:
        kind, name = _resource(entity)
        resource = {"ResourceType": kind, "ResourceName": name, "Configs": configs}
        answer = connection.ask(api, 0, {"Resources": [resource], "ValidateOnly": validate})
        [result] = answer["Responses"]
        assert answer["ThrottleTimeMs"] == 0
        code, message = result["ErrorCode"], result["ErrorMessage"]
        if (code, message or "") == (0, ""):
            return ["ok"]
        # Kafka lists keys in the order of its hash table. Lists of listeners have slashes, and keep their order.
        keys = r"\[([^/]*)\]$"
        return [re.sub(keys, lambda found: f"[{', '.join(sorted(found[1].split(', ')))}]", f"{code} {message}")]

    @staticmethod
    def _describe(connection: Connection, entity: str, *keys: str) -> list[str]:
        request = requests.describe_configs(1, *_resource(entity), list(keys) or None, IncludeSynonyms=True)
        answer = connection.ask(*request)
        [result] = answer["Results"]
        assert answer["ThrottleTimeMs"] == 0
        lines = [f"{result['ErrorCode']} {result['ErrorMessage']}"] if result["ErrorCode"] else []
        for config in result["Configs"]:
            synonyms = "; ".join(f"{s['Name']}={s['Value']} {SOURCES[s['Source']]}" for s in config["Synonyms"])
            marks = ("read-only " if config["ReadOnly"] else "") + ("sensitive " if config["IsSensitive"] else "")
            lines.append(f"{config['Name']}={config['Value']} {SOURCES[config['ConfigSource']]} {marks}[{synonyms}]")
        return sorted(lines)

    def _until_applied(self, connection: Connection, entity: str) -> None:
        """Waits until the broker has applied the change, because Kafka responds earlier. Makes one more change for
        this."""
        self.marks += 1
        kind = entity.partition(":")[0]
        key, value = MARKS[kind], 45_000 + self.marks
        mark = f"{key}={value} {'all-brokers' if entity == 'broker:' else kind}"
        assert self._alter(connection, entity, ["set", f"{key}={value}"]) == ["ok"]
        until(mark, lambda: any(mark in line for line in self._describe(self.broker, entity, key)))


def _resource(entity: str) -> tuple[int, str]:
    kind, _, name = entity.partition(":")
    return KINDS[kind], name


def _config(text: str) -> dict:
    key, equals, value = text.partition("=")
    return {"Name": key, "Value": value.replace("_", " ") if equals else None}


@pytest.mark.parametrize(
    "script",
    [
        pytest.param(path, id=path.stem, marks=pytest.mark.long if path.stem == "every-key" else ())
        for path in sorted(SCRIPTS.glob("*.txt"))
    ],
)
def test_responds_as_kafka_does(new_broker, script):
    lines = script.read_text().splitlines()
    seen: list[str] = []
    broker = new_broker(STATIC).start()
    create_topic(broker.bootstrap, "spelled")
    asked = Asked(broker)
    for line in lines:
        if line.startswith("> "):
            seen += [line, *asked.run(line[2:])]
        elif not line or line.startswith("#"):
            seen.append(line)
    asked.close()
    if os.environ.get("RECORD"):
        assert settings.TARGET == "kafka", "responses can only be recorded from Kafka: use TARGET=kafka"
        script.write_text("\n".join(seen) + "\n")
    assert seen == script.read_text().splitlines()


def _answers(port: int) -> bool:
    """True if a broker responds on this port."""
    try:
        with Connection(SimpleNamespace(host="127.0.0.1", port=port)) as client:
            client.send(requests.API_VERSIONS)
            return client.receive() is not None
    except OSError:
        return False


def test_listeners_open_and_close_at_once(new_broker):
    broker, port = new_broker(), free_port()
    broker.properties["listener.security.protocol.map"] += ",EXTRA:PLAINTEXT"
    broker.write_config()
    broker.start()
    asked, listeners = Asked(broker), broker.properties["listeners"]
    assert not _answers(port)
    assert asked.run(f"alter broker:1 set listeners={listeners},EXTRA://127.0.0.1:{port}") == ["ok"]
    until("the new listener", lambda: _answers(port))
    with Connection(SimpleNamespace(host="127.0.0.1", port=port)) as client:
        client.ask("ApiVersions", 0)
        assert asked.run("alter broker:1 delete listeners") == ["ok"]
        until("the listener to close", lambda: not _answers(port))
        client.send(requests.API_VERSIONS)
        assert client.receive() is None, "the connections of a closed listener are closed, too"
    assert _answers(broker.port)
    # A new listener is there after a restart, too.
    assert asked.run(f"alter broker:1 set listeners={listeners},EXTRA://127.0.0.1:{port}") == ["ok"]
    until("the new listener", lambda: _answers(port))
    asked.close()
    if broker.target == "ottla":
        broker.kill()
        broker.start()
        assert _answers(port)


def test_connection_limits_take_effect_at_once(new_broker):
    broker = new_broker().start()
    asked = Asked(broker)

    def refused() -> bool:
        with Connection(broker) as one_more:
            one_more.send(requests.API_VERSIONS)
            return one_more.receive() is None

    assert not refused()
    assert asked.run("alter broker: set max.connections.per.ip=1") == ["ok"]
    until("the second connection to be refused", refused)
    assert asked.run("alter broker: set max.connections.per.ip.overrides=127.0.0.1:2") == ["ok"]
    until("two connections to be accepted", lambda: not refused())
    assert asked.run("alter broker: delete max.connections.per.ip.overrides") == ["ok"]
    until("the second connection to be refused again", refused)
    assert asked.run("alter broker: delete max.connections.per.ip") == ["ok"]
    until("all connections to be accepted", lambda: not refused())
    asked.close()


def test_defaults_for_topics_take_effect_at_once(new_broker):
    broker = new_broker().start()
    topic = create_topic(broker.bootstrap, "sized", 1, None)
    asked, records = Asked(broker), build_batch([b"x" * 2000])
    too_large = 10
    for change, expected in [
        ("alter broker: set message.max.bytes=1000", too_large),
        ("alter broker:1 set message.max.bytes=5000", 0),
        ("alter broker:1 set message.max.bytes=1500", too_large),
        ("alter broker:1 delete message.max.bytes", too_large),
        ("alter broker: delete message.max.bytes", 0),
    ]:
        assert asked.run(change) == ["ok"]
        with Connection(broker) as producer:
            assert produce_v8(producer, topic, records)[0] == expected, change
    asked.close()


def test_new_topic_names_source_when_unit_differs(new_broker):
    broker = new_broker({"log.roll.hours": "2", "log.retention.minutes": "3"}).start()
    new = {"Name": "sourced", "NumPartitions": 1, "ReplicationFactor": 1}
    with Connection(broker) as connection:
        (topic,) = connection.ask("CreateTopics", 7, {"Topics": [new], "timeoutMs": 30_000})["Topics"]
    found = {config["Name"]: (config["Value"], SOURCES[config["ConfigSource"]]) for config in topic["Configs"]}
    assert found["segment.ms"] == ("7200000", "static")
    assert found["retention.ms"] == ("180000", "static")
    assert found["segment.jitter.ms"] == ("0", "default")
