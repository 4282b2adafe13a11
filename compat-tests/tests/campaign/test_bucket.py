"""Campaigns against SeaweedFS. The cluster must serve each batch that has ever reached the bucket."""

import pytest

from harness import settings, tiering
from harness.campaign.failures import BY_NAME, bucket
from harness.campaign.plan import Plan

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka has no restore, and does not repair its catalog"),
    pytest.mark.timeout(1800),
]

DISKS = pytest.mark.root("mounts file systems on loop devices")


@DISKS
@pytest.mark.long
def test_serves_all_copied_records_after_each_failure(run_campaign):
    assert run_campaign(Plan("bucket", fs="xfs")).figures["promised batches in the bucket"]


@DISKS
@pytest.mark.long
def test_control_finds_a_loss_when_records_are_deleted(new_campaign):
    """The only failure that requires a single-node cluster is injected first, and must cause no anomaly."""
    campaign = new_campaign(Plan("restore-and-return", nodes="1"))
    campaign.play(BY_NAME["restore-and-return"])
    assert campaign.can_continue, campaign.outcome.report()
    tiering.delete_records(campaign.site.cluster.brokers[0], "single", tiering.BATCH_RECORDS)
    campaign.verdict.judge(campaign.patience)
    [lost] = campaign.outcome.found
    assert str(lost) == "lost in partition single-0: the batch at 0 has reached the bucket, but is not served"


@DISKS
@pytest.mark.explore
@pytest.mark.parametrize("part, nodes", list(enumerate("31331313")))
def test_serves_all_copied_records_in_200_rounds(run_campaign, part, nodes):
    run_campaign(Plan("bucket", 8 * settings.SEED + part, rounds=25, nodes=nodes, fs=("ext4", "xfs")[part % 2]))


@pytest.mark.parametrize(
    "nodes, seed",
    [pytest.param("1", 1, marks=pytest.mark.long), pytest.param("3", settings.SEED, marks=pytest.mark.explore)],
    ids=["1", "3"],
)
def test_loses_nothing_when_killed_in_copy_or_expiry(run_campaign, nodes, seed):
    plan = Plan("kill-in-transfer", seed, rounds=len(bucket.TRANSFER_STEPS), nodes=nodes)
    assert run_campaign(plan).figures["remote records"]
