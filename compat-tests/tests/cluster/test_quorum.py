"""DescribeQuorum describes the replicas of the metadata log (KIP-595, KIP-836)."""

import re

import pytest

from harness.checks import replicas
from harness.checks.transcript import QUORUM
from harness.nodes import view
from harness.nodes.cluster import Node
from harness.topics import make_topic
from harness.waiting import until

CONTROLLERS, BROKERS = {1, 2, 3}, {4, 5}
#: The leader keeps its leadership if a voter stalls for a few seconds.
STEADY = {"controller.quorum.fetch.timeout.ms": "7000"}


def test_paused_voter_lags_and_catches_up(new_cluster):
    cluster = new_cluster("3+2", overrides=STEADY).start()

    def described() -> view.Quorum:
        return until("an answer", lambda: view.quorum(cluster.nodes[4]) or view.quorum(cluster.nodes[5]))

    def once(what: str, holds) -> view.Quorum:
        """Returns the first response that meets the condition."""
        return until(what, lambda: (seen := described()) and holds(seen) and seen)

    def level(seen: view.Quorum) -> bool:
        return {*seen.voters.values(), *seen.observers.values()} == {seen.voters[seen.leader]}

    seen = once(
        "all nodes to have all entries", lambda q: q.leader in CONTROLLERS and len(q.observers) == 2 and level(q)
    )
    assert (set(seen.voters), set(seen.observers)) == (CONTROLLERS, BROKERS)
    paused, going = (cluster.nodes[number] for number in sorted(CONTROLLERS - {seen.leader}))
    paused.pause()

    def with_topic(name: str) -> tuple[int, view.Quorum]:
        """Creates a topic. Returns the new end of the log, and the first response in which all running nodes have
        reached it."""
        before = described().voters[seen.leader]
        make_topic(cluster, name, 1, 2)
        end = once(f"{name} to be in the log", lambda q: q.voters[seen.leader] > before).voters[seen.leader]
        return end, once(
            f"the other nodes to have {name}",
            lambda q: all(at >= end for at in (q.voters[going.number], *q.observers.values())),
        )

    # When the topic has reached the other nodes, all earlier requests of the paused node were handled.
    _, standing = with_topic("first")
    end, after = with_topic("second")
    assert after.high_watermark >= end, "two of three voters are enough"
    assert after.voters[paused.number] == standing.voters[paused.number] < end, (
        "the log of the paused voter does not grow"
    )
    assert after.fetched[paused.number] == standing.fetched[paused.number], "the paused voter does not fetch"
    assert after.fetched[going.number] > standing.fetched[going.number]
    assert (set(after.voters), set(after.observers)) == (CONTROLLERS, BROKERS), "the paused voter is still a voter"
    paused.resume()
    once("the voter to have the missed entries", lambda q: q.voters[paused.number] >= end)
    once("all nodes to have all entries again", lambda q: q.leader in CONTROLLERS and level(q))


def last_epoch(node: Node) -> int:
    """Returns the epoch of the last batch in a node's metadata log on disk."""
    batches = replicas.stored(replicas.partition_bytes(node.data, "__cluster_metadata", 0))
    return [batch for batch in batches if batch.valid][-1].origin.leader_epoch


@pytest.mark.long
def test_kafka_metadata_quorum_matches_the_logs(new_cluster, tools):
    """Compares the tool's output with the logs on disk, with itself, and with the state of a paused voter."""
    cluster = new_cluster("3+2", overrides=STEADY).start()

    def described(what: str) -> str:
        return tools.run(QUORUM, "--bootstrap-server", cluster.bootstrap, "describe", what).ok().out

    def status() -> dict[str, int]:
        return {
            name: int(value) for name, value in re.findall(r"^(\w+):\s+(-?\d+)$", described("--status"), re.MULTILINE)
        }

    def rows() -> dict[int, tuple[int, int, str]]:
        """Returns the log end offset, the lag and the role of each node."""
        found = {}
        for row in described("--replication").splitlines()[1:]:
            number, _, end, lag, _, _, role = row.split()
            found[int(number)] = int(end), int(lag), role
        return found

    def behind(seen: dict[int, tuple[int, int, str]]) -> set[int]:
        return {number for number, (_, lag, _) in seen.items() if lag > 0}

    def consistent() -> int:
        """Checks conditions that are always true, and returns the leader."""
        # The order matters: committed entries were in the leader's log before the tool asked for its end.
        printed, seen = status(), rows()
        leader = printed["LeaderId"]
        assert {number: role for number, (_, _, role) in seen.items()} == {
            **{n: "Leader" if n == leader else "Follower" for n in CONTROLLERS},
            **dict.fromkeys(BROKERS, "Observer"),
        }
        assert 0 < printed["HighWatermark"] <= seen[leader][0]
        assert all(lag == seen[leader][0] - end for end, lag, _ in seen.values())
        return leader

    until(
        "all nodes to be running without lag",
        lambda: (seen := rows()).keys() == CONTROLLERS | BROKERS and not behind(seen),
    )
    leader = consistent()
    assert all(last_epoch(node) == status()["LeaderEpoch"] for node in cluster.nodes.values())

    paused = cluster.nodes[min(CONTROLLERS - {leader})]
    paused.pause()
    for name in ("first", "second"):
        make_topic(cluster, name, 1, 2)
    until("only the paused voter to lag", lambda: behind(rows()) == {paused.number})
    assert consistent() == leader
    end, lag, _ = rows()[paused.number]
    assert status()["MaxFollowerLag"] >= lag > 0
    make_topic(cluster, "third", 1, 2)
    later = rows()[paused.number]
    assert later[0] == end and later[1] > lag, "the paused voter stays, and the others continue"
    paused.resume()
    until("no node to lag", lambda: not behind(rows()))

    before = status()["LeaderEpoch"]
    cluster.nodes[leader].terminate()
    until("another leader", lambda: view.active_controller(cluster) not in (None, leader))
    make_topic(cluster, "fourth", 1, 2)
    cluster.nodes[leader].begin()
    cluster.nodes[leader].wait_started()
    until(
        "all nodes to be running without lag again",
        lambda: (seen := rows()).keys() == CONTROLLERS | BROKERS and not behind(seen),
    )
    consistent()
    epoch = status()["LeaderEpoch"]
    assert epoch > before
    until("the new epoch on every disk", lambda: all(last_epoch(node) == epoch for node in cluster.nodes.values()))
