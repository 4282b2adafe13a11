"""`/health/in-sync` tells a rolling update when the next node may stop."""

import pytest

from harness import balancing
from harness.checks import metrics
from harness.clients import writes
from harness.nodes import log_dirs, view, voters
from harness.nodes.cluster import Cluster, Node
from harness.nodes.placement import make_topic_at, until_led
from harness.nodes.restarts import SESSIONS, start_again
from harness.ports import free_port
from harness.waiting import until

pytestmark = pytest.mark.only("ottla", reason="Kafka has no HTTP server")

IN_SYNC = (200, "in sync\n")
RATE = "follower.replication.throttled.rate"
#: A throttle allows one fetch of any size, so a fetch must be much smaller than the backlog.
SMALL_FETCHES = SESSIONS | {"replica.fetch.max.bytes": "16384", "replica.lag.time.max.ms": "3000"}


def with_pages(cluster: Cluster) -> Cluster:
    for node in cluster.nodes.values():
        node.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
        node.configure()
    return cluster


def page(node: Node, name: str = "in-sync") -> tuple[int, str]:
    return metrics.get(int(node.overrides["ottla.http.address"].rpartition(":")[2]), f"/health/{name}")


def until_in_sync(*nodes: Node) -> None:
    until(f"{nodes} to be in sync", lambda: all(page(node) == IN_SYNC for node in nodes))


def throttle(node: Node, rate: str | None) -> None:
    view.configure(node, view.BROKER_CONFIGS, str(node.number), {RATE: rate})


def test_writes_go_on_when_restarts_wait_for_the_page(new_cluster):
    cluster = with_pages(new_cluster("3", overrides=SMALL_FETCHES)).start()
    leader, following, late = cluster.brokers
    make_topic_at(cluster, "t", {0: [1, 2, 3]}, follower_replication_throttled_replicas="0:3")
    throttle(late, "1000")
    late.terminate()
    balancing.fill(cluster, "t")
    start_again(late)
    assert page(late, "ready") == (200, "ready\n")
    assert page(late) == (503, "not in sync\nReplicas that still catch up with their leaders: t-0.\n")
    assert page(leader) == IN_SYNC, "a leader does not wait for its followers"
    throttle(late, None)
    until_in_sync(late)
    following.terminate()
    assert writes.accepts(leader, "t", 0)


@pytest.mark.long
def test_page_stays_when_a_replica_lags_later(new_cluster):
    cluster = with_pages(new_cluster("1+2", overrides=SMALL_FETCHES)).start()
    follower = cluster.nodes[3]
    make_topic_at(cluster, "t", {0: [2, 3]}, follower_replication_throttled_replicas="0:3")
    throttle(follower, "1000")
    until_in_sync(*cluster.nodes.values())
    follower.pause()
    until("the leader to be alone", lambda: view.partitions_by(cluster.nodes[2], "t")[0].isr == (2,))
    balancing.fill(cluster, "t")
    follower.resume()
    until("the follower to be ready", lambda: page(follower, "ready")[0] == 200)
    until_led(cluster, "t", 0, 2, {2})
    assert page(follower) == IN_SYNC


@pytest.mark.long
def test_page_does_not_wait_when_nobody_can_lead(new_cluster):
    cluster = with_pages(new_cluster("1+2", overrides=SESSIONS)).start()
    last, first = cluster.brokers
    make_topic_at(cluster, "t", {0: [2, 3]})
    first.terminate()
    until_led(cluster, "t", 0, 2, {2})
    last.terminate()
    start_again(first)
    assert view.partitions_by(first, "t")[0].leader == -1
    assert page(first) == IN_SYNC


@pytest.mark.long
def test_page_names_replicas_in_an_offline_log_dir(new_cluster):
    cluster = with_pages(new_cluster("1+2", overrides=SESSIONS))
    log_dirs.start_with_two_dirs(cluster)
    node = cluster.nodes[3]
    make_topic_at(cluster, "t", {0: [2, 3]})
    log_dirs.move(node, "t", [0], log_dirs.second_dir(node))
    node.terminate()
    log_dirs.take_away(log_dirs.second_dir(node))
    start_again(node)
    status, text = page(node)
    assert (page(node, "ready")[0], status) == (200, 503) and "offline log directory" in text and "t-0" in text


@pytest.mark.long
def test_controller_waits_until_it_has_the_metadata(new_cluster):
    cluster = with_pages(new_cluster("3+1")).start()
    until_in_sync(*cluster.nodes.values())
    cluster.stop()
    first, second, _ = cluster.controllers
    start_again(first)
    assert page(first, "ready")[0] == 200
    assert page(first) == (503, "not in sync\nThis controller waits for the metadata of an active controller.\n")
    start_again(second)
    until_in_sync(first, second)


@pytest.mark.long
@pytest.mark.parametrize("quorum", ["static", "dynamic"])
def test_voter_waits_for_its_vote_when_its_volume_is_lost(new_cluster, quorum):
    cluster = with_pages(new_cluster("3+1", quorum=quorum)).start()
    until_in_sync(*cluster.nodes.values())
    _, away, lost = cluster.controllers
    lost.kill()
    lost.lose_metadata(everything=True)
    if quorum == "static":
        away.kill()
    start_again(lost)
    if quorum == "static":
        status, text = page(lost)
        assert status == 503 and "may not vote yet" in text
        start_again(away)
    until_in_sync(lost)
    if quorum == "dynamic":
        assert view.newest_quorum(cluster).directories[lost.number] == lost.directory_id
        until("a whole quorum", lambda: voters.whole(cluster))
    away.kill()
    writes.create(cluster, "decided-with-its-vote", [[4]])
