"""Ottla's own share group configs: retry backoff, per-key ordering, the count of unfinished records, and long locks."""

import time

import pytest

from harness.clients.rdkafka import produce
from harness.waiting import until
from harness.wire import dead_letters, transactional
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.share import (
    AVAILABLE,
    RECORD_LIMIT,
    REJECT,
    RELEASE,
    SHORT_LOCKS,
    ShareGroup,
    ack,
    acquired,
    delivered,
)

pytestmark = pytest.mark.only("ottla", reason="Kafka 4.4 lacks these group configs")

INVALID_CONFIG = 40
MODE, FIRST_MS, MAX_MS = (f"share.release.backoff.{key}" for key in ("mode", "ms", "max.ms"))
LONG_WAIT = {MODE: "fixed", FIRST_MS: "60000"}
ORDER = {"ottla.share.key.order.enable": "true"}
COUNT = {"ottla.share.count.open.records.enable": "true", "share.partition.max.record.locks": "100"}
LOCK_MAX = "ottla.share.record.lock.max.ms"


def write_keys(shares, topic: str, keys: str) -> None:
    """Writes one batch for each letter. A dash is a record without a key."""
    for key in keys:
        shares.write(topic, key=None if key == "-" else key.encode())


def waits(session, rounds: int) -> list[float]:
    """Releases offset 0 again and again. Returns the seconds from before each release to the next delivery."""
    assert session.take() == {0: 1}
    found = []
    for number in range(rounds):
        began = time.monotonic()
        assert session.acknowledge(ack(0, 0, RELEASE)) == 0
        assert session.take(MaxWaitMs=3_600_000) == {0: number + 2}
        found.append(time.monotonic() - began)
    return found


@pytest.mark.parametrize(
    "config",
    [
        {MODE: "linear"},
        {FIRST_MS: "-1"},
        {FIRST_MS: "60001"},
        {MAX_MS: "60001"},
        {LOCK_MAX: "43200001"},
        {LOCK_MAX: "-1"},
    ],
    ids=str,
)
def test_refuses_config_when_out_of_bounds(shares, config):
    assert shares.client.alter(shares.name, config) == INVALID_CONFIG


# ---- retry backoff. Brokers count whole milliseconds, so a backoff may seem a little shorter.


def test_waits_before_each_retry_when_backoff_is_fixed(shares, jobs, session):
    shares.configure({MODE: "fixed", FIRST_MS: "150"})
    shares.write(jobs)
    assert min(waits(session, 2)) >= 0.14


def test_doubles_wait_when_backoff_is_exponential(shares, jobs, session):
    """A backoff has a jitter of up to 20%."""
    shares.configure({MODE: "exponential", FIRST_MS: "100"})
    shares.write(jobs)
    found = waits(session, 3)
    assert all(wait >= least for wait, least in zip(found, (0.07, 0.15, 0.31))), found


@pytest.mark.parametrize("ending", ["release", "close", "expiry"])
def test_delivers_later_records_while_one_waits(shares, jobs, session, other, ending):
    shares.configure(LONG_WAIT | (SHORT_LOCKS if ending == "expiry" else {}))
    shares.write(jobs)
    session.take()
    if ending != "expiry":
        assert (session.close() if ending == "close" else session.acknowledge(ack(0, 0, RELEASE))) == 0
    until("the stored release", lambda: shares.state(jobs).records() == {0: (AVAILABLE, 1)})
    shares.write(jobs)
    assert (other.take(), other.poll()) == ({1: 1}, {})


# ---- order per key


def test_holds_back_record_while_its_key_is_open(shares, jobs, session, other):
    shares.configure(ORDER)
    write_keys(shares, jobs, "aab--ab")
    assert (session.take(4), other.poll()) == ({0: 1, 2: 1, 3: 1, 4: 1}, {})
    assert session.acknowledge(ack(0, 0, RELEASE)) == 0
    assert (other.take(), session.poll()) == ({0: 2}, {})
    assert other.acknowledge(ack(0, 0)) == 0
    assert session.take() == {1: 1}
    assert session.acknowledge(ack(1, 2, REJECT)) == 0
    assert other.take(2) == {5: 1, 6: 1}


def test_orders_keys_when_they_share_compressed_batch(broker, shares, jobs, session):
    shares.configure(ORDER)
    records = [{"key": key, "value": "v" * 100} for key in "abab"]
    produce(broker.bootstrap, jobs, records, compression_type="zstd")
    assert (session.take(2), session.poll()) == (delivered(0, 1), {})
    assert session.acknowledge(ack(1, 1)) == 0
    assert (session.take(), session.poll()) == ({3: 1}, {})


def test_wakes_waiting_fetch_when_key_becomes_free(shares, jobs, session, other):
    shares.configure(ORDER)
    shares.write(jobs, 2, key=b"a")
    assert (session.take(), other.poll()) == ({0: 1}, {})
    other.connection.send(other.fetch_request(MaxWaitMs=3_600_000))
    assert session.acknowledge(ack(0, 0)) == 0
    assert acquired(other.connection.response()) == {1: 1}


