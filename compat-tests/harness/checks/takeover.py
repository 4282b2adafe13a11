"""The contents of a cluster that alternates between Kafka and Ottla. Each turn checks all of them, and adds more."""

from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import NewTopic

from harness import settings
from harness.clients import rdkafka
from harness.nodes import acls, sasl, view
from harness.nodes.cluster import Cluster
from harness.nodes.kafka3 import PATIENT
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection

PROPERTIES = {
    **PATIENT,
    **acls.PROPERTIES,
    # Kafka's controllers refuse each other's votes until they have the ACLs.
    "super.users": "User:ANONYMOUS",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "group.initial.rebalance.delay.ms": "0",
    "log.cleaner.backoff.ms": "500",
    "log.cleaner.min.cleanable.ratio": "0.01",
    "log.cleaner.dedupe.buffer.size": str(4 << 20),
    # Kafka and Ottla read each other's snapshots.
    "metadata.log.max.record.bytes.between.snapshots": "2048",
}
#: Values that Kafka 3 accepts and Kafka 4 refuses, of the topic `outdated` and of all brokers.
OUTDATED_OF_TOPIC = {
    "message.format.version": "2.8",
    "message.timestamp.difference.max.ms": "86400000",
    "message.downconversion.enable": "false",
    "segment.bytes": "20000",
}
OUTDATED_OF_BROKERS = {
    "log.message.timestamp.difference.max.ms": "86400000",
    "log.message.downconversion.enable": "false",
    "log.segment.bytes": "500000",
}
PARTITIONS, MECHANISM = 3, "SCRAM-SHA-512"
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


