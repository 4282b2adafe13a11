"""Campaigns of network failures, and controls which show that the runner's checks can fail."""

from dataclasses import replace

import pytest

from harness import settings
from harness.campaign.failures import BY_NAME, FAMILIES
from harness.campaign.failures.bucket import purge_of
from harness.campaign.plan import Plan
from harness.disks.client import TRANSACTION
from harness.waiting import until

pytestmark = [
    pytest.mark.balances,
    pytest.mark.root("each node has its own network namespace"),
    pytest.mark.only("ottla", reason="the campaign needs the balancer, and leaders that resign when unreachable"),
    pytest.mark.timeout(1800),
]

SHAPES = {
    "combined": {},
    "separate-dynamic-ipv6": {"nodes": "3+3", "quorum": "dynamic", "hosts": "ipv6"},
    "combined-dynamic-tls": {"quorum": "dynamic", "hosts": "dual", "tls": True},
    "separate-tls": {"nodes": "3+4", "tls": True},
}


@pytest.mark.long
def test_finds_no_anomaly_in_a_few_rounds(run_campaign):
    run_campaign(Plan("one-way-link,clock-step,slow-dns", in_order=True, seconds=2))


@pytest.mark.long
@pytest.mark.parametrize(
    "shape",
    [pytest.param(it, marks=pytest.mark.explore) if it in ("combined", "separate-tls") else it for it in SHAPES],
)
def test_finds_no_anomaly_in_any_kind_of_failure(run_campaign, shape):
    share = FAMILIES["network"][list(SHAPES).index(shape) :: len(SHAPES)]
    names = ",".join(failure.name for failure in share)
    run_campaign(Plan(names, settings.SEED + 1, seconds=2, overlap=0, **SHAPES[shape]))


@pytest.mark.explore
@pytest.mark.parametrize("shape", SHAPES)
def test_finds_no_anomaly_when_failures_last(run_campaign, shape):
    run_campaign(Plan("network", settings.SEED, **SHAPES[shape]))


@pytest.mark.explore
def test_holds_no_election_when_the_network_is_noisy(run_campaign):
    run_campaign(Plan("noise", settings.SEED, seconds=600))


# ---- controls


@pytest.fixture
def campaign(new_campaign):
    return new_campaign(Plan("isolate-all", seconds=1))


@pytest.mark.long
def test_reports_leaderless_and_stuck_when_a_cut_stays(campaign, monkeypatch):
    monkeypatch.setattr(campaign.site.cluster.network, "heal", lambda: None)
    cut = BY_NAME["isolate-all"]

    def inject_and_hurry(scene) -> None:
        cut.inject(scene)
        campaign.patience = 3

    campaign.play(replace(cut, inject=inject_and_hurry, single=True))
    assert {"leaderless", "stuck"} <= campaign.outcome.kinds


@pytest.mark.long
def test_reports_an_election_when_controllers_restart(campaign):
    assert campaign.play(replace(BY_NAME["kill-all"], may_elect=False)).elections > 0
    assert campaign.outcome.kinds == {"election"}


@pytest.mark.long
def test_reports_the_loss_when_records_are_deleted(campaign):
    cluster, workload = campaign.site.cluster, campaign.site.workload
    partition = workload.consumed
    until("a record", lambda: any(one.partition == partition for one in list(campaign.site.history.acked)))
    cluster.client.insist(partition, *purge_of(*partition, -1))
    # The check of librdkafka's records reads the files.
    for node in cluster.brokers:
        node.segments(*workload.busiest[0])[0].unlink()
    campaign.finish()
    assert {one.partition for one in campaign.outcome.found if one.kind == "lost"} == {partition, workload.busiest[0]}


@pytest.mark.long
def test_reports_a_failure_when_a_producer_is_fenced(campaign):
    name = f"new-transactions-{campaign.site.workload.name}"
    rival = {"TransactionalId": name, "TransactionTimeoutMs": 60_000}
    campaign.site.cluster.client.insist((TRANSACTION, name), "InitProducerId", 1, rival)
    until("the producer's error", lambda: campaign.site.workload.errors)
    campaign.finish()
    assert [one.kind for one in campaign.outcome.found] == ["failed"]
