"""The balancer replaces lost replicas while other failures persist."""

import json
import time

import pytest

from harness import balancing
from harness.balancing import AGREED, TOPIC, Command, configure, run
from harness.checks import balance
from harness.nodes import log_dirs, own_state, view
from harness.nodes.placement import make_topic_at, until_led
from harness.nodes.restarts import start_again
from harness.waiting import until
from harness.wire import requests
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.balances, pytest.mark.only("ottla", reason="Kafka has no balancer")]

PROPERTIES = balancing.PROPERTIES | {"ottla.balance.interval.ms": "200", "ottla.balance.disk.limit.percent": "100"}
OUTAGES = "ottla.state.local.balancer.outages"


def partitions(cluster) -> list[view.Partition]:
    return [partition for (topic, _), partition in balance.layout(cluster).items() if topic == TOPIC]


def until_whole(cluster, factor: int) -> None:
    is_whole = lambda p: len(p.replicas) == len(p.isr) == factor
    until("all copies", lambda: all(map(is_whole, partitions(cluster))))
    balancing.check_records(cluster)


def kill(cluster, number: int) -> None:
    cluster.nodes[number].kill()
    until("smaller ISRs", lambda: all(number not in p.isr for p in partitions(cluster)))


@pytest.fixture
def degraded(new_cluster):
    """Five brokers. A failed log dir of broker 3 held two replicas of TOPIC, and the only replica of another topic."""
    cluster = new_cluster("1+5", overrides=PROPERTIES)
    log_dirs.start_with_two_dirs(cluster)
    make_topic_at(cluster, TOPIC, {0: [2, 3, 6], 1: [3, 4, 5], 2: [6, 4, 5], 3: [5, 3, 6]}, min_insync_replicas="1")
    make_topic_at(cluster, "scratch", {0: [3]})
    balancing.fill(cluster, TOPIC)
    victim = cluster.nodes[3]
    log_dirs.move(victim, TOPIC, [3], victim.data)
    log_dirs.move(victim, TOPIC, [0, 1], log_dirs.second_dir(victim))
    log_dirs.move(victim, "scratch", [0], log_dirs.second_dir(victim))
    log_dirs.take_away(log_dirs.second_dir(victim))
    balance.ask(victim, *requests.produce(8, "scratch", build_batch([b"x"])))
    until_led(cluster, "scratch", 0, -1)
    return cluster


def test_setting_heals_when_a_dir_and_a_broker_have_failed(degraded):
    kill(degraded, 6)
    configure(degraded, enable="true", broker_timeout_ms="1000")
    until("no failed replica", lambda: all(3 not in p.replicas for p in partitions(degraded) if p.index < 2))
    until_whole(degraded, 3)
    assert "A log directory of broker 3 has been offline" in degraded.nodes[2].log


@pytest.mark.long
def test_balance_heals_when_a_dir_has_failed(degraded):
    done = run(degraded, "balance", "--json", *AGREED)
    assert done.status == 0 and "scratch" in done.json["plan"]["problems"][0]
    lost = {(move["topic"], move["partition"]) for move in done.json["plan"]["moves"] if move["reason"] == "lost"}
    assert lost == {(TOPIC, 0), (TOPIC, 1)}
    until_whole(degraded, 3)
    drained = run(degraded, "drain", "3", *AGREED)
    assert drained.status == 1 and "It still has scratch-0." in drained.text


@pytest.mark.long
def test_rebuilds_on_the_same_broker_when_the_failed_dir_is_removed(degraded):
    victim = degraded.nodes[3]
    victim.terminate()
    victim.overrides["log.dirs"] = str(victim.data)
    victim.configure()
    start_again(victim)
    until_whole(degraded, 3)
    assert [3 in p.isr for p in partitions(degraded)].count(True) == 3


@pytest.mark.long
def test_drain_moves_the_rest_when_one_partition_is_lost(new_cluster):
    cluster = new_cluster("1+4", overrides=PROPERTIES).start()
    balancing.spread(cluster, cluster.brokers)
    make_topic_at(cluster, "scratch", {0: [5]})
    kill(cluster, 5)
    done = run(cluster, "drain", "5", "--unregister", *AGREED)
    assert done.status == 1 and "It still has scratch-0." in done.text and 5 in balance.registered(cluster)
    until_whole(cluster, 2)
    balance.until_no_throttle(cluster)
    # The lost partition does not block later jobs either.
    assert run(cluster, "drain", "4", *AGREED).status == 0


