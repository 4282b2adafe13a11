"""Campaigns of power failures and other disk failures."""

from dataclasses import replace

import pytest

from harness import settings
from harness.campaign.failures import FAMILIES, disk
from harness.campaign.plan import Plan
from harness.disks import journal
from harness.disks.disk import FILE_SYSTEMS

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka acknowledges records without a sync"),
    pytest.mark.root("mounts file systems on loop devices"),
    pytest.mark.timeout(1800),
]

EACH_ONCE = ",".join(dict.fromkeys(failure.name for failure in FAMILIES["disk"]))
LONG = pytest.mark.long


def test_control_loses_records_when_fsync_is_never(run_campaign):
    assert "lost" in run_campaign(Plan("power-cut", rounds=5, nodes="1", fsync="never")).kinds


def test_control_loses_records_when_the_journal_is_not_replayed(new_campaign):
    def cut_and_remove_keys(scene) -> None:
        disk.cut_all(scene)
        journal.prevent_replay(scene.victim.data)

    campaign = new_campaign(Plan("power-cut", nodes="1"))
    while campaign.can_continue and len(campaign.outcome.rounds) < 5:
        campaign.play(replace(disk.POWER_CUT, inject=cut_and_remove_keys))
    assert "lost" in campaign.outcome.kinds, campaign.outcome.report()


@pytest.mark.parametrize(
    "plan",
    [
        Plan("power-cut,kill-and-cut,restart-and-cut,cut-in-recovery,failed-sync", in_order=True, nodes="1", fs="xfs"),
        Plan("lost-files,failed-sync,power-cut-all", in_order=True),
        pytest.param(Plan("cut-all-in-recovery", fs="xfs", fsync="always"), marks=LONG),
        pytest.param(Plan("disk", seed=2, nodes="1"), marks=LONG),
        pytest.param(Plan(EACH_ONCE, seed=2, fs="xfs"), marks=LONG),
    ],
    ids=lambda plan: f"{plan.nodes}-{plan.fs}-{plan.fsync}",
)
def test_keeps_the_promise_in_a_few_rounds(run_campaign, plan):
    assert run_campaign(plan).figures["power cuts"] >= len(plan.deck) - 1


@pytest.mark.parametrize(
    "plan",
    [
        Plan("cut-in-replay", rounds=3, nodes="1"),
        pytest.param(Plan("cut-all-in-replay,lost-journal", rounds=6, fs="xfs", fsync="always"), marks=LONG),
    ],
    ids=lambda plan: f"{plan.nodes}-{plan.fs}-{plan.fsync}",
)
def test_keeps_the_promise_when_power_fails_during_replays(run_campaign, plan):
    figures = run_campaign(plan).figures
    assert figures["power cuts during a replay"] and figures["journal replays"], figures


@pytest.mark.long
def test_keeps_the_promise_when_topics_are_tiered(run_campaign):
    assert run_campaign(Plan("disk", seed=4, cuts=4, nodes="1", tiered=True)).figures["remote records"]


@pytest.mark.explore
@pytest.mark.parametrize("fs", FILE_SYSTEMS)
@pytest.mark.parametrize(
    "nodes, fsync, cuts", [("1", "alone", 200), ("3", "alone", 60), ("3", "always", 60), ("3", "never", 60)]
)
def test_keeps_the_promise_in_many_rounds(run_campaign, nodes, fsync, cuts, fs):
    run_campaign(Plan("disk", settings.SEED, cuts=cuts, nodes=nodes, fs=fs, fsync=fsync))


@pytest.mark.explore
@pytest.mark.parametrize("nodes, fs", [("1", "ext4"), ("3", "xfs")])
def test_keeps_the_promise_when_disks_hang_and_fill(run_campaign, nodes, fs):
    run_campaign(Plan("hung-disk,full-disk", settings.SEED, rounds=8, nodes=nodes, fs=fs))


@pytest.mark.explore
@pytest.mark.parametrize("nodes, fs, fsync", [("1", "ext4", "alone"), ("1", "xfs", "alone"), ("3", "xfs", "always")])
def test_keeps_the_promise_in_many_tiered_rounds(run_campaign, nodes, fs, fsync):
    plan = Plan("disk", settings.SEED, cuts=20, nodes=nodes, fs=fs, fsync=fsync, tiered=True)
    assert run_campaign(plan).figures["remote records"]
