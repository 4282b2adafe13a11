"""DescribeGroups shows only assignments that are in force."""

import pytest

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection


@pytest.mark.only("ottla", reason="Kafka 4.4.0 shows the assignments of the last generation (KAFKA-21648)")
def test_shows_no_assignment_while_a_group_rebalances(broker, unique):
    group = unique("group")
    with Connection(broker) as first, Connection(broker) as second:

        def assignments(state: str) -> list:
            [described] = first.ask("DescribeGroups", 0, {"Groups": [group]})["Groups"]
            return [member["MemberAssignment"] for member in described["Members"] if described["GroupState"] == state]

        def join() -> dict | None:
            first.ask("FindCoordinator", 0, {"Key": group})
            answer = first.ask(*requests.join_group(3, group, b"", 600_000))
            return answer if answer["ErrorCode"] == 0 else None

        joined = until("the first member", join)
        assert first.ask(*requests.sync_group(2, group, joined, {joined["MemberId"]: b"all"}))["ErrorCode"] == 0
        assert all(until("a stable group", lambda: assignments("Stable")))
        second.send(requests.join_group(3, group, b"", 600_000))
        assert not any(until("the rebalance", lambda: assignments("PreparingRebalance")))
