"""Acknowledgements of share consumers: their types, invalid ones, locks, renewal and the delivery limit."""

import pytest

from harness.waiting import until
from harness.wire import share
from harness.wire.groups import INVALID_REQUEST
from harness.wire.share import (
    ACCEPT,
    GAP,
    INVALID_RECORD_STATE,
    REJECT,
    RELEASE,
    RENEW,
    SHORT_LOCKS,
    ack,
    acquired,
    delivered,
    error,
)

LIMIT = "share.delivery.count.limit"
#: The fields of a ShareFetch that renews.
RENEWING = {"IsRenewAck": True, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0, "MaxWaitMs": 0}


@pytest.fixture
def holder(shares, jobs, session):
    """A session that holds the offsets 0 to 9, which are one batch."""
    shares.write(jobs, 10)
    assert session.take(10) == delivered(0, 9)
    return session


def test_stores_each_type_before_it_answers(shares, jobs, holder, other):
    state = shares.state(jobs)
    assert state.records() == {}, "acquiring stores nothing"
    assert holder.acknowledge(ack(1, 4, GAP, ACCEPT, RELEASE, REJECT), ack(6, 7, RELEASE)) == 0
    archived, accepted, released = (share.ARCHIVED, 1), (share.ACKNOWLEDGED, 1), (share.AVAILABLE, 1)
    assert state.records() == {1: archived, 2: accepted, 3: released, 4: archived, 6: released, 7: released}
    assert other.take(3) == {3: 2, 6: 2, 7: 2}
    assert shares.progress(jobs)[1] == 7


@pytest.mark.parametrize(
    "ranges",
    [
        [ack(5, 6), ack(0, 1)],
        [ack(0, 5), ack(4, 6)],
        [ack(0, 0), ack(3, 2)],
        [ack(0, 3, ACCEPT, ACCEPT)],
        [ack(0, 0) | {"AcknowledgeTypes": []}],
        [ack(0, 0, 5)],
        [ack(0, 0, -1)],
        [ack(0, 0, RENEW)],
    ],
    ids=["order", "overlap", "reversed", "count", "no-types", "type-5", "negative-type", "renew-without-flag"],
)
def test_changes_nothing_when_ranges_are_invalid(shares, jobs, holder, ranges):
    assert holder.acknowledge(*ranges) == INVALID_REQUEST
    response = holder.fetch(*ranges)
    assert (error(response), error(response, "AcknowledgeErrorCode")) == (0, INVALID_REQUEST)
    assert holder.acknowledge(ack(0, 9, RELEASE)) == 0
    assert holder.take(10) == delivered(0, 9, 2)


def test_refuses_record_when_other_member_holds_it(holder, other):
    assert other.poll() == {}
    assert other.acknowledge(ack(0, 9)) == INVALID_RECORD_STATE
    assert other.acknowledge(ack(3, 3, RENEW), IsRenewAck=True) == INVALID_RECORD_STATE
    assert holder.acknowledge(ack(0, 9)) == 0


@pytest.mark.parametrize("kind", [ACCEPT, RELEASE, REJECT])
def test_refuses_all_ranges_when_one_is_not_held(holder, kind):
    assert holder.acknowledge(ack(5, 5, kind)) == 0
    assert holder.acknowledge(ack(0, 1), ack(5, 5), ack(8, 9)) == INVALID_RECORD_STATE
    assert holder.acknowledge(ack(0, 4, RELEASE), ack(6, 9, RELEASE)) == 0
    assert holder.take(9).keys() >= {0, 1, 8, 9}


@pytest.mark.parametrize("last", [10, 2**63 - 1])
def test_refuses_range_when_it_ends_after_last_delivery(holder, last):
    assert holder.acknowledge(ack(0, last)) == INVALID_REQUEST
    assert holder.acknowledge(ack(0, 9, RELEASE)) == 0
    assert holder.take(10) == delivered(0, 9, 2)


