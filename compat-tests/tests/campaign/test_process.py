"""Kills, pauses and restarts never lose, duplicate, move or reorder an acknowledged record, on Ottla or on Kafka."""

import pytest

from harness import settings
from harness.campaign.plan import Plan

pytestmark = pytest.mark.timeout(1800)

KILLS = "kill-leader,kill-coordinator,kill-controller,kill-and-start"
CUTS = pytest.mark.root("network namespaces cut the connections")
LONG = pytest.mark.long


@pytest.mark.parametrize(
    "plan",
    [
        pytest.param(Plan("kill-and-start", seconds=0.1), id="kill"),
        pytest.param(Plan("kill-coordinator,kill-and-start", seconds=0.1), id="kills", marks=LONG),
        pytest.param(
            Plan("kill-leader,kill-controller", seed=2, seconds=0.1, nodes="3+2"), id="separate_controllers", marks=LONG
        ),
        pytest.param(Plan("pause-leader,isolate", seconds=3, overlap=0), id="pause_and_cut", marks=[CUTS, LONG]),
        pytest.param(Plan("kill-leader,kill-controller", seed=2, tls=True), id="tls_and_sasl", marks=LONG),
        pytest.param(Plan("restart,restart,restart,pause-leader", seconds=10), id="restarts", marks=LONG),
        pytest.param(
            Plan("remove-controller,remove-voter,lose-metadata,lose-metadata,kill-controller", quorum="dynamic"),
            id="voters",
            marks=LONG,
        ),
        pytest.param(
            Plan("isolate,cut-link,silence", seconds=10, victim="controller", default_clients=True),
            id="cuts",
            marks=[CUTS, LONG],
        ),
    ],
)
def test_finds_no_anomaly_when_processes_fail(run_campaign, plan):
    outcome = run_campaign(plan)
    assert len(outcome.rounds) == len(plan.deck)
    assert all(outcome.figures[name] for name in ("records", "records of librdkafka", "share confirmations"))


@pytest.mark.explore
@pytest.mark.parametrize(
    "failures, rounds, quorum", [(KILLS, 100, "static"), ("process", 30, "static"), ("process", 30, "dynamic")]
)
def test_finds_no_anomaly_in_many_rounds(run_campaign, failures, rounds, quorum):
    run_campaign(Plan(failures, settings.SEED, rounds, quorum=quorum))


@CUTS
@pytest.mark.explore
@pytest.mark.parametrize("victim", ["leader", "controller"])
def test_finds_no_anomaly_when_default_clients_meet_cuts(run_campaign, victim):
    plan = Plan("isolate,unplug,cut-link,deafen,silence", settings.SEED, victim=victim, default_clients=True)
    assert run_campaign(plan).figures["records of librdkafka"] > 1000