def test_holds_back_key_while_record_waits_for_retry(shares, jobs, session):
    shares.configure(ORDER | LONG_WAIT)
    write_keys(shares, jobs, "a")
    session.take()
    assert session.acknowledge(ack(0, 0, RELEASE)) == 0
    write_keys(shares, jobs, "ab")
    assert (session.take(), session.poll()) == ({2: 1}, {})


def test_holds_back_key_until_dead_letter_is_written(shares, jobs, session, unique):
    dead = unique("dlq.late")
    shares.configure(ORDER | {dead_letters.TOPIC: dead})
    write_keys(shares, jobs, "a")
    session.take()
    assert session.acknowledge(ack(0, 0, REJECT)) == 0
    write_keys(shares, jobs, "ab")
    assert (session.take(), session.poll()) == ({2: 1}, {})
    dead_letters.create(shares, dead)
    assert session.take() == {1: 1}


@pytest.mark.parametrize("is_held", [False, True], ids=["new", "held"])
def test_keeps_order_when_aborted_batch_is_hidden(broker, shares, jobs, session, other, unique, is_held):
    """A member can hold an aborted record that it acquired before the group was set to `read_committed`."""
    producer = transactional.Client(broker, unique("producer"))
    with producer.connection:
        assert (producer.add(jobs), producer.produce(jobs, b"aborted")) == (0, 0)
        if is_held:
            assert other.take() == {0: 1}
        write_keys(shares, jobs, "aab")
        assert producer.end(False) == 0
    shares.configure(ORDER | {"share.isolation.level": "read_committed"})
    marker = 4
    assert (session.take(2) | session.poll()).keys() - {marker} == {1, 3}
    assert session.acknowledge(ack(1, 1)) == 0
    assert session.take() == {2: 1}


# ---- the count of unfinished records


def test_goes_on_when_one_record_stays_open(shares, jobs, session):
    shares.configure(COUNT)
    shares.write(jobs)
    session.take()
    for first in range(1, 500, 50):
        shares.write(jobs, 50)
        assert session.take(50) == delivered(first, first + 49)
        assert session.acknowledge(ack(first, first + 49)) == 0
    assert shares.progress(jobs) == (0, 1)
    assert session.acknowledge(ack(0, 0)) == 0
    assert shares.progress(jobs) == (501, 0)


def test_stops_when_too_many_records_are_open(shares, jobs, session):
    shares.configure(COUNT)
    for _ in range(12):
        shares.write(jobs, 10)
    exact = {"ShareAcquireMode": RECORD_LIMIT}
    assert (session.take(100, **exact), session.poll(**exact)) == (delivered(0, 99), {})
    assert session.acknowledge(ack(50, 59)) == 0
    assert (session.take(10, **exact), session.poll(**exact)) == (delivered(100, 109), {})


# ---- long locks


def test_extends_lock_while_member_is_in_group(shares, jobs, session, other):
    """The member `b` never joined. Its lock is newer, so its expiry shows that the first lock was extended."""
    shares.configure(SHORT_LOCKS | {LOCK_MAX: "3600000"})
    member = shares.join(jobs, session.name)
    shares.write(jobs, 2)
    session.take(2)
    shares.write(jobs)
    assert other.take() == {2: 1}
    with shares.consumer(jobs, "c") as third:
        assert third.take() == {2: 2}
        assert session.acknowledge(ack(0, 0)) == 0
        member.leave()
        assert third.take() == {1: 2}


def test_ends_lock_of_live_member_at_its_limit(shares, jobs, other):
    shares.configure(SHORT_LOCKS | {LOCK_MAX: "1500"})
    shares.write(jobs)
    with shares.consumer(jobs) as session:
        began = time.monotonic()
        session.take()
        assert other.take() == {0: 2}
        assert time.monotonic() - began >= 1.49


def test_keeps_usual_lock_when_limit_is_shorter(shares, jobs, session, other):
    """The lock of `b` expires after the limit of `a`, so its expiry shows that this limit has passed."""
    shares.configure({LOCK_MAX: "1"})
    shares.write(jobs)
    session.take()
    shares.configure(SHORT_LOCKS)
    shares.write(jobs)
    assert other.take() == {1: 1}
    assert other.take() == {1: 2}
    assert session.acknowledge(ack(0, 0)) == 0


def test_keeps_idle_connection_during_long_work(new_broker):
    broker = new_broker({"connections.max.idle.ms": "1000"}).start()
    shares = ShareGroup(Client(broker), "workers", {LOCK_MAX: "3600000"})
    jobs = shares.prepare(shares.client.create("jobs", 1))
    shares.write(jobs)
    with shares.session(jobs, "a") as session:
        session.take()
        # Both connections are opened after the session's last request.
        for _ in range(2):
            with Connection(broker) as idle:
                assert idle.closed()
        assert session.acknowledge(ack(0, 0)) == 0
