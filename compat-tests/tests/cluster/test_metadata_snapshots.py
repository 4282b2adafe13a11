"""A controller that missed more entries than the others still have gets a snapshot, and is then a full member (KIP-630,
KIP-853)."""

from pathlib import Path

import pytest

from harness import settings
from harness.checks import replicas
from harness.checks.transcript import DUMP
from harness.clients.rdkafka import admin
from harness.nodes import view, voters
from harness.nodes.cluster import Cluster, Node
from harness.nodes.view import configure
from harness.waiting import until
from harness.wire.connection import Connection

TOPICS = {f"topic-{n}" for n in range(40)}


def metadata(node: Node) -> Path:
    """Returns the directory of the node's metadata log."""
    return Path(node.overrides.get("metadata.log.dir", node.data)) / "__cluster_metadata-0"


def snapshots(node: Node) -> list[Path]:
    """Returns the node's snapshots, oldest first, without the empty one that formatting wrote."""
    found = (path for path in metadata(node).glob("*.checkpoint") if path.name[:20].isdigit())
    return sorted(path for path in found if int(path.name[:20]) > 0)


def log_start(node: Node) -> int:
    """Returns the first offset of the node's first segment."""
    return min(int(path.stem) for path in metadata(node).glob("*.log"))


def log(node: Node) -> dict[int, str]:
    """Returns a digest of each batch in the node's metadata log, by its first offset."""
    here = metadata(node)
    found = replicas.stored(replicas.partition_bytes(here.parent, "__cluster_metadata", 0))
    return {batch.base: batch.digest for batch in found if batch.valid}


def create(node: Node, names: set[str], copies: int = 3) -> None:
    """Creates topics with one partition through this broker."""
    new = [{"Name": name, "NumPartitions": 1, "ReplicationFactor": copies} for name in sorted(names)]
    with Connection(node) as connection:
        answer = connection.ask("CreateTopics", 2, {"Topics": new, "timeoutMs": int(1000 * settings.PATIENCE)})
    results = {topic["Name"]: (topic["ErrorCode"], topic["ErrorMessage"]) for topic in answer["Topics"]}
    assert results == {name: (0, None) for name in names}


def leads(cluster: Cluster, node: Node) -> None:
    """Kills and restarts the leader of the quorum until this node leads.
    This works while one of the others is stopped."""
    for _ in range(30):
        active = until("an active controller", lambda: view.active_controller(cluster))
        if active == node.number:
            return
        for other in cluster.nodes.values():
            if not other.alive():
                other.begin()
                other.wait_started()
        # A majority that excludes the next node to be killed must have all entries.
        until("the voters", lambda: voters.whole(cluster))
        active = until("an active controller", lambda: view.active_controller(cluster))
        if active != node.number:
            cluster.nodes[active].kill()
            until("another", lambda: view.active_controller(cluster) not in (None, active))
    raise AssertionError(f"{node} never led")


@pytest.mark.only("ottla", reason="each implementation has its own rule for sending a snapshot instead of the log")
@pytest.mark.parametrize("how", ["stopped meanwhile", "lost its metadata"])
@pytest.mark.long
@pytest.mark.heavy
def test_voter_leads_after_it_got_a_snapshot(new_cluster, tools, how):
    cluster = new_cluster("3", quorum="dynamic").start()
    until("the voters", lambda: voters.whole(cluster))
    leader = cluster.nodes[until("an active controller", lambda: view.active_controller(cluster))]
    late = next(node for node in cluster.controllers if node is not leader)
    create(leader, {"changed"})
    if how == "stopped meanwhile":
        late.terminate()
    assert not snapshots(late)
    create(leader, TOPICS)
    voters.change_much(leader, "changed")
    configure(leader, view.TOPIC_CONFIGS, "changed", {"retention.ms": "7654321"})
    if how == "lost its metadata":
        late.kill()
        lost = late.directory_id
        late.lose_metadata()
        voters.remove(cluster, late.number, lost)
    late.begin()
    late.wait_started(2 * settings.PATIENCE)
    if how == "lost its metadata":
        voters.add(cluster, late)
    until("the voters", lambda: voters.whole(cluster))

    # The controller did not get the entries one by one.
    assert snapshots(late), list(metadata(late).iterdir())
    assert log_start(late) > 0
    assert min(log(late), default=0) >= voters.CONNECTIONS * voters.EACH, "the changes are only in the snapshot"
    create(late, {"tail"})
    view.until_whole(cluster, "tail", 1)

    def same_tails() -> bool:
        """True if overlapping parts of the logs are equal, and all logs have the same end."""
        logs = [log(node) for node in cluster.controllers]
        common = set.intersection(*map(set, logs))
        assert all(one[offset] == logs[0][offset] for one in logs for offset in common)
        return len({max(one, default=-1) for one in logs}) == 1 and all(offset in common for offset in log(late))

    until("the same end of every log", same_tails)
    # Kafka's tool can read both the snapshot and the new entries.
    dumped = [
        tools.run(DUMP, "--cluster-metadata-decoder", "--files", str(file)).ok().out
        for file in (snapshots(late)[-1], *sorted(metadata(late).glob("*.log")))
    ]
    assert all(f'"name":"{name}"' in dumped[0] for name in TOPICS | {"changed"}) and '"7654321"' in dumped[0]
    assert '"name":"tail"' in "".join(dumped[1:])

    leads(cluster, late)
    create(late, {"led"}, copies=2)
    cluster.start()
    for node in cluster.brokers:
        known = lambda: set(admin(f"{node.host}:{node.port}").list_topics(timeout=settings.PATIENCE).topics)  # noqa: E731
        until(f"all topics at {node}", lambda: known() == TOPICS | {"changed", "tail", "led"})
        until(
            f"the last change at {node}",
            lambda: view.config_by(node, view.TOPIC_CONFIGS, "changed", "retention.ms") == "7654321",
        )
    for name in TOPICS | {"changed", "tail"}:
        view.until_whole(cluster, name, 1)
