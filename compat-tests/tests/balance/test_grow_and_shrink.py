"""A cluster under load grows from three brokers to five, and shrinks to three again."""

from collections import Counter

import pytest

from harness import balancing
from harness.balancing import AGREED, Command
from harness.checks import balance
from harness.checks.history import anomalies
from harness.clients.load import Load, Plan
from harness.nodes import view
from harness.nodes.restarts import start_again
from harness.topics import GROUP, TOPIC, collect, forgive_kafkas_gaps, make_topic, settled
from harness.waiting import until

pytestmark = [
    pytest.mark.balances,
    pytest.mark.only("ottla", reason="`ottla cluster` is Ottla's own"),
    pytest.mark.timeout(1800),
]

#: The load writes few bytes, so a second topic provides partitions of equal size that take time to copy. With these
#: partition counts, each topic can be spread evenly over three brokers and over five.
BALLAST, BALLAST_PARTITIONS, PARTITIONS = "ballast", 10, 5
PROPERTIES = balancing.PROPERTIES | {"offsets.topic.num.partitions": "5", "group.initial.rebalance.delay.ms": "0"}
MIN_IN_SYNC = 2


@pytest.fixture
def loaded(new_cluster, request):
    """Three nodes of the kind in the parameter, and their load."""
    cluster = new_cluster("3", kind=request.param, overrides=PROPERTIES).start()
    make_topic(cluster, TOPIC, PARTITIONS)
    make_topic(cluster, BALLAST, BALLAST_PARTITIONS)
    balancing.fill(cluster, BALLAST)
    load = Load(Plan(cluster.bootstrap, TOPIC, PARTITIONS, str(cluster.directory / "load.log"), 2, group=GROUP))
    try:
        until("the load", load.begun)
        view.until_whole(cluster, "__consumer_offsets", 5)
        yield cluster, load
    finally:
        load.process.kill()
        load.process.wait()


def judge(cluster, watch: balance.Watch, brokers: set[int]) -> None:
    """Checks the result of adding or removing two of five brokers, which must move two fifths of all replicas and
    bytes."""
    sizes = Counter()
    for node in view.askable(cluster):
        for log_dir in balance.log_dirs(node).values():
            sizes |= Counter(balance.sizes(log_dir))
    partitions = balance.layout(cluster)
    assert {broker for partition in partitions.values() for broker in partition.replicas} == brokers
    assert {len(partition.replicas) for partition in partitions.values()} == {3}
    assert len(watch.copies) <= 1.1 * len(partitions) * 3 * 2 / 5
    assert sum(sizes[name] for name, _ in watch.copies) <= 1.1 * sizes.total() * 3 * 2 / 5
    assert watch.fewest_in_sync >= MIN_IN_SYNC
    balance.until_no_throttle(cluster)


def grow(cluster, kill: bool) -> None:
    balancing.join(cluster), balancing.join(cluster)
    with balance.Watch(cluster) as watch, Command(cluster, "balance", *AGREED, "--throttle", "200KB") as command:
        controller = cluster.nodes[until("the active controller", lambda: view.active_controller(cluster))]
        command.until("a running move", lambda: any(topic == BALLAST for topic, _ in balance.moves(cluster)))
        if kill:
            controller.kill()
            until("another controller", lambda: view.active_controller(cluster) not in (None, controller.number))
            command.until_said("Paused")
            start_again(controller)
        assert command.status == 0
        balance.until_even(cluster, {1, 2, 3, 4, 5})
    judge(cluster, watch, {1, 2, 3, 4, 5})


def shrink(cluster) -> None:
    # Without this cordon, the first drain would move replicas to the broker that leaves next.
    balancing.cordon(cluster.nodes[4])
    with balance.Watch(cluster) as watch:
        for number in (5, 4):
            with Command(cluster, "drain", str(number), "--unregister", *AGREED) as command:
                command.until_said(f"Broker {number} has no replicas. It may be stopped now.")
                assert balance.counts(cluster)[0][number] == 0
                cluster.nodes[number].terminate()
                assert command.status == 0
        balance.until_even(cluster, {1, 2, 3})
    judge(cluster, watch, {1, 2, 3})
    until("three registered brokers", lambda: balance.registered(cluster) == {1, 2, 3})


def check_history(cluster, load: Load) -> None:
    """Stops the load, and checks that no send failed and that replicas and readers have each acknowledged record
    once."""
    history = load.finish()
    forgive_kafkas_gaps(cluster, history)
    # The stopped brokers may still have files of replicas that were moved away.
    del cluster.nodes[4], cluster.nodes[5]
    until("equal replicas", lambda: settled(cluster, TOPIC, PARTITIONS))
    history.replicas = collect(cluster, TOPIC, PARTITIONS)
    assert history.acked and history.read and all(len(nodes) == 3 for nodes in history.replicas.values())
    assert [str(anomaly) for anomaly in anomalies(history)] == [], f"{history.gaps}\n{load.words()}"
    balancing.check_records(cluster, BALLAST)


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.parametrize("loaded", ["ottla"], indirect=True)
def test_loses_nothing_when_controller_dies_during_moves(loaded):
    cluster, load = loaded
    grow(cluster, kill=True)
    shrink(cluster)
    assert not [node for node in cluster.nodes.values() if "panicked at" in node.log]
    check_history(cluster, load)


@pytest.mark.explore
@pytest.mark.heavy
@pytest.mark.parametrize("loaded", ["kafka"], indirect=True)
def test_balances_and_drains_when_brokers_are_kafka(loaded):
    cluster, load = loaded
    grow(cluster, kill=False)
    shrink(cluster)
    check_history(cluster, load)
