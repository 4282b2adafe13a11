"""Rounds of `scripts/chaos damage`."""

import pytest

from harness.disks import damage_campaign

pytestmark = [pytest.mark.only("ottla", reason="Kafka does not repair damaged files"), pytest.mark.timeout(1800)]


def test_heals_in_one_round_of_each_kind(tmp_path):
    """Twelve partitions and three files of the node, running and stopped. Then one of RocksDB's files."""
    outcome = damage_campaign.run(tmp_path, damages=31, seed=1, width=12)
    assert not outcome.anomaly, outcome.report()
    assert outcome.figures["rounds"] == 3


@pytest.mark.long
def test_heals_when_a_thousand_files_are_damaged(tmp_path):
    outcome = damage_campaign.run(tmp_path, damages=1000, seed=2)
    assert not outcome.anomaly, outcome.report()
    assert len(outcome.cells) == 90, f"each cell of the matrix has a damage:\n{outcome.report()}"


@pytest.mark.long
def test_heals_when_metadata_snapshots_are_damaged(tmp_path):
    outcome = damage_campaign.run(tmp_path, damages=12, seed=3, width=6, snapshots=True)
    assert not outcome.anomaly, outcome.report()
