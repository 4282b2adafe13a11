"""Prepares and reads the state of a cluster with librdkafka, for the tests of the console."""

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from harness import settings
from harness.waiting import until


def _config(node) -> dict:
    return {"bootstrap.servers": node.bootstrap} | (getattr(node, "login", None) or {})


def create(node, name: str, partitions: int = 1, replicas: int = 1, **config: str) -> str:
    admin = AdminClient(_config(node))
    admin.create_topics([NewTopic(name, partitions, replicas, config=config)])[name].result(settings.PATIENCE)
    until("the topic", lambda: name in admin.list_topics().topics)
    return name


def setting(admin, kind: str, name: str, key: str) -> str:
    [found] = admin.describe_configs([ConfigResource(kind, name)]).values()
    return found.result()[key].value


def write(node, topic: str, records: list[dict], **config) -> None:
    """Writes records. Each has the arguments of `Producer.produce`."""
    producer, errors = Producer(_config(node) | config), []
    for record in records:
        producer.produce(topic, **record, on_delivery=lambda error, _: errors.extend([error] if error else []))
    assert producer.flush(settings.PATIENCE) == 0 and not errors


def _consumer(node, group: str) -> Consumer:
    return Consumer(_config(node) | {"group.id": group, "enable.auto.commit": False, "fetch.wait.max.ms": 10})


def commit(node, group: str, topic: str, offsets: dict[int, int]) -> None:
    consumer = _consumer(node, group)
    consumer.commit(offsets=[TopicPartition(topic, *one) for one in offsets.items()], asynchronous=False)
    consumer.close()


def committed(node, group: str, topic: str, partitions: int = 1) -> list[int]:
    consumer = _consumer(node, group)
    found = consumer.committed([TopicPartition(topic, index) for index in range(partitions)], settings.PATIENCE)
    consumer.close()
    return [one.offset for one in found]


def record_at(node, topic: str, offset: int, partition: int = 0) -> tuple:
    """Returns the key, the value and the headers of a record."""
    consumer = _consumer(node, "none")
    consumer.assign([TopicPartition(topic, partition, offset)])
    found = consumer.poll(settings.PATIENCE)
    consumer.close()
    return found.key(), found.value(), found.headers()


def offsets(node, topic: str, partition: int = 0) -> tuple[int, int]:
    """Returns the first offset of a partition, and its last stable offset."""
    consumer = _consumer(node, "none")
    found = consumer.get_watermark_offsets(TopicPartition(topic, partition), settings.PATIENCE)
    consumer.close()
    return found
