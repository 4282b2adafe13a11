"""Clusters that start while their object store is down."""

import shutil
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import tiering
from harness.checks.diagnosis import until_findings
from harness.clients import browser
from harness.disks import bit_rot
from harness.nodes import view
from harness.nodes.mixed import rearrange
from harness.restores import BACKUPS
from harness.stores import s3
from harness.tiering import LATEST
from harness.waiting import until

pytestmark = pytest.mark.only("ottla", reason="Kafka has neither backups nor a diagnosis")

TOPICS = {"plain": {}, "compacted": {"cleanup.policy": "compact"}, "tiered": tiering.TIERED, "empty": tiering.TIERED}


def leader(cluster, topic: str):
    """Returns the broker that serves partition 0."""
    serving = lambda: [one for one in cluster.brokers if tiering.offset(one, topic, LATEST) is not None]
    return until(f"a leader of {topic}", serving)[0]


@pytest.mark.parametrize(
    ("nodes", "stop"),
    [
        ("1", "kill"),
        *(
            pytest.param(*one, marks=pytest.mark.long)
            for one in [("1", "terminate"), ("3", "kill"), ("3", "terminate")]
        ),
    ],
)
def test_serves_local_records_and_names_the_store_after_a_restart(new_cluster, store, nodes, stop):
    cluster = browser.with_consoles(new_cluster(nodes, overrides=tiering.properties(store, int(nodes)) | BACKUPS))
    first = cluster.start().brokers[0]
    ends = {topic: 0 if topic == "empty" else 35 for topic in TOPICS}
    for topic, config in TOPICS.items():
        assert tiering.try_create(first, topic, config, [[one.number for one in cluster.brokers]])["ErrorCode"] == 0
        tiering.fill(first, topic, ends[topic], key=None if "remote.storage.enable" in config else b"key")
    tiering.until_remote(first, "tiered", 30)
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda node: getattr(node, stop)(), cluster.brokers))
    with tiering.outage(store):
        cluster.start()
        for topic, end in ends.items():
            view.until_whole(cluster, topic, 1)
            key = None if "remote.storage.enable" in TOPICS[topic] else b"key"
            assert tiering.fill(leader(cluster, topic), topic, 5, key=key) == end + 5
            start = 30 if topic == "tiered" else 0
            assert tiering.fetch_batches(leader(cluster, topic), topic, start, end + 5)[0].base_offset == start
        status = until_findings(first, ("warning", "object store", f"file://{store}"))
        assert "pending leader" not in {finding["kind"] for finding in status["findings"]}
    tiering.fill(leader(cluster, "tiered"), "tiered", 5)
    tiering.until_remote(leader(cluster, "tiered"), "tiered", 40)
    tiering.check(first, "tiered", 0, 45)


@pytest.mark.long
def test_leads_and_names_the_store_when_it_hangs(new_broker):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        properties = s3.properties(f"http://127.0.0.1:{silent.getsockname()[1]}", "cluster") | browser.address()
        node = new_broker(tiering.QUICK | properties | {"ottla.remote.request.timeout.ms": "3600000"}).start()
        tiering.fill(node, tiering.create(node, "orders"), 15)
        node.kill()
        assert tiering.fill(node.start(), "orders", 5) == 20
        until_findings(node, ("warning", "object store", "s3://"))


@pytest.mark.long
def test_waits_when_the_catalog_shows_that_the_log_is_behind(new_cluster, store):
    """The elected replica has lost nothing, but was out of sync while its leader uploaded."""
    overrides = tiering.properties(store, 3) | {"min.insync.replicas": "1"}
    cluster = browser.with_consoles(new_cluster("1+3", overrides=overrides)).start()
    first, second, _ = cluster.brokers
    unclean = {"unclean.leader.election.enable": "true"}
    tiering.offloaded(first, "orders", unclean, replicas=[[first.number, second.number]])
    second.terminate()
    tiering.fill(first, "orders", 30)
    tiering.until_remote(first, "orders", 60)
    first.terminate()
    with tiering.outage(store):
        second.start()
        reason = ("orders-0 serves no clients", f"file://{store}")
        until("the wait", lambda: bit_rot.lines(second, "WARN", *reason))
        until_findings(second, ("critical", "pending leader", "the log lacks uploaded records"), paths=())
        assert tiering.offset(second, "orders", LATEST) is None
    assert tiering.fill(second, "orders", 5) == 65
    tiering.check(second, "orders", 0, 65)


@pytest.mark.long
def test_waits_after_an_unclean_election_when_the_catalog_has_no_leader(new_cluster, store):
    """The elected replica has read the catalog, but cannot know what was uploaded since."""
    catalog = {"rlmm.config.remote.log.metadata.topic.replication.factor": "1", "min.insync.replicas": "1"}
    cluster = browser.with_consoles(new_cluster("1+2", overrides=tiering.properties(store, 2) | catalog)).start()
    first, second = cluster.brokers
    unclean = {"unclean.leader.election.enable": "true"}
    tiering.offloaded(first, "orders", unclean, replicas=[[first.number, second.number]])
    rearrange(cluster, tiering.METADATA_TOPIC, {index: [first.number] for index in range(3)})
    second.pause()
    until("a smaller ISR", lambda: len(view.partitions_by(first, "orders")[0].isr) == 1)
    first.kill()
    with tiering.outage(store):
        second.resume()
        until_findings(second, ("critical", "pending leader", "__remote_log_metadata is unavailable"), paths=())
        assert tiering.offset(second, "orders", LATEST) is None
    assert tiering.fill(second, "orders", 5) == 40


@pytest.mark.long
def test_keeps_new_records_when_old_disks_have_led_during_an_outage(new_broker, store, tmp_path):
    """Nothing shows that the disk is old, so offsets are reused. The lost history must not replace them later."""
    node = new_broker(tiering.properties(store)).start()
    tiering.offloaded(node, "orders")
    node.terminate()
    old = shutil.copytree(node.data, tmp_path / "old")
    tiering.fill(node.start(), "orders", 30)
    tiering.until_remote(node, "orders", 60)
    node.kill()
    shutil.rmtree(node.data)
    old.rename(node.data)
    with tiering.outage(store):
        assert tiering.fill(node.start(), "orders", 5, size=10) == 40
        node.kill()
    tiering.until_served(node.start(), "orders")
    expected = [(at, tiering.value(at, tiering.VALUE_BYTES if at < 35 else 10)) for at in range(40)]
    assert tiering.consume(node, "orders") == expected
