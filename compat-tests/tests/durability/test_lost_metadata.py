"""A controller that has lost metadata rejoins by itself, and no acknowledged change is lost. This needs no root."""

import pytest

from harness.disks import checks
from harness.disks.client import Client
from harness.disks.logs import VOTER_CORRUPTIONS, flip_bit
from harness.nodes import voters
from harness.nodes.broker import STARTED

pytestmark = pytest.mark.only("ottla", reason="Kafka needs an operator after these failures")


@pytest.mark.parametrize(
    "quorum, corruption",
    [
        ("static", "wiped disk"),
        ("dynamic", "corrupt store"),
        ("dynamic", "new id"),
        pytest.param("static", "corrupt store", marks=pytest.mark.long),
        pytest.param("dynamic", "wiped disk", marks=pytest.mark.long),
    ],
)
def test_voter_returns_without_voting_when_disk_is_lost(new_machines, quorum, corruption):
    """Only nodes 1 and 2 have the topic. Node 1 loses it, and must not help node 3 to win an election."""
    machines = new_machines("3", quorum=quorum)
    (corrupted, complete, lagging), client = machines.nodes.values(), Client(machines)
    machines.kill(lagging)
    client.create("acknowledged", [[1, 2]])
    machines.kill(corrupted, complete)
    corrupted.lose_metadata(everything=True) if corruption == "new id" else VOTER_CORRUPTIONS[corruption](
        corrupted.data
    )
    machines.begin(corrupted, lagging)
    assert not machines.watch(lambda: STARTED in lagging.log), "the two nodes have elected a leader"
    machines.boot()
    checks.until_in_sync(machines, client, {"acknowledged"})
    machines.until_voting(corrupted)
    if quorum == "dynamic":
        machines.until("the voters", lambda: voters.whole(machines))
    # A change without node 2 shows that node 1 is a full voter again.
    machines.kill(complete)
    client.create("later", [[1, 3]])


def test_starts_when_newest_snapshot_has_a_flipped_bit(new_machines):
    machines = new_machines("1", overrides={"metadata.log.max.record.bytes.between.snapshots": "1000"})
    node, client, topics = machines.nodes[1], Client(machines), set()
    snapshots = lambda: sorted((node.data / "__cluster_metadata-0").glob("*.checkpoint"))
    while len(topics) < 20 or not snapshots():
        topics.add(name := f"topic{len(topics)}")
        client.create(name, [[1]])
    machines.terminate(node)
    flip_bit(newest := snapshots()[-1])
    machines.boot()
    checks.until_in_sync(machines, client, topics)
    assert newest.name in node.complaints(lines=100), "a warning names the file"
