"""The recipes of docs/recipes.md work as written. The tests also perform the steps that the page describes in words."""

import shutil

import pytest

from harness import balancing
from harness.checks import balance
from harness.checks.history import anomalies
from harness.clients.load import Load, Plan
from harness.nodes import log_dirs, view
from harness.nodes.cluster import BROKER
from harness.recipes import recipe, restart, run, running, shell
from harness.topics import collect, make_topic, settled
from harness.waiting import until

pytestmark = [pytest.mark.balances, pytest.mark.only("ottla", reason="the recipes use Ottla's own commands")]


def start(node, line: str) -> None:
    """Starts a node with a command from the page. The harness does not format its storage."""
    node.format, node.command = (lambda: None), (lambda: shell(node.cluster, f"exec env {line}"))
    node.start()


def drain(cluster, line: str) -> None:
    """Runs a command that drains broker 4, and stops that broker when the command says so."""
    with running(cluster, line) as output:
        until("the permission to stop", lambda: "It may be stopped now" in output())
        cluster.nodes[4].terminate()
    until("the end of the registration", lambda: 4 not in balance.registered(cluster))


@pytest.fixture
def three(new_cluster):
    """Three nodes with evenly distributed replicas."""
    cluster = new_cluster("3", overrides=balancing.PROPERTIES).start()
    return balancing.spread(cluster, cluster.brokers)


@pytest.fixture
def four(new_cluster):
    """Controller 1, and brokers 2, 3 and 4 with evenly distributed replicas. Each has two log dirs."""
    cluster = new_cluster("1+3", overrides=balancing.PROPERTIES)
    log_dirs.start_with_two_dirs(cluster)
    return balancing.spread(cluster, cluster.brokers)


def test_adds_and_removes_a_broker_when_page_is_followed(three):
    begin, spread = recipe("Add a broker")
    start(three.add(4, BROKER, "ottla"), begin)
    run(three, spread)
    balance.until_even(three, {1, 2, 3, 4})
    [remove] = recipe("Remove a broker")
    drain(three, remove)
    balance.until_even(three, {1, 2, 3})
    balancing.check_records(three)


@pytest.mark.long
def test_adds_a_broker_in_one_step_when_setting_is_on(three):
    view.configure(three.nodes[1], view.BROKER_CONFIGS, "", {"ottla.balance.disk.limit.percent": "100"})
    [turn_on] = recipe("Automatic balancing", "balancing.md")
    run(three, turn_on)
    start(three.add(4, BROKER, "ottla"), recipe("Add a broker")[0])
    balance.until_even(three, {1, 2, 3, 4})


@pytest.mark.long
@pytest.mark.parametrize("state", ["running", "dead"])
def test_replaces_a_broker_when_page_is_followed(four, state):
    begin, remove = recipe("Replace a broker")
    if state == "dead":
        four.nodes[4].kill()
    start(four.add(5, BROKER, "ottla"), begin)
    drain(four, remove)
    balance.until_even(four, {2, 3, 5})
    balancing.check_records(four)


@pytest.mark.long
@pytest.mark.parametrize("lost", [["data"], ["second"], ["data", "second"]], ids="+".join)
def test_replaces_a_disk_when_page_is_followed(four, lost):
    may_stop, format_disk, begin, caught_up, spread = recipe("Replace a disk")
    node = four.nodes[4]
    run(four, may_stop)
    node.terminate()
    for name in lost:
        shutil.rmtree(node.directory / name)
        (node.directory / name).mkdir()
    run(four, f"cd {node.directory} && {format_disk}")
    start(node, begin)
    run(four, caught_up)
    copies = [size for log_dir in balance.log_dirs(node).values() for size in balance.sizes(log_dir).values()]
    assert len(copies) == 4 and min(copies) > balancing.BATCHES * balancing.VALUE_BYTES
    run(four, spread)
    balance.until_even(four, {2, 3, 4})
    balancing.check_records(four)


@pytest.mark.long
def test_restarts_and_raises_levels_when_page_is_followed(new_cluster):
    cluster = new_cluster("3", overrides=balancing.PROPERTIES, release="4.3").start()
    make_topic(cluster, "numbers", 3)

    def level() -> int:
        software = {"ClientSoftwareName": "test", "ClientSoftwareVersion": "1"}
        features = balance.ask(cluster.nodes[1], "ApiVersions", 3, software)["FinalizedFeatures"]
        return next(one["MaxVersionLevel"] for one in features if one["Name"] == "metadata.version")

    load, before = Load(Plan(cluster.bootstrap, "numbers", 3, str(cluster.directory / "load.log"), 1)), level()
    try:
        until("the load", load.begun)
        with balance.Watch(cluster) as watch:
            for node in cluster.nodes.values():
                restart(node)
        [raise_levels] = recipe("Upgrade a cluster")
        run(cluster, raise_levels)
        until("a higher metadata version", lambda: level() > before)
        history = load.finish()
    finally:
        load.process.kill()
    assert watch.fewest_in_sync >= 2
    until("equal replicas", lambda: settled(cluster, "numbers", 3))
    history.replicas = collect(cluster, "numbers", 3)
    assert [str(anomaly) for anomaly in anomalies(history)] == [], load.words()
