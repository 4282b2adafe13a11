"""ShareFetch: the start offset, both acquire modes, the limits of a response and of a partition, and waits."""

import time

import pytest

from harness.waiting import until
from harness.wire.raw import batches
from harness.wire.share import (
    RECORD_LIMIT,
    RELEASE,
    WHOLE_BATCHES,
    ShareGroup,
    ack,
    acquired,
    delivered,
    error,
    results,
)

RESET = "share.auto.offset.reset"
HOUR_MS = 3_600_000


def sent(response: dict) -> set[int]:
    """Returns the offsets of the batches in a response."""
    whole = batches(results(response)[0]["Records"])
    assert all(batch.crc_holds for batch in whole)
    return {batch.base_offset + delta for batch in whole for delta in range(batch.last_offset_delta + 1)}


@pytest.mark.parametrize("version", [1, 2])
def test_delivers_and_accepts_in_each_version(shares, jobs, version):
    """The member never joined, because the leader does not check that."""
    shares.write(jobs, 3)
    with shares.session(jobs, "never-joined", version=version) as session:
        response = session.next()
        [found] = results(response)
        assert b"record 2" in found.pop("Records")
        assert found == {
            "PartitionIndex": 0,
            "ErrorCode": 0,
            "ErrorMessage": None,
            "AcknowledgeErrorCode": 0,
            "AcknowledgeErrorMessage": None,
            "CurrentLeader": {"LeaderId": 0, "LeaderEpoch": 0},
            "AcquiredRecords": [{"FirstOffset": 0, "LastOffset": 2, "DeliveryCount": 1}],
        }
        assert (response["AcquisitionLockTimeoutMs"], response["NodeEndpoints"]) == (30_000, [])
        assert error(session.fetch(ack(0, 0)), "AcknowledgeErrorCode") == 0
        assert session.acknowledge(ack(1, 2)) == 0
    assert shares.progress(jobs)[1] == 0


def test_fixes_start_offset_with_first_fetch(shares, jobs, session):
    shares.configure({RESET: None})
    shares.write(jobs, 5)
    assert shares.progress(jobs) == (-1, -1)
    # Kafka determines the offset after it has read the state, which may be after its response.
    until("a record that was written after the first fetch", lambda: session.poll() or not shares.write(jobs))
    assert session.acknowledge(ack(0, 4)) == 0, "the older records are below the start offset"
    with shares.session(jobs, "b") as other:
        shares.write(jobs)
        assert min(other.take()) > 5


def test_starts_at_recent_record_when_reset_has_duration(shares, jobs, session):
    shares.configure({RESET: "by_duration:PT1H"})
    shares.write(jobs, 2, timestamp=int(time.time() * 1000) - 2 * HOUR_MS)
    shares.write(jobs, 2)
    assert session.take(2) == delivered(2, 3)


@pytest.mark.parametrize("mode, last", [(WHOLE_BATCHES, 99), (RECORD_LIMIT, 9)])
def test_sends_whole_batch_in_both_acquire_modes(shares, jobs, session, other, mode, last):
    shares.write(jobs, 100)
    shares.write(jobs, 100)
    response = session.next(MaxRecords=10, ShareAcquireMode=mode)
    assert acquired(response) == delivered(0, last)
    assert sent(response) == set(range(100))
    assert other.take(199 - last) == delivered(last + 1, 199)


def test_gives_each_group_all_records(shares, jobs, session, unique):
    second = ShareGroup(shares.client, unique("shares"))
    shares.write(jobs, 2)
    session.take(2)
    assert session.acknowledge(ack(0, 1)) == 0
    with second.consumer(jobs) as consumer:
        assert consumer.take(2) == delivered(0, 1)


def test_gives_record_to_one_member_at_a_time(shares, jobs, session, other):
    shares.write(jobs, 20)
    one = {"MaxRecords": 1, "ShareAcquireMode": RECORD_LIMIT}
    assert [member.take(**one) for _ in range(10) for member in (session, other)] == [{n: 1} for n in range(20)]
    assert (session.poll(), other.poll()) == ({}, {})


def test_sends_first_batch_when_it_exceeds_max_bytes(shares, jobs, session):
    shares.write(jobs, 10)
    shares.write(jobs, 10)
    response = session.next(MaxBytes=1)
    assert (acquired(response), sent(response)) == (delivered(0, 9), set(range(10)))


