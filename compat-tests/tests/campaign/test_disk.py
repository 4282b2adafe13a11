"""Campaigns of power cuts and other failures of disks."""

import pytest

from harness import settings
from harness.campaign.failures import FAMILIES
from harness.campaign.plan import Plan
from harness.campaign.testing import passed
from harness.disks.disk import FILE_SYSTEMS

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka acknowledges records without a sync"),
    pytest.mark.root("mounts file systems on loop devices"),
    pytest.mark.timeout(1800),
]

EACH_ONCE = ",".join(dict.fromkeys(failure.name for failure in FAMILIES["disk"]))
LONG = pytest.mark.long


def test_control_loses_records_when_fsync_is_never(tmp_path):
    assert "lost" in passed(Plan("power-cut", rounds=5, nodes="1", fsync="never"), tmp_path).kinds


@pytest.mark.parametrize(
    "plan",
    [
        Plan("power-cut,kill-and-cut,restart-and-cut,cut-in-recovery,failed-sync", in_order=True, nodes="1", fs="xfs"),
        Plan("lost-files,failed-sync,power-cut-all", in_order=True),
        Plan("cut-all-in-recovery", fs="xfs", fsync="always"),
        pytest.param(Plan("disk", seed=2, nodes="1"), marks=LONG),
        pytest.param(Plan(EACH_ONCE, seed=2, fs="xfs"), marks=LONG),
    ],
    ids=lambda plan: f"{plan.nodes}-{plan.fs}-{plan.fsync}",
)
def test_keeps_the_promise_in_a_few_rounds(tmp_path, plan):
    assert passed(plan, tmp_path).figures["power cuts"] >= len(plan.deck) - 1


@pytest.mark.long
def test_keeps_the_promise_when_topics_are_tiered(tmp_path):
    assert passed(Plan("disk", seed=4, cuts=4, nodes="1", tiered=True), tmp_path).figures["remote records"]


@pytest.mark.explore
@pytest.mark.parametrize("fs", FILE_SYSTEMS)
@pytest.mark.parametrize(
    "nodes, fsync, cuts", [("1", "alone", 200), ("3", "alone", 60), ("3", "always", 60), ("3", "never", 60)]
)
def test_keeps_the_promise_in_many_rounds(tmp_path, nodes, fsync, cuts, fs):
    passed(Plan("disk", settings.SEED, cuts=cuts, nodes=nodes, fs=fs, fsync=fsync), tmp_path)


@pytest.mark.explore
@pytest.mark.parametrize("nodes, fs", [("1", "ext4"), ("3", "xfs")])
def test_keeps_the_promise_when_disks_hang_and_fill(tmp_path, nodes, fs):
    passed(Plan("hung-disk,full-disk", settings.SEED, rounds=8, nodes=nodes, fs=fs), tmp_path)


@pytest.mark.explore
@pytest.mark.parametrize("nodes, fs, fsync", [("1", "ext4", "alone"), ("1", "xfs", "alone"), ("3", "xfs", "always")])
def test_keeps_the_promise_in_many_tiered_rounds(tmp_path, nodes, fs, fsync):
    plan = Plan("disk", settings.SEED, cuts=20, nodes=nodes, fs=fs, fsync=fsync, tiered=True)
    assert passed(plan, tmp_path).figures["remote records"]
