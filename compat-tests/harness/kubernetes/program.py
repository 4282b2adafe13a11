"""The client of the tests on Kubernetes. Usage: program.py COMMAND CONFIG TOPIC. It prints its result as JSON."""

import json
import select
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

PARTITIONS = 10

#: Seconds after which a send counts as failed. This is the default of Java's producer.
TIMEOUT = 120

#: Errors that show a partition without enough in-sync replicas. A retry would hide them.
REFUSALS = ("NOT_ENOUGH_REPLICAS", "Not enough in-sync replicas", "insufficient number of in-sync replicas")


class Refusals:
    """A logger for librdkafka, which collects the lines about refused writes."""

    def __init__(self, found: list[str]):
        self._found = found

    def log(self, _level, text, *arguments):
        line = text % arguments
        if any(refusal in line for refusal in REFUSALS):
            self._found.append(line)


class Reader:
    """Checks that each partition has its numbers once, and in order."""

    def __init__(self, config: dict, group: str):
        self.consumer = Consumer(config | {"group.id": group, "auto.offset.reset": "earliest", "log_level": 2})
        self.expected = list(range(PARTITIONS))
        self.wrong: list[str] = []

    def read(self, seconds: float) -> None:
        for record in self.consumer.consume(1000, seconds):
            if record.error():
                continue
            number, partition = int(record.value()), record.partition()
            if number != self.expected[partition]:
                self.wrong.append(f"partition {partition} has {number} instead of {self.expected[partition]}")
            self.expected[partition] = number + PARTITIONS

    def finish(self, sent: int) -> list[str]:
        deadline = time.monotonic() + TIMEOUT
        while min(self.expected) < sent and time.monotonic() < deadline:
            self.read(0.2)
        self.consumer.close()
        return self.wrong[:10] + [f"{number} is missing" for number in self.expected if number < sent]


def load(config: dict, topic: str) -> dict:
    """Creates the topic. Sends up to 200 records per second and reads them in a group, until the input ends."""
    admin = AdminClient(config)
    admin.create_topics([NewTopic(topic, PARTITIONS)])[topic].result()
    del admin
    errors: list[str] = []
    acknowledged = sent = 0
    longest = 0.0

    def delivered(error, record):
        nonlocal acknowledged, longest
        if error:
            errors.append(str(error))
        else:
            acknowledged += 1
            longest = max(longest, record.latency() or 0)

    safe = {"enable.idempotence": True, "acks": "all", "message.timeout.ms": 1000 * TIMEOUT, "debug": "msg"}
    producer = Producer(config | safe, logger=Refusals(errors))
    member = Reader(config, topic)
    member.consumer.subscribe([topic])
    is_announced = False
    while not select.select([sys.stdin], [], [], 0.2)[0]:
        for _ in range(40):
            producer.produce(topic, str(sent), partition=sent % PARTITIONS, on_delivery=delivered)
            sent += 1
        producer.poll(0)
        member.read(0)
        if not is_announced and (errors or min(member.expected) >= PARTITIONS):
            is_announced = True
            print("running", flush=True)
    producer.flush()
    result = {"sent": sent, "acknowledged": acknowledged, "errors": errors[:10], "longest_seconds": round(longest, 1)}
    result["wrong_while_running"] = member.finish(sent)
    late = Reader(config, topic)
    late.consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    return result | {"wrong_at_the_end": late.finish(sent)}


def describe(config: dict, topic: str) -> dict:
    """Returns the cluster's id, the brokers' addresses and racks, and the replicas of the topic."""
    admin = AdminClient(config)
    cluster = admin.describe_cluster(request_timeout=TIMEOUT).result()
    partitions = admin.list_topics(timeout=TIMEOUT).topics[topic].partitions.values()
    return {
        "id": cluster.cluster_id,
        "addresses": sorted(f"{node.host}:{node.port}" for node in cluster.nodes),
        "racks": [node.rack for node in cluster.nodes],
        "replicas": [partition.replicas for partition in partitions],
    }


def count(config: dict, topic: str) -> int:
    """Returns the number of records. A change of a leader makes it fail."""
    consumer = Consumer(config | {"group.id": "unused"})
    ends = [consumer.get_watermark_offsets(TopicPartition(topic, number), TIMEOUT) for number in range(PARTITIONS)]
    return sum(end - start for start, end in ends)


def read(config: dict, topic: str) -> list[str]:
    """Returns all values of a topic's first partition."""
    consumer = Consumer(config | {"group.id": "unused", "enable.partition.eof": True, "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    values = []
    while (record := consumer.poll(TIMEOUT)) and not record.error():
        values.append(record.value().decode())
    return values


def write(config: dict, topic: str) -> str:
    """Sends a record to a topic. Returns "written", or the name of the first authentication or authorization error."""
    outcomes: list[str] = []

    def failed(error: KafkaError):
        if error.code() == KafkaError._AUTHENTICATION:
            outcomes.append(error.name())

    producer = Producer(config | {"error_cb": failed, "message.timeout.ms": 1000 * TIMEOUT, "log_level": 2})
    try:
        producer.produce(topic, "0", on_delivery=lambda error, _: outcomes.append(error.name() if error else "written"))
    except KafkaException as error:
        return error.args[0].name()
    while not outcomes:
        producer.poll(0.1)
    return outcomes[0]


if __name__ == "__main__":
    command = {"load": load, "describe": describe, "count": count, "read": read, "write": write}[sys.argv[1]]
    print(json.dumps(command(json.loads(sys.argv[2]), sys.argv[3])))