@pytest.mark.long
def test_drain_removes_empty_broker_when_another_is_down(new_cluster):
    cluster = new_cluster("1+3", overrides=PROPERTIES).start()
    make_topic_at(cluster, TOPIC, {0: [2, 3]})
    kill(cluster, 3)
    assert run(cluster, "drain", "4", *AGREED).status == 0
    kill(cluster, 4)
    assert run(cluster, "drain", "4", "--unregister", *AGREED).status == 0
    until("the registrations", lambda: balance.registered(cluster) == {2, 3})


@pytest.mark.long
def test_drain_makes_copies_when_another_broker_is_down(new_cluster):
    cluster = new_cluster("1+5", overrides=PROPERTIES).start()
    make_topic_at(cluster, TOPIC, {0: [2, 3, 6], 1: [2, 5, 6], 2: [2, 5, 6]}, min_insync_replicas="1")
    balancing.fill(cluster, TOPIC)
    kill(cluster, 5)
    kill(cluster, 6)
    copies = lambda: {p.index: len(p.isr) for p in partitions(cluster)}
    with Command(cluster, "drain", "6", "--moves-per-broker", "1", *AGREED) as first:
        first.until("one more copy of each partition", lambda: copies() == {0: 3, 1: 2, 2: 2})
        assert first.text.index(f"{TOPIC}-2") < first.text.index(f"{TOPIC}-0")
        first.until_said(f"ottla cluster --bootstrap-server {cluster.bootstrap} drain 5")
        assert run(cluster, "drain", "5", *AGREED).status == 0
        assert first.status == 0
    until_whole(cluster, 3)


@pytest.mark.long
def test_timeout_goes_on_when_balancers_broker_restarts(new_cluster):
    cluster = new_cluster("1+3", overrides=PROPERTIES).start()
    balancing.spread(cluster, cluster.brokers)
    witness = cluster.nodes[3]

    def stored() -> dict[str, int]:
        return json.loads(own_state.stored(witness).get(OUTAGES, "1:{}").removeprefix("1:")).get("broker", {})

    kill(cluster, 4)
    configure(cluster, enable="true", broker_timeout_ms="36000000")
    until("the stored outage", lambda: stored().keys() == {"4"})
    assert view.config_by(witness, view.BROKER_CONFIGS, "", OUTAGES) is None
    # No balancer in this test runs for an hour, so the timeout can expire only if it uses the stored start time of the
    # outage.
    old = {"4": int(time.time() - 7200) * 1000}
    cluster.nodes[2].terminate()
    until("both outages", lambda: "2" in stored())
    own_state.write(witness, OUTAGES, {"broker": stored() | old})
    start_again(cluster.nodes[2])
    until("the end of the short outage", lambda: stored() == old)
    assert balance.counts(cluster)[0][4] == 4
    configure(cluster, broker_timeout_ms="3600000")
    until_whole(cluster, 2)
    until("no stored outage", lambda: not stored())


@pytest.mark.long
def test_drain_makes_one_copy_when_two_are_lost(new_cluster):
    cluster = new_cluster("1+4", overrides=PROPERTIES).start()
    for topic, brokers in {TOPIC: [2, 4, 5], "other": [2, 3]}.items():
        make_topic_at(cluster, topic, {0: brokers}, min_insync_replicas="1")
    balancing.fill(cluster, TOPIC)
    kill(cluster, 4)
    kill(cluster, 5)
    done = run(cluster, "drain", "4", "5", *AGREED)
    assert done.status == 1 and "only 2 of the brokers can take replicas" in done.text
    assert [p.isr for p in partitions(cluster)] == [(2, 3)]
    # The move that cannot complete keeps neither the continuous balancer nor commands from their work.
    make_topic_at(cluster, "uneven", {index: [2] for index in range(6)})
    configure(cluster, enable="true", broker_timeout_ms="1000")
    uneven = lambda: [p for (topic, _), p in balance.layout(cluster).items() if topic == "uneven"]
    until("a replica on the other broker", lambda: any(p.replicas == (3,) for p in uneven()))
    assert f"The move of {TOPIC}-0 has made all possible copies" in cluster.nodes[2].log
    configure(cluster, enable="false")
    balance.until_no_throttle(cluster)
    done = run(cluster, "set-replication-factor", "other", "1", *AGREED)
    assert done.status == 0 and "Paused" not in done.text
    assert run(cluster, "set-replication-factor", TOPIC, "2", *AGREED).status == 0
    until_whole(cluster, 2)
