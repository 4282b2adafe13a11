"""Share sessions: their epochs, their partitions, their limit, and the records that they release at their end."""

import pytest

from harness.waiting import until
from harness.wire import share
from harness.wire.groups import INVALID_REQUEST
from harness.wire.share import (
    CLOSE,
    INVALID_SHARE_SESSION_EPOCH,
    OPEN,
    SHARE_SESSION_NOT_FOUND,
    ack,
    acquired,
    delivered,
    error,
    results,
)

UNKNOWN_ID = "BBBBBBBBBBBBBBBBBBBBBA"


@pytest.fixture
def wide(shares, unique):
    """A topic with three partitions, for which `shares` has state."""
    return shares.prepare(shares.client.create(unique("wide"), 3))


def forgetting(session, *indexes: int) -> dict:
    return {"ForgottenTopicsData": [{"TopicId": session.topic_id, "Partitions": list(indexes)}]}


@pytest.mark.parametrize("epoch", [1, CLOSE])
def test_finds_no_session_when_it_was_never_opened(session, epoch):
    assert error(session.fetch(ShareSessionEpoch=epoch)) == SHARE_SESSION_NOT_FOUND
    assert session.acknowledge(ack(0, 0), ShareSessionEpoch=epoch) == SHARE_SESSION_NOT_FOUND


def test_counts_both_apis_on_one_epoch(shares, jobs, session):
    shares.write(jobs, 2)
    session.take(2)
    assert session.acknowledge(ack(0, 0)) == 0
    for wrong in (session.epoch - 1, session.epoch + 1):
        assert error(session.fetch(ack(1, 1), ShareSessionEpoch=wrong)) == INVALID_SHARE_SESSION_EPOCH
        assert session.acknowledge(ack(1, 1), ShareSessionEpoch=wrong) == INVALID_SHARE_SESSION_EPOCH
    assert session.acknowledge(ack(1, 1), ShareSessionEpoch=OPEN) == INVALID_SHARE_SESSION_EPOCH
    assert session.acknowledge(ack(1, 1, share.RELEASE)) == 0
    assert session.take() == {1: 2}


def test_keeps_session_when_opening_request_is_invalid(shares, jobs, session):
    """librdkafka PR 5393: a bad request with epoch 0 destroyed a good session."""
    shares.write(jobs)
    session.take()
    assert error(session.fetch(ack(0, 0), ShareSessionEpoch=OPEN)) == INVALID_REQUEST
    assert session.acknowledge(ack(0, 0)) == 0


def test_keeps_records_when_session_is_opened_again(shares, jobs, session):
    shares.write(jobs, 2)
    session.take(2)
    session.epoch = OPEN
    assert session.poll() == {}
    assert session.acknowledge(ack(0, 1)) == 0


@pytest.mark.parametrize(
    "fields", [{"GroupId": None}, {"MemberId": None}, {"MemberId": ""}, {"MemberId": "m" * 37}], ids=str
)
def test_refuses_request_when_an_id_is_invalid(session, fields):
    assert error(session.fetch(**fields)) == INVALID_REQUEST
    assert session.acknowledge(ack(0, 0), ShareSessionEpoch=1, **fields) == INVALID_REQUEST


@pytest.mark.parametrize("api", ["ShareFetch", "ShareAcknowledge"])
def test_releases_other_records_when_session_closes(shares, jobs, session, other, api):
    shares.write(jobs, 4)
    session.take(4)
    last = session.request(api, ShareSessionEpoch=CLOSE, Topics=session.topics({0: [ack(0, 1)]}))
    assert error(session.ask(last)) == 0
    assert other.take(2) == delivered(2, 3, 2)
    until("the end of the session", lambda: error(session.fetch(ShareSessionEpoch=99)) == SHARE_SESSION_NOT_FOUND)


def test_releases_records_when_connection_closes(shares, jobs, session, other):
    shares.configure({"share.record.lock.duration.ms": "60000"})
    shares.write(jobs, 2)
    with shares.session(jobs, "stays") as stays:
        assert stays.take(2) == delivered(0, 1)
        shares.write(jobs, 2)
        assert session.take(2) == delivered(2, 3)
        session.connection.close()
        assert other.take(2) == delivered(2, 3, 2)
        assert stays.acknowledge(ack(0, 1)) == 0, "the older lock must not have expired"
    with shares.session(jobs, "a") as again:
        assert error(again.fetch(ShareSessionEpoch=session.epoch)) == SHARE_SESSION_NOT_FOUND


