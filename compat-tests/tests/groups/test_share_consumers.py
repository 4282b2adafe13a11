"""librdkafka, Java and franz-go in share groups (KIP-932). harness/clients/worker.py describes the values."""

from contextlib import ExitStack

import pytest

from harness import settings
from harness.checks.queue import DEAD_LETTER_TOPIC, Queue, dead_letters_to
from harness.clients.member import CLIENTS
from harness.clients.rdkafka import produce, producer, read_all
from harness.waiting import until

# The first test with franz-go builds its program.
pytestmark = pytest.mark.timeout(600)

long = pytest.mark.long
each_client = pytest.mark.parametrize("client", [CLIENTS[0], *(pytest.param(name, marks=long) for name in CLIENTS[1:])])
extra = pytest.mark.only("ottla", reason="Kafka does not have this group config")
SHORT_LOCKS = {"share.record.lock.duration.ms": "3000"}


@pytest.fixture
def new_queue(broker, topic, unique):
    """Creates a group with these configs, on a new topic with one partition."""
    with ExitStack() as stack:
        yield lambda config=None: stack.enter_context(Queue(broker, unique("queue"), topic(), config))


@each_client
@pytest.mark.parametrize("mode", ["implicit", pytest.param("explicit", marks=long)])
def test_accepts_each_once_when_partition_is_shared(new_queue, client, mode):
    queue, held = new_queue({"share.record.lock.duration.ms": "60000"}), []
    workers = [queue.join(client, share_acknowledgement_mode=mode) for _ in range(3)]

    def all_hold_records() -> bool:
        # A busy worker may have fetched ahead, so one record for each worker is not enough.
        held.append(f"held-{len(held)} hold")
        queue.add(held[-1])
        return all(worker.deliveries for worker in workers)

    until("each worker to hold a record", all_hold_records)
    sent = [str(number) for number in range(3000)]
    queue.add(*sent, batch_num_messages=50)
    for worker in workers:
        worker.resume()
    queue.finish()
    assert queue.counts() == {value: [1] for value in held + sent}
    assert mode == "implicit" or all(one.confirmed for one in queue.deliveries())


@pytest.mark.parametrize("client", [pytest.param(name, marks=() if name == "java" else long) for name in CLIENTS])
def test_retries_when_released_but_not_when_rejected(broker, topic, unique, new_queue, client):
    dead = topic(name=unique("dlq.jobs"), config=DEAD_LETTER_TOPIC)
    queue = new_queue(dead_letters_to(dead) | {"share.delivery.count.limit": "3"})
    expected = {"a": [1], "b release accept": [1, 2], "c reject": [1], "d release": [1, 2, 3], "e": [1]}
    queue.add(*expected)
    queue.join(client)
    queue.finish()
    assert queue.counts() == expected
    assert all(one.confirmed for one in queue.deliveries())
    until("two dead letters", lambda: len(read_all(broker.bootstrap, dead)) >= 2)
    letters = {one.value(): dict(one.headers())["__dlq.errors.offset"] for one in read_all(broker.bootstrap, dead)}
    assert letters == {b"c reject": b"2", b"d release": b"3"}


@each_client
def test_returns_records_when_consumer_is_killed(new_queue, client):
    queue = new_queue()
    victim = queue.join(client)
    queue.add("a")
    until("the confirmation", lambda: any(one.confirmed for one in victim.deliveries))
    queue.add("b hold accept")
    queue.holder("b hold accept").kill()
    queue.join(client)
    queue.finish()
    assert queue.counts() == {"a": [1], "b hold accept": [1, 2]}


@each_client
@pytest.mark.parametrize("isolation", ["read_committed", pytest.param("read_uncommitted", marks=long)])
def test_skips_aborted_records_when_read_committed(broker, unique, new_queue, client, isolation):
    queue = new_queue({"share.isolation.level": isolation})
    queue.join(client)
    writer = producer(broker.bootstrap, transactional_id=unique("txn"))
    writer.init_transactions(settings.PATIENCE)
    for name, commits in [("a", True), ("b", False), ("c", True)]:
        writer.begin_transaction()
        for number in range(2):
            writer.produce(queue.topic, f"{name}{number}")
        writer.flush(settings.PATIENCE)
        (writer.commit_transaction if commits else writer.abort_transaction)(settings.PATIENCE)
    queue.holder("c1")
    queue.add("last")
    queue.holder("last")
    queue.finish()
    aborted = [] if isolation == "read_committed" else ["b0", "b1"]
    assert queue.counts() == {value: [1] for value in ["a0", "a1", *aborted, "c0", "c1", "last"]}


