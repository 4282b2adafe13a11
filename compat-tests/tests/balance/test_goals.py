"""`ottla cluster` respects racks, log dirs and tiered storage."""

import pytest

from harness import balancing, tiering
from harness.balancing import AGREED, PARTITIONS, TOPIC, run
from harness.checks import balance
from harness.nodes import log_dirs
from harness.nodes.cluster import BROKER
from harness.nodes.placement import make_topic_at
from harness.waiting import until

pytestmark = [
    pytest.mark.balances,
    pytest.mark.only("ottla", reason="`ottla cluster` is Ottla's own"),
    pytest.mark.long,
]


def test_balance_separates_replicas_when_they_share_a_rack(new_cluster):
    cluster, racks = new_cluster("1+4", overrides=balancing.PROPERTIES), {2: "a", 3: "a", 4: "b", 5: "b"}
    balancing.in_racks(cluster, "".join(racks.values()))
    make_topic_at(cluster.start(), TOPIC, {0: [2, 3], 1: [3, 2], 2: [4, 5], 3: [5, 4]}, min_insync_replicas="1")
    balancing.fill(cluster, TOPIC)
    with balance.Watch(cluster) as watch:
        assert run(cluster, "balance", *AGREED).status == 0
        balance.until_even(cluster, set(racks))
    assert all({racks[broker] for broker in brokers} == {"a", "b"} for brokers in balance.places(cluster).values())
    assert len(watch.copies) == 4
    balancing.check_records(cluster)


@pytest.fixture
def two_dirs(new_cluster):
    """Two brokers with the same partitions. All replicas are in the second log dirs."""
    cluster = new_cluster("1+2", overrides=balancing.PROPERTIES)
    log_dirs.start_with_two_dirs(cluster)
    balancing.lopsided(cluster)
    for node in cluster.brokers:
        log_dirs.move(node, TOPIC, list(range(PARTITIONS)), log_dirs.second_dir(node))
    return cluster


def shares(node) -> list[int]:
    """Returns the numbers of replicas in the broker's first and second log dir."""
    found = balance.log_dirs(node)
    return [len(balance.sizes(found[str(path)])) for path in (node.data, log_dirs.second_dir(node))]


def test_balance_uses_both_log_dirs_when_one_is_empty(two_dirs):
    two_dirs.add(4, BROKER, "ottla")
    log_dirs.start_with_two_dirs(two_dirs)
    assert run(two_dirs, "balance", *AGREED).status == 0
    balance.until_even(two_dirs, {2, 3, 4})
    until("two replicas in each log dir", lambda: [shares(node) for node in two_dirs.brokers] == [[2, 2]] * 3)
    balance.until_no_throttle(two_dirs)
    balancing.check_records(two_dirs)


def test_balance_empties_a_log_dir_when_it_is_cordoned(two_dirs):
    first, second = two_dirs.brokers
    balancing.cordon(first, log_dirs.second_dir(first))
    shown = run(two_dirs, "status", "--json").json["brokers"][0]
    assert shown["state"] == "running"
    assert [one["path"] for one in shown["dirs"] if one["state"] == "cordoned"] == [str(log_dirs.second_dir(first))]
    assert run(two_dirs, "balance", *AGREED).status == 0
    assert (shares(first), shares(second)) == ([6, 0], [3, 3])
    balance.until_no_throttle(two_dirs)
    balancing.check_records(two_dirs)


def test_move_costs_only_local_bytes_when_topic_is_tiered(new_cluster, tmp_path):
    cluster = new_cluster("3", overrides=balancing.PROPERTIES | tiering.properties(tmp_path / "store", 3)).start()
    leaving = balancing.join(cluster)
    tiering.offloaded(leaving, "tiered", {"min.insync.replicas": "1"}, replicas=[[4]])
    done = run(cluster, "drain", "4", "--json", *AGREED)
    assert done.status == 0
    [move] = [move for move in done.json["plan"]["moves"] if (move["topic"], move["partition"]) == ("tiered", 0)]
    assert move["bytes"] == tiering.BATCH_BYTES
    until("the new replica", lambda: balance.places(cluster)["tiered", 0] == set(move["to"]))
    leader = cluster.nodes[move["to"][0]]
    assert balance.sizes(balance.log_dirs(leader)[str(leader.data)])["tiered", 0] == tiering.BATCH_BYTES
    tiering.check(leader, "tiered", 0, 35)