def test_only_acknowledges_when_max_bytes_is_zero(shares, jobs, session):
    shares.write(jobs, 2)
    session.take(2)
    assert session.acknowledge(ack(0, 0, RELEASE)) == 0
    assert acquired(session.fetch(ack(1, 1, RELEASE), MaxBytes=0)) == {}
    assert session.take(2) == {0: 2, 1: 2}


def test_acquires_only_sent_records_when_window_is_full(shares, jobs, session, other):
    """KAFKA-19808: the broker acquired released offsets beyond the bytes that it had read."""
    shares.configure({"share.partition.max.record.locks": "100"})
    for _ in range(11):
        shares.write(jobs, 10)
    assert session.take(100) == delivered(0, 99)
    assert session.acknowledge(ack(0, 99, RELEASE)) == 0
    response = other.next(MaxBytes=1)
    assert (acquired(response), sent(response)) == (delivered(0, 9, 2), set(range(10)))
    assert other.take(90) == delivered(10, 99, 2)


def test_stops_2000_offsets_after_oldest_open_record(shares, jobs, session):
    for _ in range(5):
        shares.write(jobs, 500)
    assert session.take(2000) == delivered(0, 1999)
    assert session.acknowledge(ack(1, 1999)) == 0
    assert session.poll(MaxWaitMs=50) == {}
    assert session.acknowledge(ack(0, 0)) == 0
    assert session.take(500) == delivered(2000, 2499)


AT_ONCE = pytest.mark.only("ottla", reason="A release does not wake the waiting fetches of Kafka")


@pytest.mark.parametrize("cause", ["write", "window", pytest.param("release", marks=AT_ONCE)])
def test_wakes_waiting_fetch_when_records_are_free(shares, jobs, session, other, cause):
    """KAFKA-20505, KAFKA-18129: a completed write woke waiting fetches, and the broker deadlocked.
    The wait is longer than the timeout of the connection."""
    shares.configure({"share.partition.max.record.locks": "100"})
    count = 100 if cause == "window" else 1
    shares.write(jobs, count)
    session.take(count)
    other.poll()
    other.connection.send(other.fetch_request(MaxWaitMs=HOUR_MS))
    if cause != "release":
        shares.write(jobs)
    if cause != "write":
        assert session.acknowledge(ack(0, count - 1, RELEASE) if cause == "release" else ack(0, count - 1)) == 0
    assert acquired(other.connection.response()) == ({0: 2} if cause == "release" else {count: 1})


def test_delivers_nothing_when_group_has_no_state(shares, unique):
    topic = shares.client.create(unique("jobs"), 1)
    shares.write(topic)
    with shares.session(topic) as session:
        response = until("a result", lambda: error(found := session.fetch(MaxWaitMs=200)) and found)
    assert acquired(response) == {}
    assert shares.state(topic).summary()["StartOffset"] == -1


@pytest.mark.only("ottla", reason="Kafka stores the start offset with the first acknowledgement, and it may trail")
def test_stores_start_offset_before_it_delivers(shares, jobs, session):
    shares.configure({RESET: "latest"})
    shares.write(jobs, 5)
    assert session.poll(MaxWaitMs=20) == {}
    until("the stored start offset", lambda: shares.progress(jobs) == (5, 0))
    shares.write(jobs, 100)
    session.take(100)
    for first in range(5, 105, 5):
        assert session.acknowledge(ack(first, first + 4)) == 0
    assert shares.progress(jobs) == (105, 0)


@pytest.mark.only("ottla", reason="Kafka also sends the batches between the acquired ones")
def test_sends_only_batches_with_acquired_records(shares, jobs, session):
    for _ in range(3):
        shares.write(jobs, 2)
    session.take(6)
    assert session.acknowledge(ack(0, 0, RELEASE), ack(5, 5, RELEASE)) == 0
    response = session.next()
    assert (acquired(response), sent(response)) == ({0: 2, 5: 2}, {0, 1, 4, 5})


@pytest.mark.only("ottla", reason="Kafka acquires a whole batch of any size")
def test_limits_open_records_when_batch_is_huge(shares, jobs, session):
    shares.write(jobs, 20_010)
    assert acquired(session.next()) == delivered(0, 19_999)
    assert session.acknowledge(ack(0, 19_999)) == 0
    assert session.take(10) == delivered(20_000, 20_009)


@pytest.mark.only("ottla", reason="Kafka acquires while it stores the acknowledgements")
def test_acknowledges_before_it_acquires_in_one_fetch(shares, jobs, session):
    shares.write(jobs)
    session.take()
    assert acquired(session.fetch(ack(0, 0, RELEASE))) == {0: 2}
