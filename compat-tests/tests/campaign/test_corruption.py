"""Campaigns that corrupt the files of one node of three."""

import pytest

from harness import settings
from harness.campaign.plan import Plan

pytestmark = [pytest.mark.only("ottla", reason="Kafka does not repair corrupted files"), pytest.mark.timeout(1800)]

SNAPSHOTS = "corrupt-snapshot-running,corrupt-snapshot-stopped"


@pytest.mark.long
def test_heals_in_one_round_of_each_kind(run_campaign):
    """Corrupts twelve partitions and three of the node's own files, while it runs and while it is stopped, and then one
    of RocksDB's files."""
    figures = run_campaign(Plan("corruption", in_order=True, width=12)).figures
    assert figures["corrupted files"] + figures["files that were not there"] == 31


@pytest.mark.long
def test_heals_when_a_hundred_files_are_corrupted(run_campaign):
    assert run_campaign(Plan("corruption", seed=2, rounds=6, width=24)).figures["corrupted files"] >= 100


@pytest.mark.explore
def test_heals_when_a_thousand_files_are_corrupted(run_campaign):
    outcome = run_campaign(Plan("corruption", settings.SEED, rounds=30))
    assert outcome.figures["corrupted files"] >= 1000
    assert outcome.figures["kinds of corruption"] == 90, f"a cell of the matrix is empty:\n{outcome.report()}"


@pytest.mark.parametrize(
    "seed, rounds",
    [pytest.param(3, 4, marks=pytest.mark.long), pytest.param(settings.SEED, 12, marks=pytest.mark.explore)],
    ids=["few", "many"],
)
def test_heals_when_metadata_snapshots_are_corrupted(run_campaign, seed, rounds):
    # The partitions only show that the node works, so a few are enough.
    assert run_campaign(Plan(SNAPSHOTS, seed, rounds, width=6)).figures["corrupted files"]