@long
@each_client
def test_retries_one_record_when_batch_is_compressed(broker, new_queue, client):
    queue, expected = new_queue(), {}
    queue.join(client)
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        batch = {f"{codec}-{number}-{'x' * 100}": [1] for number in range(20)}
        batch |= {f"{codec} release accept": [1, 2], f"{codec}-last": [1]}
        queue.add(*batch, compression_type=codec)
        expected |= batch
    queue.finish()
    assert queue.counts() == expected
    assert sum(file.stat().st_size for file in broker.segments(queue.topic)) < 4000, "the batches are not compressed"


@long
@pytest.mark.parametrize(
    "client, config",
    [
        ("java", {}),
        ("franz-go", {}),
        pytest.param("librdkafka", {"ottla.share.record.lock.max.ms": "600000"}, marks=extra),
    ],
    ids=["java", "franz-go", "librdkafka"],
)
def test_keeps_lock_when_work_is_long(new_queue, client, config):
    queue, control, value = new_queue(SHORT_LOCKS | config), new_queue(SHORT_LOCKS), "a renew renew accept"
    queue.add(value)
    worker = queue.join(client)
    queue.holder(value)
    queue.join()
    # Two locks of another group expire meanwhile, one after the other.
    control.add(value)
    for _ in range(3):
        control.join()
    control.holder(value, count=3)
    worker.resume()
    queue.finish()
    [delivery] = queue.deliveries()
    assert delivery.confirmed


@long
@extra
def test_returns_record_when_long_work_passes_limit(new_queue):
    queue, value = new_queue(SHORT_LOCKS | {"ottla.share.record.lock.max.ms": "5000"}), "a hold accept"
    queue.add(value)
    slow = queue.join()
    queue.holder(value)
    other = queue.join()
    assert queue.holder(value, count=2) is other
    slow.resume()
    queue.finish()


@extra
def test_keeps_order_of_keys_when_workers_retry(broker, new_queue):
    queue = new_queue({"ottla.share.key.order.enable": "true"})
    for _ in range(3):
        queue.join()

    def add(values: list[str]) -> None:
        produce(broker.bootstrap, queue.topic, [{"key": v[0], "value": v} for v in values], compression_type="lz4")

    def arrived(key: str) -> list[str]:
        return [one.value for one in queue.deliveries() if one.value[0] == key]

    add(["a hold"])
    holder = queue.holder("a hold")
    sent = [f"{key}{n}{' release accept' * (n % 3 == 1)}" for n in range(9) for key in "abcd"]
    add(sent)
    for key in "bcd":
        queue.holder(f"{key}8")
    assert arrived("a") == ["a hold"]
    holder.resume()
    queue.finish()
    for key in "abcd":
        expected = [value for value in sent if value[0] == key for _ in range(1 + ("release" in value))]
        assert arrived(key) == ["a hold"] * (key == "a") + expected


@extra
@each_client
def test_reads_excerpts_when_transactions_are_compressed(broker, unique, new_queue, client):
    """Each key has its own batch, so each response joins records from several transactions."""
    queue = new_queue({"ottla.share.key.order.enable": "true", "share.isolation.level": "read_committed"})
    writer = producer(broker.bootstrap, transactional_id=unique("txn"), compression_type="zstd", linger_ms=5000)
    writer.init_transactions(settings.PATIENCE)
    sent = {key: [f"{key}{number}{'x' * 30}" for number in range(12)] for key in "abc"}
    for key, values in sent.items():
        writer.begin_transaction()
        for value in values:
            writer.produce(queue.topic, value, key, headers={"job": value[:3]})
        writer.flush(settings.PATIENCE)
        (writer.abort_transaction if key == "b" else writer.commit_transaction)(settings.PATIENCE)
    queue.join(client)
    queue.finish()
    assert sorted((one.value for one in queue.deliveries()), key=lambda value: value[0]) == sent["a"] + sent["c"]
