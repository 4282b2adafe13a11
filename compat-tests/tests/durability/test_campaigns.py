"""Rounds of `scripts/chaos disks`."""

import pytest

from harness.disks.campaign import DECKS, Plan
from harness.disks.disk import FILE_SYSTEMS

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka acknowledges records without a sync"),
    pytest.mark.root("mounts file systems on loop devices"),
    pytest.mark.timeout(1800),
]


def test_control_loses_records_when_fsync_is_never(run_campaign):
    outcome = run_campaign(Plan(1, "ext4", cuts=5, seed=1, fsync="never", faults=("cut",)))
    assert "lost" in {anomaly.kind for anomaly in outcome.found}, outcome.report()


@pytest.mark.parametrize(
    "plan",
    [
        Plan(1, "xfs", cuts=6, seed=1, faults=tuple(DECKS[1])),
        Plan(3, "ext4", cuts=3, seed=1, faults=("lost files", "failed sync", "cut all")),
        Plan(3, "xfs", cuts=2, seed=1, fsync="always", faults=("cut all in recovery",)),
    ],
    ids=lambda plan: f"{plan.nodes}-{plan.file_system}-{plan.fsync}",
)
def test_keeps_the_promise_in_a_few_rounds(run_campaign, plan):
    outcome = run_campaign(plan)
    assert not outcome.found, outcome.report()


@pytest.mark.long
@pytest.mark.parametrize("file_system", FILE_SYSTEMS)
@pytest.mark.parametrize(
    "nodes, fsync, cuts", [(1, "alone", 40), (3, "alone", 20), (3, "always", 20), (3, "never", 20)]
)
def test_keeps_the_promise_in_a_mix_of_all_faults(run_campaign, nodes, fsync, cuts, file_system):
    outcome = run_campaign(Plan(nodes, file_system, cuts, seed=2, fsync=fsync))
    assert not outcome.found, outcome.report()


@pytest.mark.long
@pytest.mark.parametrize("nodes, file_system", [(1, "ext4"), (3, "xfs")])
def test_keeps_the_promise_when_disks_hang_and_fill(run_campaign, nodes, file_system):
    outcome = run_campaign(Plan(nodes, file_system, cuts=8, seed=3, faults=("hung disk", "full disk")))
    assert not outcome.found, outcome.report()


@pytest.mark.long
@pytest.mark.parametrize("nodes, file_system, fsync", [(1, "ext4", "alone"), (1, "xfs", "alone"), (3, "xfs", "always")])
def test_keeps_the_promise_when_topics_are_tiered(run_campaign, nodes, file_system, fsync):
    outcome = run_campaign(Plan(nodes, file_system, cuts=20, seed=4, fsync=fsync, tiered=True))
    assert not outcome.found and outcome.figures["remote records"], outcome.report()
