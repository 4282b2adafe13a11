"""Shared functions for tests with librdkafka (confluent-kafka): create topics, produce, and read all records."""

import time
from contextlib import suppress

from confluent_kafka import Consumer, IsolationLevel, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from harness import settings
from harness.waiting import until

#: Short backoffs, so that tests do not wait long for retries.
QUICK = {"retry.backoff.ms": 20, "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200}


def admin(bootstrap: str, auth: dict[str, str] | None = None) -> AdminClient:
    """Returns an admin client. `auth` has its settings for TLS and SASL."""
    return AdminClient({"bootstrap.servers": bootstrap, **QUICK, **(auth or {})})


def with_leaders(client: AdminClient) -> AdminClient:
    """Loads the leaders of all partitions into the client's cache, and returns the client.

    Call this before `list_offsets` and `delete_records`. If a leader is not cached, librdkafka hands the lookup to its
    main thread while the caller still uses it, and crashes if a Metadata response completes the lookup meanwhile."""
    client.list_topics(timeout=settings.PATIENCE)
    return client


def create_topic(
    bootstrap: str, name: str, partitions: int = 1, config: dict[str, str] | None = None, replicas: int = 1
) -> str:
    """Creates a topic and returns its name when every partition has a leader."""
    client = admin(bootstrap)
    new = NewTopic(name, num_partitions=partitions, replication_factor=replicas, config=config or {})
    client.create_topics([new], request_timeout=settings.PATIENCE)[name].result(settings.PATIENCE)
    until(f"the partitions of {name}", lambda: serves(client, name, partitions))
    return name


def serves(client: AdminClient, name: str, partitions: int) -> bool:
    """True if every partition responds. Metadata may name a leader a moment before that broker knows it."""
    # This also refreshes the client's cache, which `list_offsets` needs (see `with_leaders`).
    if not led_partitions(client, name).issuperset(range(partitions)):
        return False
    asked = {TopicPartition(name, p): OffsetSpec.latest() for p in range(partitions)}
    try:
        return all(f.result(settings.PATIENCE) is not None for f in client.list_offsets(asked).values())
    except KafkaException:
        return False


def led_partitions(client: AdminClient, name: str) -> set[int]:
    """Returns the partitions of a topic that have a leader."""
    seen = client.list_topics(timeout=settings.PATIENCE).topics.get(name)
    return {index for index, partition in seen.partitions.items() if partition.leader >= 0} if seen else set()


def producer(bootstrap: str, **config) -> Producer:
    """Returns a producer, which is idempotent by default. Config names have underscores instead of dots."""
    base = {"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 5, **QUICK}
    return Producer(base | _dotted(config))


def consumer(bootstrap: str, group: str = "unused", **config) -> Consumer:
    """Returns a consumer that starts at the beginning and has no automatic commits."""
    base = {
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "fetch.wait.max.ms": 100,
        **QUICK,
    }
    return Consumer(base | _dotted(config))


def _dotted(config: dict) -> dict:
    return {key if key.endswith("_cb") else key.replace("_", "."): value for key, value in config.items()}


class Deliveries:
    """Collects delivery reports. `wait` returns the messages in the order of their acknowledgements."""

    def __init__(self) -> None:
        self.messages: list[Message] = []
        self.errors: list[KafkaError] = []

    def __call__(self, error: KafkaError | None, message: Message) -> None:
        self.errors.append(error) if error else self.messages.append(message)

    def wait(self, client: Producer) -> list[Message]:
        """Flushes the producer. Every record must have been acknowledged."""
        left = client.flush(settings.PATIENCE)
        assert left == 0, f"{left} records got no response"
        assert not self.errors, f"{len(self.errors)} records failed, first: {self.errors[0]}"
        return self.messages


def produce(bootstrap: str, topic: str, records: list[dict], **config) -> list[Message]:
    """Produces records, given as keyword arguments of `Producer.produce`, and waits for all acknowledgements."""
    client, reports = producer(bootstrap, **config), Deliveries()
    # librdkafka asks for its producer id after 500 ms, or when it gets metadata on its second connection.
    with suppress(KafkaException):
        for _ in range(2):
            client.list_topics(topic, timeout=0.2)
    for record in records:
        client.produce(topic, on_delivery=reports, **record)
        client.poll(0)
    return reports.wait(client)


#: Errors of a coordinator that is not known, created or loaded yet. The client retries them.
NOT_YET = (KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_LOAD_IN_PROGRESS, KafkaError.COORDINATOR_NOT_AVAILABLE)


def once_coordinated(call):
    """Retries the call until the coordinator is available, and returns the call's result."""

    def attempt():
        try:
            return call()
        except KafkaException as refused:
            if refused.args[0].code() in NOT_YET:
                return None
            raise

    return until("the coordinator", attempt)


def repeated(call):
    """Retries a call of a transactional client while its error is retriable, and returns the call's result."""

    def attempt():
        try:
            return (call(),)
        except KafkaException as refused:
            if refused.args[0].retriable():
                return None
            raise

    return until("the transaction", attempt)[0]


def commit(bootstrap: str, group: str, *places: TopicPartition) -> None:
    """Commits offsets for a group without joining it."""
    client = consumer(bootstrap, group)
    once_coordinated(lambda: client.commit(offsets=list(places), asynchronous=False))
    client.close()


def end_offsets(client: Consumer, topic: str) -> dict[int, int]:
    """Returns the high watermark of each partition."""
    partitions = client.list_topics(topic, timeout=settings.PATIENCE).topics[topic].partitions

    def marks(partition: int) -> tuple[int, int] | None:
        try:
            return client.get_watermark_offsets(TopicPartition(topic, partition), timeout=settings.PATIENCE)
        except KafkaException as error:
            # librdkafka does not retry this call. After an election, the old leader refuses it, and so does the
            # new one until its followers have fetched (KIP-207).
            if error.args[0].code() not in (KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError.OFFSET_NOT_AVAILABLE):
                raise
            return None

    return {
        partition: until(f"the end of {topic}-{partition}", lambda: marks(partition))[1] for partition in partitions
    }


def read_all(bootstrap: str, topic: str, **config) -> list[Message]:
    """Reads all records from the beginning to the present high watermark, without a group."""
    client = consumer(bootstrap, **config)
    try:
        ends = {p: end for p, end in end_offsets(client, topic).items() if end > 0}
        client.assign([TopicPartition(topic, p, 0) for p in ends])
        return read(client, lambda seen: all(seen.get(p, -1) >= end - 1 for p, end in ends.items()))
    finally:
        client.close()


def read(client: Consumer, enough, patience: float = settings.PATIENCE) -> list[Message]:
    """Polls until `enough` returns True. It gets the last offset of each partition."""
    deadline, messages, last = time.monotonic() + patience, [], {}
    while not enough(last):
        assert time.monotonic() < deadline, f"read {len(messages)} records, then nothing more; last offsets {last}"
        # `consume` waits out its timeout, unless it gets that many records.
        for message in client.consume(1000, timeout=0.02):
            if message.error():
                raise KafkaException(message.error())
            messages.append(message)
            last[message.partition()] = message.offset()
    return messages


def until_stable(bootstrap: str, topic: str, partitions: int) -> None:
    """Waits until no transaction is open. A commit returns before all partitions have its marker."""
    client = with_leaders(admin(bootstrap))
    asked = {TopicPartition(topic, p): OffsetSpec.latest() for p in range(partitions)}

    def ends(isolation: IsolationLevel) -> list[int]:
        return [
            f.result(settings.PATIENCE).offset for f in client.list_offsets(asked, isolation_level=isolation).values()
        ]

    until(
        "the end of all transactions",
        lambda: ends(IsolationLevel.READ_UNCOMMITTED) == ends(IsolationLevel.READ_COMMITTED),
    )


def values(bootstrap: str, topic: str, partitions: int, isolation: str = "read_committed") -> dict[int, list[str]]:
    """Returns the values that a consumer can read now, for each partition."""
    client = consumer(bootstrap, isolation_level=isolation, enable_partition_eof=True)
    client.assign([TopicPartition(topic, p, 0) for p in range(partitions)])
    seen, ended = {p: [] for p in range(partitions)}, set()
    while len(ended) < partitions:
        message = client.poll(settings.PATIENCE)
        assert message is not None, f"partitions {ended} ended, then nothing more came"
        if message.error() is None:
            seen[message.partition()].append(message.value().decode())
        elif message.error().code() == KafkaError._PARTITION_EOF:
            ended.add(message.partition())
        else:
            raise KafkaException(message.error())
    client.close()
    return seen
