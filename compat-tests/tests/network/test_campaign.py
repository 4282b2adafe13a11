"""A few rounds of `scripts/chaos network`, and controls which show that its checks can fail."""

import pytest

from harness.checks.chaos import TOPIC
from harness.disks.client import TRANSACTION
from harness.network_campaign.faults import FAULTS, Fault, Scene
from harness.network_campaign.shapes import SHAPES, USUAL
from harness.network_campaign.site import Site
from harness.network_campaign.work import JOBS
from harness.waiting import until

pytestmark = [
    pytest.mark.root("each node has its own network namespace"),
    pytest.mark.only("ottla", reason="the campaign needs the balancer, and leaders that hand over"),
    pytest.mark.timeout(1800),
]


@pytest.fixture
def site(tmp_path):
    with Site(SHAPES["combined"], tmp_path, seed=1) as made:
        yield made


def assert_survives(site: Site, faults: list[str]) -> None:
    for name in faults:
        if site.is_sound:
            print(name, site.play(FAULTS[name], 2, outlast=FAULTS[name].single))
    found = site.finish()
    assert not found, "\n".join(map(str, found))


def test_finds_no_anomaly_in_a_few_rounds(site):
    assert_survives(site, ["one-way-link", "clock-step", "slow-dns"])


@pytest.mark.long
@pytest.mark.parametrize("shape", USUAL)
def test_finds_no_anomaly_in_any_kind_of_fault(tmp_path, shape):
    with Site(SHAPES[shape], tmp_path, seed=2) as site:
        assert_survives(site, list(FAULTS)[list(USUAL).index(shape) :: len(USUAL)])


# ---- controls


@pytest.mark.long
def test_reports_leaderless_and_stuck_when_a_cut_stays(site, monkeypatch):
    monkeypatch.setattr(site.cluster.network, "heal", lambda: None)
    site.patience = 3
    site.play(FAULTS["isolate-all"], 1, outlast=True)
    assert {"leaderless", "stuck"} <= {one.kind for one in site.finish()}


@pytest.mark.long
def test_counts_elections_when_controllers_restart(site):
    def kill_all(scene: Scene) -> None:
        for node in scene.cluster.controllers:
            node.kill()

    assert site.play(Fault(kill_all), 0, outlast=False).elections > 0


@pytest.mark.long
def test_reports_the_loss_when_records_are_deleted(site):
    everything = {"Name": JOBS, "Partitions": [{"PartitionIndex": 0, "Offset": -1}]}
    until("a job", lambda: site.client.list_offset((JOBS, 0), -1) > 0)
    site.client.insist((JOBS, 0), "DeleteRecords", 1, {"Topics": [everything], "TimeoutMs": 30_000})
    # The check of librdkafka's records reads the files.
    for node in site.cluster.brokers:
        node.segments(TOPIC)[0].unlink()
    site.patience = 3
    lost = [one.detail for one in site.finish() if one.kind == "lost"]
    assert any(JOBS in detail for detail in lost)
    assert any("of producer 0" in detail for detail in lost)


@pytest.mark.long
def test_reports_a_failure_when_a_producer_is_fenced(site):
    rival = {"TransactionalId": "payer-new", "TransactionTimeoutMs": 60_000}
    site.client.insist((TRANSACTION, "payer-new"), "InitProducerId", 1, rival)
    until("the producer's error", lambda: not site.is_sound)
    assert [one.kind for one in site.finish()] == ["failed"]
