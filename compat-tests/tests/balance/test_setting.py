"""With `ottla.balance.enable`, a cluster balances itself."""

import shutil
import subprocess

import pytest

from harness import balancing
from harness.balancing import TOPIC, configure
from harness.checks import balance, metrics
from harness.nodes.placement import make_topic_at
from harness.nodes.restarts import start_again
from harness.ports import free_port
from harness.waiting import until

pytestmark = [pytest.mark.balances, pytest.mark.only("ottla", reason="Kafka has no balancer")]

#: The balancer checks the cluster often. It ignores disk usage, because all nodes share the disk with other programs.
PROPERTIES = balancing.PROPERTIES | {"ottla.balance.interval.ms": "200", "ottla.balance.disk.limit.percent": "100"}
#: With this throttle in bytes per second, a move takes minutes.
CRAWL = "2000"


@pytest.fixture
def cluster(new_cluster):
    """Controller 1, and brokers 2, 3 and 4 with metrics. `ottla.balance.enable` has its default value."""
    made = new_cluster("1+3", overrides=PROPERTIES)
    for node in made.brokers:
        node.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
        node.configure()
    return made.start()


def metric(node, name: str) -> float | None:
    return metrics.of(node).get(metrics.sample(f"ottla_balancer_{name}"))


def until_settled(cluster, brokers: set[int]) -> None:
    """Waits until the replicas are evenly distributed over these brokers, and checks that nothing moves afterwards."""
    balance.until_even(cluster, brokers)
    balance.until_no_throttle(cluster)
    balance.stays_still(cluster)
    balancing.check_records(cluster)


def start_crawling(cluster) -> None:
    balancing.lopsided(cluster)
    configure(cluster, enable="true", throttle_bytes_per_second=CRAWL)
    until("a throttled move", lambda: balance.moves(cluster) and balance.throttles(cluster))


def test_balances_only_when_setting_is_on(cluster):
    balancing.lopsided(cluster)
    balance.stays_still(cluster)
    assert balance.counts(cluster)[0][4] == 0 and metric(cluster.nodes[2], "active") is None
    with balance.Watch(cluster) as watch:
        configure(cluster, enable="true")
        until_settled(cluster, {2, 3, 4})
    assert len(watch.copies) == 4 and watch.fewest_in_sync == 2
    assert [metric(node, "active") for node in cluster.brokers] == [1, 0, 0]
    figures = lambda: [metric(cluster.nodes[2], name) for name in ("moves_left", "bytes_left", "stuck")]
    until("metrics without work", lambda: figures() == [0, 0, 0])
    assert metric(cluster.nodes[2], "moves_total") >= 4


@pytest.mark.long
def test_gives_a_share_when_broker_joins(cluster):
    balancing.spread(cluster, cluster.brokers)
    configure(cluster, enable="true")
    with balance.Watch(cluster) as watch:
        balancing.join(cluster)
        until_settled(cluster, {2, 3, 4, 5})
    assert [broker for _, broker in watch.copies] == [5, 5, 5]


@pytest.mark.long
def test_empties_a_broker_when_it_is_cordoned(cluster):
    balancing.spread(cluster, cluster.brokers)
    configure(cluster, enable="true")
    with balance.Watch(cluster) as watch:
        balancing.cordon(cluster.nodes[2])
        until_settled(cluster, {3, 4})
    assert len(watch.copies) == 4 and watch.fewest_in_sync == 2


@pytest.mark.long
def test_makes_replicas_again_when_broker_stays_dead(cluster):
    balancing.spread(cluster, cluster.brokers)
    configure(cluster, enable="true")
    before = balance.places(cluster)
    cluster.nodes[4].kill()
    until("smaller ISRs", lambda: all(4 not in p.isr for p in balance.layout(cluster).values()))
    balance.stays_still(cluster)
    assert balance.places(cluster) == before, "the default timeout has not passed"
    configure(cluster, broker_timeout_ms="2000")
    until_settled(cluster, {2, 3})
    start_again(cluster.nodes[4])
    until_settled(cluster, {2, 3, 4})


