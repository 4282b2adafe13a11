"""Records that wait for a retry or for an earlier record with their key: the bytes that they cost, and their effect on
other records."""

import random

import pytest

from harness.checks import metrics
from harness.clients.rdkafka import produce
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire import dead_letters
from harness.wire.groups import Client
from harness.wire.raw import batches
from harness.wire.share import ACCEPT, ARCHIVED, REJECT, RELEASE, ShareGroup, ack, acquired, delivered, results

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka lacks these configs and metrics, and lets last attempts share a response"),
    pytest.mark.xdist_group("share-waiting"),
]

ORDER = {"ottla.share.key.order.enable": "true"}
LONG_WAIT = {"share.release.backoff.mode": "fixed", "share.release.backoff.ms": "60000"}
#: The key of each job, by its number.
SPREADS = {
    "one key": lambda at: 0,
    "hot key": lambda at: at if at % 3 else 0,
    "mixed": lambda at: at % 4,
    "sorted": lambda at: at // 10,
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    broker = Broker(tmp_path_factory.mktemp("share-waiting"), {"offsets.topic.num.partitions": "1"})
    try:
        yield metrics.Monitored(broker, None).broker
    finally:
        broker.kill()


@pytest.fixture
def group(node, unique):
    return ShareGroup(Client(node), unique("workers"))


@pytest.fixture
def jobs(group, unique):
    return group.client.create(unique("jobs"), 1)


def add(node, topic: str, records: list[dict], batch: int, codec: str = "none") -> None:
    produce(node.bootstrap, topic, records, linger_ms=5000, batch_num_messages=batch, compression_type=codec)


def shown(node, group, topic: str, *names: str) -> list[float | None]:
    found = metrics.of(node)
    return [found.get(metrics.sample(f"ottla_share_{name}", group=group.name, topic=topic)) for name in names]


def work(session, good: int, fails=lambda offset: False) -> list[bytes]:
    """Consumes until this number of jobs is accepted. Returns the batches of each response."""
    sent = []
    while good > 0:
        response = session.next()
        sent.append(results(response)[0]["Records"])
        offsets = acquired(response)
        assert session.acknowledge(*(ack(at, at, RELEASE if fails(at) else ACCEPT) for at in offsets)) == 0
        good -= sum(not fails(at) for at in offsets)
    return sent


@pytest.mark.parametrize("spread", SPREADS)
@pytest.mark.parametrize("batch, codec", [(60, "none"), (10, "zstd")])
def test_sends_at_most_three_times_the_bytes(node, group, jobs, spread, batch, codec):
    group.configure(ORDER)
    noise, unpacked = random.Random(1), metrics.sample("ottla_share_unpacked_batches_total")
    add(
        node,
        jobs,
        [{"key": f"{SPREADS[spread](at):04}", "value": noise.randbytes(36)} for at in range(60)],
        batch,
        codec,
    )
    before = metrics.of(node)[unpacked]
    with group.consumer(jobs) as session:
        sent = b"".join(work(session, 60))
    assert len(sent) <= 3 * 60 * 40
    assert all(one.crc_holds for one in batches(sent))
    assert 0 < metrics.of(node)[unpacked] - before <= 60 // batch + 1, "each batch is unpacked once"


@pytest.mark.parametrize("batch", [1, *(pytest.param(size, marks=pytest.mark.long) for size in (2, 3, 7, 60, 300))])
@pytest.mark.parametrize("size", [8, *(pytest.param(size, marks=pytest.mark.long) for size in (20, 40, 1000))])
def test_adds_only_one_header_to_three_times_the_bytes(node, group, unique, size, batch):
    """Every response needs a batch header of 61 bytes. Jobs of 40 bytes or more make up for that overhead."""
    group.configure(ORDER)
    noise, count = random.Random(1), max(20, batch)
    for name, key in (SPREADS | {"own keys": lambda at: at}).items():
        jobs = group.prepare(group.client.create(unique(name.replace(" ", "-")), 1))
        add(node, jobs, [{"key": f"{key(at):04}", "value": noise.randbytes(size - 4)} for at in range(count)], batch)
        with group.session(jobs) as session:
            sent = work(session, count)
        assert sum(map(len, sent)) <= 3 * count * size + (61 * len(sent) if size < 40 else 0), name


@pytest.mark.long
@pytest.mark.parametrize("size, codec", [(4_000, "none"), (10_000, "lz4")])
def test_sends_few_bytes_when_a_batch_exceeds_the_cache(new_broker, size, codec):
    """One batch has 0.8 or 2 MB. The cache of decompressed batches has 1.5 MiB, and one batch may take half of it."""
    node = new_broker({"ottla.memory.bytes": str(128 << 20), "message.max.bytes": str(4 << 20)}).start()
    group, noise = ShareGroup(Client(node), "workers", ORDER), random.Random(1)
    jobs = [{"key": str(at % 4), "value": noise.randbytes(size // 2) * 2} for at in range(200)]
    sizes = {"batch_num_messages": 200, "batch_size": 4 << 20, "message_max_bytes": 4 << 20}
    produce(node.bootstrap, group.client.create("jobs", 1), jobs, linger_ms=5000, compression_type=codec, **sizes)
    with group.consumer("jobs") as session:
        assert sum(map(len, work(session, 200))) <= 3 * 200 * size


def test_sends_one_header_when_tiny_jobs_lie_far_apart(group, jobs):
    group.configure(ORDER)
    for key in range(10):
        group.write(jobs, 3, key=b"%d" % key)
    with group.consumer(jobs) as session:
        assert [[one.count for one in batches(sent)] for sent in work(session, 30)] == [[10]] * 3


def test_goes_on_when_failed_jobs_wait_for_retries(node, group, jobs):
    group.configure(LONG_WAIT)
    for _ in range(6):
        group.write(jobs, 500)
    with group.consumer(jobs) as session:
        work(session, 2997, fails=lambda offset: offset % 1000 == 0)
    assert shown(node, group, jobs, "lag", "waiting_retries") == [3, 3]


def test_goes_on_when_a_frequent_key_is_blocked(node, group, jobs):
    group.configure(ORDER | LONG_WAIT)
    add(node, jobs, [{"key": "hot" if at % 5 else str(at), "value": "x"} for at in range(4000)], 100)
    with group.consumer(jobs) as session:
        work(session, 800, fails=lambda offset: offset % 5)
    assert shown(node, group, jobs, "open_records", "blocked_records", "stalled_partitions") == [1, 3199, 0]
    assert metrics.of(node)[metrics.sample("ottla_memory_used_bytes", pool="queues")] > 100_000


@pytest.mark.long
def test_delays_large_loads_while_memory_is_exceeded(new_broker):
    """Each stored state needs about 2 of the 3 MiB of the memory pool `queues`, as if it came from a larger broker."""
    broker = metrics.Monitored(new_broker({"ottla.memory.bytes": str(128 << 20)}), None).broker
    group, indexes = ShareGroup(Client(broker), "workers", LONG_WAIT), range(4)
    jobs = group.client.create("jobs", len(indexes))
    used = lambda: metrics.of(broker)[metrics.sample("ottla_memory_used_bytes", pool="queues")]
    with group.consumer(jobs, indexes=indexes) as session:
        for index in indexes:
            for _ in range(16):
                group.write(jobs, 1000, index)
            state = group.state(jobs, index)
            finished = [(offset, offset, ARCHIVED, 1) for offset in range(1, 16_000, 2)]
            assert state.write(0, *finished, StateEpoch=state.summary()["StateEpoch"]) == 0
        done, most = set(), 0
        while len(done) < 8000 * len(indexes):
            response = session.next()
            most = max(most, used())
            for index in indexes:
                offsets = sorted(acquired(response, index))
                acks = {index: [ack(offset, offset) for offset in offsets]} if offsets else {}
                assert session.acknowledge(Topics=session.topics(acks)) == 0
                done |= {(index, offset) for offset in offsets}
    assert 0 < most < 5 << 20 and "until other queues have fewer waiting records" in broker.log


def test_finds_other_key_when_it_ends_a_huge_batch(node, group, jobs):
    group.configure(ORDER)
    add(node, jobs, [{"key": "a"}] * 45_000 + [{"key": "b"}], 45_001)
    with group.consumer(jobs) as session:
        assert session.take(2, MaxWaitMs=3_600_000) == {0: 1, 45_000: 1}


def test_sends_last_attempt_alone_in_its_response(group, unique):
    topic, indexes, done = group.client.create(unique("jobs"), 6), range(6), set()
    for index in indexes:
        group.write(topic, 2, index)
    with group.consumer(topic, indexes=indexes) as session:
        while len(done) < 12:
            response = session.next()
            got = {(index, at): count for index in indexes for at, count in acquired(response, index).items()}
            assert 5 not in got.values() or len(got) == 1
            acks = {index: [] for index, _ in got}
            for (index, at), count in got.items():
                acks[index].append(ack(at, at, RELEASE if count < 5 else ACCEPT))
            assert session.acknowledge(Topics=session.topics(acks)) == 0
            done |= {place for place, count in got.items() if count == 5}


def test_sends_second_attempt_alone_when_worker_has_died(group, jobs):
    group.configure({"share.delivery.count.limit": "2"})
    group.write(jobs, 3)
    with group.consumer(jobs) as dying:
        assert dying.take(3) == delivered(0, 2)
    with group.session(jobs, "b") as session:
        assert [session.take() for _ in range(3)] == [{0: 2}, {1: 2}, {2: 2}]


@pytest.mark.long
@pytest.mark.parametrize("index", [0, 1], ids=["same-partition", "other-partition"])
def test_delivers_new_record_beside_many_last_attempts(group, unique, index):
    """A record on its last delivery attempt gets a response of its own.
    A new record waits for these responses, but only in the same partition."""
    topic, count = group.client.create(unique("jobs"), 2), 2000
    group.configure({"share.delivery.count.limit": "2"})
    for _ in range(count // 100):
        group.write(topic, 100)
    with group.consumer(topic) as dying:
        assert dying.take(count) == delivered(0, count - 1)
    with group.session(topic, "b", indexes=(0, 1)) as session:
        assert (session.take(), session.acknowledge(ack(0, 0))) == ({0: 2}, 0)
        new, earlier = group.write(topic, index=index), 0
        while acquired(response := session.next(), index).get(new) != 1:
            [last_attempt] = acquired(response)
            assert session.acknowledge(ack(last_attempt, last_attempt)) == 0
            earlier += 1
    assert earlier < (count if index == 0 else count / 10)


@pytest.mark.long
def test_frees_waiting_records_when_their_workers_are_gone(new_broker):
    """The memory limit allows only one group to read as far as the third key."""
    node = new_broker({"ottla.memory.bytes": str(128 << 20)}).start()
    client = Client(node)
    add(node, client.create("jobs", 1), [{"key": "a"}, {"key": "b"}] * 2_400 + [{"key": "c"}], 100)
    for name in ("gone", "working"):
        with ShareGroup(client, name, ORDER | {"ottla.share.record.lock.max.ms": "600000"}).consumer("jobs") as session:
            assert session.take(3).keys() == {0, 1, 4_800}


def test_shows_queue_without_workers_after_restart(node, group, jobs, unique):
    """Writing the dead letter needs no consumer either. A group that has never fetched must not get a start offset."""
    dead = unique("dlq.late")
    rejecting = ShareGroup(group.client, unique("rejecting"), {dead_letters.TOPIC: dead})
    new = ShareGroup(group.client, unique("new"))
    group.write(new.prepare(jobs), 5)
    for one, outcome in ((group, RELEASE), (rejecting, REJECT)):
        with one.consumer(jobs) as session:
            assert session.take(5) == delivered(0, 4)
            assert session.acknowledge(ack(0, 0, outcome), ack(1, 4)) == 0
    node.kill()
    group.client.connect(node.start())
    until("the backlog", lambda: shown(node, group, jobs, "lag", "open_records") == [1, 1])
    group.write(jobs, 2)
    assert shown(node, group, jobs, "lag") == [3]
    letters = lambda: shown(node, rejecting, jobs, "waiting_dead_letters", "dead_letters_total")
    until("the waiting dead letter", lambda: letters() == [1, 0])
    dead_letters.create(group, dead)
    until("the written dead letter", lambda: letters() == [0, 1])
    with rejecting.session(jobs) as session:
        assert (session.take(2), letters()) == (delivered(5, 6), [0, 1])
    assert new.state(jobs).summary()["StartOffset"] == -1
