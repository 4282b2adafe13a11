"""A plan that spreads a partition over fewer racks needs separate confirmation.
Changes of the replication factor are rack-aware."""

import signal

import pytest

from harness import balancing
from harness.balancing import AGREED, CRAWL, TOPIC, Command, configure, run
from harness.checks import balance
from harness.nodes.placement import make_topic_at
from harness.waiting import until

pytestmark = [pytest.mark.balances, pytest.mark.only("ottla", reason="`ottla cluster` is Ottla's own")]

SET = "set-replication-factor"


@pytest.fixture
def cluster(new_cluster):
    """The brokers 2 and 3 are in one rack. Broker 4 is alone in the other, and has all partitions."""
    made = balancing.in_racks(new_cluster("1+3", overrides=balancing.PROPERTIES), "aab").start()
    make_topic_at(made, TOPIC, {0: [2, 4], 1: [4, 3]}, min_insync_replicas="1")
    balancing.fill(made, TOPIC)
    return made


def places(cluster) -> list[set[int]]:
    return [brokers for _, brokers in sorted(balance.places(cluster).items())]


def test_drain_gives_up_a_rack_only_when_it_is_allowed(cluster):
    refused = run(cluster, "drain", "4", *AGREED)
    assert refused.status == 1 and "2 would not survive the loss of that rack" in refused.text
    assert places(cluster) == [{2, 4}, {3, 4}] and not balancing.is_cordoned(cluster.nodes[4])
    done = run(cluster, "drain", "4", "--json", "--allow-fewer-racks", *AGREED)
    counts = {"partition_count": 2, "offline_count": 2, "below_minimum_count": 0}
    assert done.status == 0 and done.json["plan"]["fewer_racks"] == counts
    assert places(cluster) == [{2, 3}] * 2


@pytest.mark.long
def test_setting_gives_up_a_rack_only_when_it_is_allowed(cluster):
    balancing.cordon(cluster.nodes[4])
    refused = run(cluster, "balance", *AGREED)
    assert refused.status == 1 and "--allow-fewer-racks" in refused.text
    configure(cluster, enable="true", interval_ms="200", disk_limit_percent="100")
    until("the warning", lambda: "ottla.balance.allow.fewer.racks=true" in cluster.nodes[2].log)
    balance.stays_still(cluster)
    assert places(cluster) == [{2, 4}, {3, 4}]
    configure(cluster, allow_fewer_racks="true")
    balance.until_even(cluster, {2, 3})
    assert "The balancer reduces rack diversity" in cluster.nodes[2].log


def test_keeps_both_racks_when_factor_goes_up_and_down(cluster):
    with balance.Watch(cluster) as watch:
        assert run(cluster, SET, TOPIC, "3", *AGREED).status == 0
        assert [p.isr for p in balance.layout(cluster).values()] == [(2, 3, 4)] * 2
        assert run(cluster, SET, TOPIC, "2", *AGREED).status == 0
    assert places(cluster) == [{2, 4}, {3, 4}] and watch.fewest_in_sync == 2
    balance.until_no_throttle(cluster)
    balancing.check_records(cluster)


@pytest.mark.long
@pytest.mark.parametrize("end", [signal.SIGINT, signal.SIGKILL], ids=lambda it: it.name)
def test_raises_the_factor_when_run_again_after_a_signal(cluster, end):
    with Command(cluster, SET, TOPIC, "3", *AGREED, *CRAWL) as command:
        command.until("throttled moves", lambda: len(balance.moves(cluster)) == 2 and balance.throttles(cluster))
        balance.stays_still(cluster)
        command.process.send_signal(end)
        assert command.status == (130 if end == signal.SIGINT else -end)
    if end == signal.SIGINT:
        until("the old replicas", lambda: places(cluster) == [{2, 4}, {3, 4}])
        balance.until_no_throttle(cluster)
    else:
        assert len(balance.moves(cluster)) == 2
    assert run(cluster, SET, TOPIC, "3", *AGREED).status == 0
    assert [p.isr for p in balance.layout(cluster).values()] == [(2, 3, 4)] * 2
    balance.until_no_throttle(cluster)


@pytest.mark.long
def test_lower_factor_keeps_in_sync_when_a_broker_is_dead(cluster):
    assert run(cluster, SET, TOPIC, "3", *AGREED).status == 0
    cluster.nodes[4].kill()
    advice = run(cluster, "drain", "4", *AGREED)
    assert advice.status == 1 and SET in advice.text
    assert run(cluster, SET, TOPIC, "3", *AGREED).status == 0
    refused = run(cluster, SET, TOPIC, "2", *AGREED)
    assert refused.status == 1 and "--allow-fewer-racks" in refused.text
    done = run(cluster, SET, TOPIC, "2", "--allow-fewer-racks", *AGREED)
    assert done.status == 0 and "Paused" not in done.text
    assert places(cluster) == [{2, 3}] * 2
    assert run(cluster, "drain", "4", "--unregister", *AGREED).status == 0
    balancing.check_records(cluster)


@pytest.mark.long
def test_lowers_the_factor_when_a_new_replica_has_died(cluster):
    for topic in ("small", "other"):
        make_topic_at(cluster, topic, {0: [2, 4]}, min_insync_replicas="1")
    balancing.fill(cluster, "small")
    with Command(cluster, SET, "small", "3", *AGREED, *CRAWL) as command:
        command.until("a throttled move", lambda: balance.moves(cluster) and balance.throttles(cluster))
        command.process.kill()
    cluster.nodes[3].kill()
    # The blocked move must not keep commands for other topics from finishing.
    throttles = balance.throttles(cluster)
    assert run(cluster, SET, TOPIC, "2", *AGREED).status == 0 and balance.throttles(cluster) == throttles
    assert run(cluster, SET, "other", "1", "--allow-fewer-racks", *AGREED).status == 0 and balance.moves(cluster)
    done = run(cluster, SET, "small", "2", "--json", *AGREED)
    assert done.status == 0 and [move["to"] for move in done.json["plan"]["moves"]] == [[2, 4]]
    assert not balance.moves(cluster)
