"""Campaigns in which failures of disks, of the network and of the bucket happen at the same time."""

import pytest

from harness import settings
from harness.campaign.plan import Plan

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka acknowledges records without a sync"),
    pytest.mark.root("each node has its own network namespace and file system"),
    pytest.mark.timeout(1800),
]


@pytest.mark.long
def test_keeps_the_promise_when_three_families_overlap(run_campaign):
    outcome = run_campaign(Plan("disk,network,bucket", seed=7, rounds=6, overlap=1, seconds=3))
    assert outcome.figures["power cuts"] > 1 and any(len(one.failures) == 3 for one in outcome.rounds)


@pytest.mark.explore
@pytest.mark.parametrize(
    "failures, options",
    [
        ("disk,network,bucket", {}),
        ("disk,network,bucket", {"fs": "xfs", "fsync": "always"}),
        ("process,network,disk", {"overlap": 1}),
    ],
    ids=["bucket", "bucket-always", "static"],
)
def test_keeps_the_promise_in_many_overlapping_rounds(run_campaign, failures, options):
    run_campaign(Plan(failures, settings.SEED, rounds=25, **options))
