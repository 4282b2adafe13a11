"""200 rounds of mixed faults against SeaweedFS. `-s` shows the rounds."""

import itertools

import pytest

from harness import tiering
from harness.bucket_campaign import faults
from harness.bucket_campaign.ledger import Ledger
from harness.bucket_campaign.site import Site, properties
from harness.stores.proxy import Proxy

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka has no restore, and does not repair its catalog"),
    pytest.mark.root("mounts file systems on loop devices"),
    pytest.mark.long,
    pytest.mark.timeout(1800),
]

ROUNDS = 25


@pytest.fixture
def new_site(bucket, new_machines, tmp_path):
    with Proxy(bucket.port) as proxy:

        def make(nodes: int, seed: int) -> Site:
            overrides = properties(proxy, tmp_path.name)
            quorum = "static" if nodes == 1 else "dynamic"
            machines = new_machines(str(nodes), ("ext4", "xfs")[seed % 2], overrides=overrides, quorum=quorum)
            site = Site(machines, proxy, Ledger(bucket, tmp_path.name), seed)
            site.write()
            site.write()
            site.settle()
            return site

        yield make


@pytest.mark.parametrize("nodes, seed", [(3, 1), (1, 2), (3, 3), (3, 4), (1, 5), (3, 6), (1, 7), (3, 8)])
def test_serves_all_copied_records_when_faults_mix(new_site, nodes, seed):
    site = new_site(nodes, seed)
    deck = faults.DECKS[nodes]
    shuffled = (fault for _ in itertools.count() for fault in site.dice.sample(deck, len(deck)))
    for number, fault in enumerate(itertools.islice(shuffled, ROUNDS), 1):
        print(f"round {number}: {fault.__name__}", flush=True)
        site.write()
        fault(site)
        # A leader that takes writes too early gives them the offsets of copied records.
        site.write()
        site.settle()
        site.check(site.machines)
    # A cache could hide deleted objects.
    faults.cut_all(site)
    site.check(site.machines)
    assert all(site.ledger.promised(partition) for partition in site.partitions)


def test_control_finds_a_loss_when_records_are_deleted(new_site):
    site = new_site(1, 0)
    site.check(site.machines)
    tiering.delete_records(site.nodes[0], "single", tiering.BATCH_RECORDS)
    with pytest.raises(AssertionError, match="lost: offset 0"):
        site.check(site.machines)