class Contents:
    """Create this before the cluster's first start, because it adds a listener with SASL to each broker."""

    def __init__(self, cluster: Cluster, has_outdated: bool = True):
        self.cluster, self.turns = cluster, 0
        self.of_topic, self.of_brokers = (OUTDATED_OF_TOPIC, OUTDATED_OF_BROKERS) if has_outdated else ({}, {})
        self.plain: dict[int, list[str]] = {partition: [] for partition in range(PARTITIONS)}
        self.committed: list[str] = []
        #: The producer of the transaction that the last turn has left open.
        self.open = None
        self.sasl_ports = {node.number: free_port() for node in cluster.brokers}
        # Kafka 3.7 refuses to advertise the controller's listener.
        for node in cluster.controllers:
            node.overrides["advertised.listeners"] = None
            node.configure()
        for node in cluster.brokers:
            address = f"SASL://{node.host}:{self.sasl_ports[node.number]}"
            node.overrides |= sasl.listener("SASL", ("", ""), {}, (MECHANISM,)) | {
                "listeners": f"{node.properties['listeners']},{address}",
                "advertised.listeners": f"PLAINTEXT://{node.bootstrap},{address}",
                "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT",
            }
            node.configure()

    def turn(self) -> None:
        """Adds contents of each kind, and checks those of all turns on each broker."""
        self.admin = rdkafka.admin(self.cluster.bootstrap)
        if self.turns == 0:
            self._create_topics()
        view.until_whole(self.cluster, "plain", PARTITIONS)
        for step in (self._records, self._compaction, self._transactions, self._topics, self._configs, self._security):
            step()
        self.turns += 1
        del self.admin

    def _create(self, name: str, partitions: int = 1, config: dict[str, str] | None = None) -> None:
        new = NewTopic(name, partitions, len(self.cluster.brokers), config=config or {})
        self.admin.create_topics([new], operation_timeout=60)[name].result(settings.PATIENCE)
        view.until_whole(self.cluster, name, partitions)

    def _create_topics(self) -> None:
        self._create("plain", PARTITIONS)
        self._create("outcomes")
        self._create("compacted", 1, {"cleanup.policy": "compact", "segment.ms": "500"})
        self._create("outdated", 1, self.of_topic)
        view.configure(self.cluster.brokers[0], view.BROKER_CONFIGS, "", self.of_brokers)

    def _records(self) -> None:
        """A group continues where it has stopped in the last turn."""
        bootstrap, new = self.cluster.bootstrap, []
        for codec in CODECS:
            values = [f"{self.turns} {codec} {number:0100}" for number in range(30)]
            records = [{"value": value, "partition": at % PARTITIONS} for at, value in enumerate(values)]
            rdkafka.produce(bootstrap, "plain", records, compression_type=codec)
            for record in records:
                self.plain[record["partition"]].append(record["value"])
            new += values
        assert rdkafka.values(bootstrap, "plain", PARTITIONS) == self.plain
        member = rdkafka.consumer(bootstrap, "member")
        member.subscribe(["plain"])
        read = rdkafka.read(member, lambda last: last == {at: len(all) - 1 for at, all in self.plain.items()})
        assert sorted(message.value().decode() for message in read) == sorted(new)
        member.commit(asynchronous=False)
        member.close()
        # Kafka 3 needs several segments for the records of one turn.
        each = [{"value": f"{self.turns:01000}"}] * 50
        rdkafka.produce(bootstrap, "outdated", each, batch_size=4000)
        expected = [f"{turn:01000}" for turn in range(self.turns + 1) for _ in each]
        assert rdkafka.values(bootstrap, "outdated", 1) == {0: expected}

    def _compaction(self) -> None:
        """The cleaner removes a record that the other implementation has written, and keeps the others."""
        bootstrap = self.cluster.bootstrap
        pairs = [("shared", "replaced"), ("shared", str(self.turns)), (f"own {self.turns}", "kept")]
        writer = rdkafka.producer(bootstrap)
        for key, value in pairs:
            writer.produce("compacted", value, key)
        expected = [(f"own {turn}", "kept") for turn in range(self.turns)] + pairs[1:]

        def is_clean() -> bool:
            # Only a later record closes the segment.
            writer.produce("compacted", "", "later")
            assert writer.flush(settings.PATIENCE) == 0
            found = [(one.key().decode(), one.value().decode()) for one in rdkafka.read_all(bootstrap, "compacted")]
            return [pair for pair in found if pair[0] != "later"] == expected

        until("the cleaner", is_clean)

    def _begin(self, name: str):
        """Returns a producer whose open transaction has a record and an offset."""
        patient = {"transaction_timeout_ms": 900_000, "reconnect_backoff_max_ms": 2000}
        client = rdkafka.producer(self.cluster.bootstrap, transactional_id="t", **patient)
        rdkafka.repeated(lambda: client.init_transactions(settings.PATIENCE))
        client.begin_transaction()
        client.produce("outcomes", name)
        assert client.flush(settings.PATIENCE) == 0
        group = rdkafka.consumer(self.cluster.bootstrap, "copier")
        places = [TopicPartition("plain", 0, 99 if name == "aborted" else self.turns + 1)]
        metadata = group.consumer_group_metadata()
        rdkafka.repeated(lambda: client.send_offsets_to_transaction(places, metadata, settings.PATIENCE))
        group.close()
        return client

    def _transactions(self) -> None:
        """Commits the transaction that the other implementation has begun, aborts one, and leaves one open."""
        bootstrap = self.cluster.bootstrap
        if self.open is not None:
            assert rdkafka.values(bootstrap, "outcomes", 1) == {0: self.committed}
            rdkafka.repeated(lambda: self.open.commit_transaction(settings.PATIENCE))
            self.committed.append(f"open in turn {self.turns - 1}")
        aborted = self._begin("aborted")
        rdkafka.repeated(lambda: aborted.abort_transaction(settings.PATIENCE))
        rdkafka.until_stable(bootstrap, "outcomes", 1)
        assert rdkafka.values(bootstrap, "outcomes", 1) == {0: self.committed}
        if self.turns > 0:
            group = rdkafka.consumer(bootstrap, "copier")
            [place] = rdkafka.once_coordinated(lambda: group.committed([TopicPartition("plain", 0)], settings.PATIENCE))
            assert place.offset == self.turns
            group.close()
        self.open = self._begin(f"open in turn {self.turns}")

    def _topics(self) -> None:
        """Deletes the topic of the last turn, and creates another one."""
        if self.turns > 0:
            old = f"turn-{self.turns - 1}"
            self.admin.delete_topics([old], operation_timeout=60)[old].result(settings.PATIENCE)
        self._create(f"turn-{self.turns}")
        listed = lambda: [name for name in self.admin.list_topics(timeout=settings.PATIENCE).topics if "turn" in name]
        until("the deletion", lambda: listed() == [f"turn-{self.turns}"])

    def _configs(self) -> None:
        """Outdated values block no change, and Kafka gets them back unchanged."""
        brokers = self.cluster.brokers
        changes = [(view.TOPIC_CONFIGS, "outdated", "retention.ms"), (view.BROKER_CONFIGS, "", "log.retention.ms")]
        changes.append((view.BROKER_CONFIGS, str(brokers[0].number), "message.max.bytes"))
        for kind, name, key in changes:
            if self.turns > 0:
                assert view.config_by(brokers[0], kind, name, key) == str(10**9 + self.turns - 1)
            value = str(10**9 + self.turns)
            view.configure(brokers[0], kind, name, {key: value})
            until(f"the new {key}", lambda: view.config_by(brokers[0], kind, name, key) == value)
        for node in brokers:
            for kind, name, values in (
                (view.TOPIC_CONFIGS, "outdated", self.of_topic),
                (view.BROKER_CONFIGS, "", self.of_brokers),
            ):
                for key, value in values.items():
                    if node.target == "kafka":
                        assert view.config_by(node, kind, name, key) == value
                    else:
                        until(f"a warning about {key}", lambda: f"The stored value of {key} for" in node.log)

    def _security(self) -> None:
        """Each turn adds a user with a password and a quota, and hides a topic from such users."""
        user = f"user-{self.turns}"
        sasl.add_scram(self.admin, user, f"password of {user}", (MECHANISM,))
        entity = [{"EntityType": "user", "EntityName": user}]
        quota = {"Entity": entity, "Ops": [{"Key": "producer_byte_rate", "Value": 1e6 + self.turns}]}
        acl = acls.acl("all", "topic", f"secret-{self.turns}", acls.ADMINISTRATOR)
        with Connection(self.cluster.brokers[0]) as connection:
            assert connection.ask("AlterClientQuotas", 1, {"Entries": [quota]})["Entries"][0]["ErrorCode"] == 0
            assert connection.ask("CreateAcls", 3, {"Creations": [acl]})["Results"][0]["ErrorCode"] == 0
        turns = range(self.turns + 1)
        for node in self.cluster.brokers:
            until("the quotas", lambda: quotas(node) == {f"user-{turn}": 1e6 + turn for turn in turns})
            for turn in turns:
                until(f"user-{turn} and secret-{turn}", lambda: self._hidden(node, turn) == [False, True])

    def _hidden(self, node, turn: int) -> list[bool] | None:
        """Tells whether ACLs hide `plain` and a turn's secret from the turn's user. None if authentication fails."""
        auth = sasl.librdkafka(MECHANISM, f"user-{turn}", f"password of user-{turn}")
        address = f"{node.host}:{self.sasl_ports[node.number]}"
        client = rdkafka.admin(address, auth | {"allow.auto.create.topics": "false"})
        try:
            errors = [client.list_topics(name, timeout=10).topics[name].error for name in ("plain", f"secret-{turn}")]
        except KafkaException:
            return None
        return [error is not None and error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED for error in errors]


def quotas(node) -> dict[str, float]:
    """Returns the only quota of each user."""
    with Connection(node) as connection:
        entries = connection.ask("DescribeClientQuotas", 1, {"Components": []})["Entries"]
    return {entry["Entity"][0]["EntityName"]: entry["Values"][0]["Value"] for entry in entries}