@pytest.mark.long
def test_goes_on_when_balancers_broker_is_killed(cluster):
    start_crawling(cluster)
    with balance.Watch(cluster) as watch:
        cluster.nodes[2].kill()
        until("the next broker to take over", lambda: metric(cluster.nodes[3], "active") == 1)
        until("a paused balancer", lambda: metric(cluster.nodes[3], "stuck") == 1)
        start_again(cluster.nodes[2])
        until("one balancer", lambda: [metric(node, "active") for node in cluster.brokers] == [1, 0, 0])
        configure(cluster, throttle_bytes_per_second="-1")
        until_settled(cluster, {2, 3, 4})
    assert all(broker == 4 for _, broker in watch.copies)


@pytest.mark.long
def test_removes_throttle_when_setting_is_turned_off(cluster):
    start_crawling(cluster)
    configure(cluster, enable="false")
    balance.until_no_throttle(cluster)
    until("the end of the running moves", lambda: not balance.moves(cluster))
    until("no metrics of the balancer", lambda: metric(cluster.nodes[2], "active") is None)
    before = balance.places(cluster)
    balancing.join(cluster)
    balance.stays_still(cluster)
    assert balance.places(cluster) == before and not balance.throttles(cluster)
    balancing.check_records(cluster)


@pytest.mark.long
def test_cancels_moves_when_host_dies_as_setting_ends(cluster):
    start_crawling(cluster)
    host = cluster.nodes[2]
    host.pause()
    request = {"Name": "ottla.balance.enable", "ConfigOperation": 0, "Value": "false"}
    resource = {"ResourceType": 4, "ResourceName": "", "Configs": [request]}
    balance.ask(cluster.nodes[3], "IncrementalAlterConfigs", 1, {"Resources": [resource]})
    host.kill()
    until("the end of the running moves", lambda: not balance.moves(cluster))
    until("the end of the topic's throttle", lambda: all(owner != TOPIC for owner, _ in balance.throttles(cluster)))


@pytest.mark.long
def test_drain_takes_over_when_setting_fills_the_broker(cluster):
    start_crawling(cluster)
    assert balancing.run(cluster, "drain", "4", *balancing.AGREED).status == 0
    # A cancelled move can leave its replicas in another order, which the balancer then corrects.
    until("preferred leaders", lambda: all(p.leader == p.replicas[0] for p in balance.layout(cluster).values()))
    until_settled(cluster, {2, 3})


@pytest.fixture
def small_disks(new_cluster):
    """Broker 2 has an in-memory file system of 64 MB, and broker 3 has one of 512 MB. The long delay before files are
    deleted does not apply to moved replicas."""
    made = new_cluster("1+2", overrides=PROPERTIES | {"log.segment.delete.delay.ms": "3600000"})
    for node, size in zip(made.brokers, ("64m", "512m")):
        node.data.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", node.data], check=True)
    try:
        yield made.start()
    finally:
        made.close()
        subprocess.run(["umount", *(node.data for node in made.brokers)], check=True)


@pytest.mark.long
@pytest.mark.root("it mounts small file systems")
def test_relieves_a_disk_when_it_is_above_the_limit(small_disks):
    cluster, small, batches = small_disks, small_disks.nodes[2], 250
    make_topic_at(cluster, TOPIC, {index: [2 + index % 2] for index in range(8)})
    balancing.fill(cluster, TOPIC, batches)
    configure(cluster, enable="true", disk_limit_percent="60")
    balance.stays_still(cluster)
    assert balance.counts(cluster)[0] == {2: 4, 3: 4}

    # Each partition takes 6% of the disk, so two of them must move.
    disk = shutil.disk_usage(small.data)
    (small.data / "other").write_bytes(bytes(disk.total * 69 // 100 - disk.used))
    until("a disk below its limit", lambda: shutil.disk_usage(small.data).used <= disk.total * 0.6)
    until("two replicas on the small disk", lambda: balance.counts(cluster)[0] == {2: 2, 3: 6})
    balance.until_no_throttle(cluster)
    balance.stays_still(cluster)
    balancing.check_records(cluster, batches=batches)