def test_accepts_again_when_below_start_offset(shares, jobs, holder):
    shares.write(jobs)
    holder.take()
    assert holder.acknowledge(ack(0, 9)) == 0
    assert holder.acknowledge(ack(0, 9)) == 0
    assert holder.acknowledge(ack(0, 9, RELEASE)) == 0
    assert holder.poll() == {}


def test_delivers_again_when_lock_expires(shares, jobs, session, other):
    shares.configure(SHORT_LOCKS)
    shares.write(jobs, 2)
    response = session.next()
    assert (acquired(response), response["AcquisitionLockTimeoutMs"]) == (delivered(0, 1), 1000)
    assert other.take(2) == delivered(0, 1, 2)
    assert session.acknowledge(ack(0, 1)) == INVALID_RECORD_STATE


def test_begins_new_lock_when_record_is_renewed(shares, jobs, holder, other):
    """The new lock is shorter than the first, so only the renewed record comes back."""
    shares.configure(SHORT_LOCKS)
    response = holder.ask(
        holder.request("ShareAcknowledge", IsRenewAck=True, Topics=holder.topics({0: [ack(3, 3, RENEW)]}))
    )
    assert (error(response), response["AcquisitionLockTimeoutMs"]) == (0, 1000)
    assert other.take() == {3: 2}
    assert holder.acknowledge(ack(0, 2), ack(4, 9)) == 0


def test_returns_no_records_when_fetch_renews(shares, jobs, holder):
    shares.write(jobs)
    response = holder.fetch(ack(0, 1, RENEW, ACCEPT), **RENEWING)
    assert (error(response), error(response, "AcknowledgeErrorCode"), acquired(response)) == (0, 0, {})
    assert holder.acknowledge(ack(1, 1)) == INVALID_RECORD_STATE
    assert holder.acknowledge(ack(0, 0, RELEASE)) == 0
    assert holder.take(2) == {0: 2, 10: 1}, "a renewal is no delivery"


def test_refuses_renewing_fetch_when_it_has_sizes(holder):
    for field in ("MinBytes", "MaxBytes", "MaxRecords", "MaxWaitMs"):
        assert holder.fetch(ack(0, 9, RENEW), **RENEWING | {field: 1})["ErrorCode"] == INVALID_REQUEST
    assert holder.acknowledge(ack(0, 9)) == 0


def test_refuses_renewal_when_version_is_1(holder):
    holder.version = 1
    assert holder.acknowledge(ack(0, 9, RENEW)) == INVALID_REQUEST


def test_refuses_renewal_when_group_forbids_it(shares, holder):
    shares.configure({"share.renew.acknowledge.enable": "false"})
    assert holder.acknowledge(ack(0, 9, RENEW), IsRenewAck=True) == INVALID_RECORD_STATE
    assert holder.acknowledge(ack(0, 9)) == 0


@pytest.mark.parametrize("ending", ["release", "close", "expiry"])
def test_archives_record_when_delivery_limit_is_reached(shares, jobs, session, other, ending):
    shares.configure({LIMIT: "2"})
    shares.write(jobs)
    assert session.take() == {0: 1}
    assert session.acknowledge(ack(0, 0, RELEASE)) == 0
    if ending == "expiry":
        shares.configure(SHORT_LOCKS)
    assert session.take() == {0: 2}
    if ending != "expiry":
        assert (session.close() if ending == "close" else session.acknowledge(ack(0, 0, RELEASE))) == 0
    until("the end of the record", lambda: shares.progress(jobs)[1] == 0)
    shares.write(jobs)
    assert other.take() == {1: 1}


def test_narrows_delivery_when_limit_comes_near(shares, jobs, session):
    shares.write(jobs, 100)
    seen = []
    for _ in range(5):
        taken = acquired(session.next())
        seen.append((len(taken), taken[0]))
        assert session.acknowledge(ack(0, max(taken), RELEASE)) == 0
    assert seen == [(100, 1), (100, 2), (100, 3), (50, 4), (1, 5)]
    assert 0 not in session.take()