def test_refuses_session_when_broker_has_too_many(strict_shares, unique):
    topic = strict_shares.prepare(strict_shares.client.create(unique("jobs"), 1))
    first, second, third = (strict_shares.session(topic, name) for name in "abc")
    with first, second, third:
        for one in (first, second):
            until("a free place", lambda: one.fetch()["ErrorCode"] == 0)
        assert error(third.fetch()) == share.SHARE_SESSION_LIMIT_REACHED
        assert first.fetch(ShareSessionEpoch=OPEN)["ErrorCode"] == 0, "a member may replace its own session"
        second.connection.close()
        until("the place of the closed connection", lambda: third.fetch()["ErrorCode"] == 0)


def test_delivers_from_partition_until_it_is_forgotten(shares, wide):
    """franz-go, June 2026: a partition that is listed only for its acknowledgements joins the session.
    librdkafka PR 5393: acknowledgements for forgotten partitions were dropped."""
    shares.write(wide, 2)
    with shares.session(wide, indexes=[0, 1]) as session:
        session.take(2)
        assert error(session.fetch(ack(0, 0), **forgetting(session, 0)), "AcknowledgeErrorCode") == 0
        assert shares.progress(wide)[1] == 1
        shares.write(wide)
        shares.write(wide, index=1)
        response = session.next()
        assert (acquired(response, 0), acquired(response, 1), session.poll()) == ({}, {0: 1}, {})
        assert (acquired(session.fetch(ack(1, 1))) or session.take()) == {2: 1}
        shares.write(wide)
        assert session.take() == {3: 1}


def test_serves_each_partition_when_first_has_backlog(shares, wide):
    """librdkafka PR 5393: the first partition starved the others."""
    for index in range(3):
        shares.write(wide, 100, index)
    served: list[int] = []
    with shares.session(wide, indexes=[0, 1, 2]) as session:
        while len(set(served)) < 3:
            response = session.next(MaxRecords=1, ShareAcquireMode=share.RECORD_LIMIT)
            served += [index for index in range(3) for _ in acquired(response, index)]
    assert len(served) < 100


def test_reports_unknown_partition_when_max_bytes_is_zero(session):
    response = session.fetch(Topics=session.topics({9: []}), MaxBytes=0)
    assert [found["ErrorCode"] for found in results(response)] == [share.UNKNOWN_TOPIC_OR_PARTITION]


def test_serves_good_partition_when_others_are_unknown(shares, jobs, session):
    shares.write(jobs)
    unknown = {"TopicId": UNKNOWN_ID, "Partitions": [{"PartitionIndex": 5}]}
    response = session.fetch(Topics=[*session.topics({0: [], 9: []}), unknown], MaxWaitMs=30_000)
    codes = {found["PartitionIndex"]: found["ErrorCode"] for found in results(response)}
    assert codes == {0: 0, 9: share.UNKNOWN_TOPIC_OR_PARTITION, 5: share.UNKNOWN_TOPIC_ID}
    assert acquired(response) == {0: 1}
    unknown["Partitions"][0]["AcknowledgementBatches"] = [ack(0, 0)]
    topics = [*session.topics({0: [ack(0, 0)], 9: [ack(0, 0)]}), unknown]
    response = session.ask(session.request("ShareAcknowledge", Topics=topics))
    assert {found["PartitionIndex"]: found["ErrorCode"] for found in results(response)} == codes


@pytest.mark.only("ottla", reason="Kafka notices a closed connection only after its waiting fetch")
def test_acquires_nothing_when_waiting_consumer_has_left(shares, jobs, session, other):
    shares.write(jobs)
    session.take()
    session.connection.send(session.fetch_request(MaxWaitMs=600_000))
    session.connection.close()
    # The closed session must not take its own released record, or the new one.
    shares.write(jobs)
    assert other.take(2) == {0: 2, 1: 1}
