"""Provokes the findings about a cluster, and those verdicts about groups that need several brokers
(docs/diagnosis.md)."""

import os
import shutil
from contextlib import ExitStack

import pytest

from harness import balancing, tiering
from harness.balancing import AGREED, CRAWL, Command, run
from harness.checks import balance
from harness.checks.console import commit, write
from harness.checks.diagnosis import page, until_findings, until_verdict
from harness.clients import browser
from harness.disks.skips import if_applicable
from harness.disks.watched import WatchedMachines
from harness.nodes import log_dirs, view
from harness.nodes.placement import make_topic_at
from harness.waiting import until
from harness.wire import idle_members, requests
from harness.wire.groups import Client, Group
from harness.wire.share import ShareGroup, ack

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no diagnosis"), pytest.mark.long]


def kinds(status: dict) -> set[str]:
    return {finding["kind"] for finding in status["findings"]}


def test_warns_when_a_placement_depends_on_one_rack(new_cluster):
    cluster = browser.with_consoles(balancing.in_racks(new_cluster("1+4"), "aabc")).start()
    node = cluster.nodes[2]
    make_topic_at(cluster, "safe", {0: [2, 4, 5]}, min_insync_replicas="2")
    make_topic_at(cluster, "scratch", {0: [2]}, min_insync_replicas="1")
    assert run(node, "status").status == 0
    make_topic_at(cluster, "lost", {0: [2, 4], 1: [2, 3]}, min_insync_replicas="1")
    make_topic_at(cluster, "weak", {0: [2, 3, 4]}, min_insync_replicas="2")
    until_findings(node, ("warning", "one rack", ": lost-1."), ("warning", "needs a rack", ": weak-0."))
    assert run(node, "status", "--brokers-only").status == 0


def test_gives_only_a_note_when_a_third_rack_is_missing(new_cluster):
    cluster = browser.with_consoles(balancing.in_racks(new_cluster("3"), "aab")).start()
    make_topic_at(cluster, "weak", {0: [1, 2, 3]}, min_insync_replicas="2")
    assert until_findings(cluster.nodes[1], ("note", "needs a rack", ": weak-0."))["healthy"]


def test_warns_when_only_one_broker_lacks_a_rack(new_cluster):
    cluster = browser.with_consoles(new_cluster("1+2"))
    cluster.nodes[2].overrides["broker.rack"] = "a"
    cluster.nodes[2].configure()
    node = cluster.start().nodes[2]
    assert not until_findings(node, ("warning", "no rack", "Broker 3 has no rack"))["healthy"]
    for text in (run(node, "balance", "--dry-run").text, page(node, "/brokers/balance")):
        assert "Broker 3 has no broker.rack" in text


def test_names_a_voter_at_once_when_it_has_just_died(new_cluster):
    cluster = browser.with_consoles(new_cluster("3+1")).start()
    node = cluster.nodes[4]
    until("a healthy cluster", lambda: "is healthy" in page(node, "/"))
    victim = until("a controller", lambda: view.active_controller(cluster)) % 3 + 1
    cluster.nodes[victim].kill()
    assert "is healthy" not in page(node, "/")
    until_findings(node, ("warning", "voter behind", f"Voter {victim}"))


def test_follows_a_broker_when_it_is_drained_and_stopped(new_tab, new_cluster):
    cluster = balancing.lopsided(browser.with_consoles(new_cluster("1+3", overrides=balancing.PROPERTIES)).start())
    node, tab = cluster.nodes[3], new_tab(cluster.nodes[3])
    tab.open("/brokers")
    tab.inspect("healthy-brokers")
    with Command(cluster, "drain", "2", *AGREED, *CRAWL):
        status = until_findings(node, ("note", "cordoned", "still has 6 replicas"), ("note", "moving", "orders-"))
        assert status["healthy"] and "out of sync" not in kinds(status)
        tab.open("/brokers")
        assert tab.rows("Brokers")[0][1] == "cordoned"
        tab.open("/topics/show", topic="orders")
        assert "moving to broker 4" in tab.text and "out of sync" not in tab.text
    partitions = [{"PartitionIndex": index, "Replicas": None} for index in range(balancing.PARTITIONS)]
    balance.ask(node, "AlterPartitionReassignments", 0, {"Topics": [{"Name": "orders", "Partitions": partitions}]})
    until_findings(node, ("note", "throttle left", "throttle"))
    tab.open("/brokers/unregister", broker=2)
    tab.submit()
    assert "not known to be down" in tab.text
    assert run(cluster, "drain", "2", *AGREED).status == 0
    cluster.nodes[2].kill()
    status = until_findings(node, ("warning", "drained", "Broker 2 is down, and has no replicas"))
    assert kinds(status) == {"drained"} and "drain 2 --unregister" in status["problems"][0]
    tab.open("/brokers")
    tab.inspect("drained-brokers")
    tab.click("Unregister it")
    tab.inspect("unregister")
    tab.change()
    until("a healthy cluster", lambda: run(node, "status").status == 0)
    assert tab.open("/") == 200 and "The cluster is healthy" in tab.text and "2 of 2" in tab.text


@pytest.mark.timeout(400)
def test_names_each_harm_when_a_broker_dies(new_tab, new_cluster):
    overrides = balancing.PROPERTIES | idle_members.SHARE_CONFIG | {"offsets.topic.num.partitions": "3"}
    cluster = browser.with_consoles(new_cluster("3", overrides=overrides)).start()
    node = cluster.nodes[1]
    # The groups c, f and i belong to partition 0, and the group a to partition 1.
    make_topic_at(cluster, "__consumer_offsets", {0: [1, 2], 1: [1, 3], 2: [3, 2]}, min_insync_replicas="2")
    alone = [{"Name": "__consumer_offsets", "Partitions": [{"PartitionIndex": 2, "Replicas": [3]}]}]
    balance.ask(node, "AlterPartitionReassignments", 0, {"Topics": alone})
    make_topic_at(cluster, "__share_group_state", {0: [3]}, min_insync_replicas="1")
    for topic, replicas, minimum in (("single", [3], "1"), ("strict", [1, 3], "2"), ("loose", [1, 3], "1")):
        make_topic_at(cluster, topic, {0: replicas}, min_insync_replicas=minimum)
    commit(node, "c", "single", {0: 0})
    commit(node, "f", "strict", {0: 0})
    idle_members.settle([idle_members.consumer(node, "a", "m" * 22, ["loose"])], 1)
    client = Client(node)
    client.ask(*requests.create_topic(7, "dlq.lost", [[3]], {"errors.deadletterqueue.group.enable": "true"}))
    queue = ShareGroup(client, "i", {"errors.deadletterqueue.topic.name": "dlq.lost"})
    queue.write("loose", 2)
    client.topic_names[client.ask(*requests.metadata(12, "loose"))["Topics"][0]["TopicId"]] = "loose"
    worker = queue.consumer("loose")
    worker.take(2)
    cluster.nodes[3].kill()
    worker.connection.send(worker.fetch_request(ack(0, 0)))
    status = until_findings(
        node,
        ("critical", "down", "Broker 3"),
        ("critical", "offline", "2 partitions (and 2 internal) without a leader: dlq.lost-0, single-0, __"),
        ("critical", "below minimum", "strict-0"),
        ("warning", "out of sync", "1 partition with a replica out of sync: loose-0"),
        ("warning", "voter behind", "Voter 3"),
    )
    assert status["under_replicated_partitions"] == [{"topic": "loose", "partition": 0}]
    until_findings(node, ("unknown", "groups unknown", "__consumer_offsets has no leader"), paths=("/", "/groups"))
    write(node, "strict", [{"value": "x"}], acks=1)
    assert until_verdict(node, "c", "critical", "no leader", "single-0")["lag"] is None
    until_verdict(node, "f", "critical", "not replicated", "hides 1 record")
    until_verdict(node, "a", "critical", "cannot commit")
    assert "not counted" in kinds(until_verdict(node, "i", "critical", "state fails", "loose-0"))
    tab = new_tab(node)
    tab.open("/")
    assert tab.tile("Partitions") == "4" and "and 4 internal" in tab.text
    tab.inspect("harmed-overview")
    cluster.nodes[2].kill()
    until_findings(node, ("critical", "no controller", "No active controller"))


def test_knows_no_lag_when_a_leader_is_silent(new_cluster):
    cluster = browser.with_consoles(new_cluster("1+2", overrides={"broker.session.timeout.ms": "600000"})).start()
    node, silent = cluster.brokers
    make_topic_at(cluster, "__consumer_offsets", {0: [2]}, min_insync_replicas="1")
    make_topic_at(cluster, "read", {0: [3]}, min_insync_replicas="1")
    commit(node, "readers", "read", {0: 0})
    until_verdict(node, "readers", "good", "finished")
    silent.pause()
    until_findings(node, ("critical", "no answer", "Broker 3"))
    assert until_verdict(node, "readers", "unknown", "lag unknown", "broker 3")["lag"] is None
    assert view.partitions_by(node, "read")[0].leader == 3


@pytest.mark.root("fills and freezes a file system on a loop device")
def test_names_the_disk_when_it_hangs_or_fills(tmp_path):
    overrides = browser.address() | {"ottla.log.dir.hang.timeout.ms": "2000"}
    machines = WatchedMachines(tmp_path, "1", overrides=overrides, two_dirs=(1,))
    machines.second_disks[machines.nodes[1]].megabytes = 2000
    with ExitStack() as stack:
        with if_applicable():
            stack.enter_context(machines)
        machines.boot()
        node = machines.nodes[1]
        second = log_dirs.second_dir(node)
        balancing.cordon(node, second)
        until_findings(node, ("note", "cordoned", str(second)))
        with machines.second_disks[node].frozen():
            until_findings(node, ("critical", "not answering", str(second)))
        with (second / "other.bin").open("wb") as other:
            total, _, free = shutil.disk_usage(second)
            os.posix_fallocate(other.fileno(), 0, free - total // 22)
            until_findings(node, ("warning", "nearly full", str(second)))
        with (second / "rest.bin").open("wb") as other:
            os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(second).free - (1 << 20))
        until_findings(node, ("critical", "full", str(second)))


def test_sees_progress_when_the_console_is_off(new_broker):
    broker = new_broker(idle_members.CONFIG | {"ottla.console.mode": "off"}).start()
    write(broker, "old", [{"value": "x", "timestamp": tiering.minutes_ago(10)}] * 5000)
    member, offsets = idle_members.consumer(broker, "g", "m" * 22, ["old"]), iter(range(5000))
    idle_members.settle([member], 1)

    def verdict() -> str:
        identity = {"MemberId": "m" * 22, "GenerationIdOrMemberEpoch": member.epoch}
        member.connection.ask(*requests.offset_commit(9, "g", "old", next(offsets), **identity))
        return run(broker, "status", "--json").json["groups"][0]["verdict"]

    until("the progress", lambda: verdict() == "backlog")


def test_limits_a_report_when_groups_have_many_partitions(new_broker):
    broker = new_broker(browser.address() | {"group.initial.rebalance.delay.ms": "0"}).start()
    client = Client(broker)
    client.create("wide", 1000)
    for group in (f"g{number:03}" for number in range(103)):
        Group(client, group, {})
        joined = client.ask(*requests.join_group(3, group, requests.subscription("wide"), 600_000))
        client.ask(*requests.sync_group(2, group, joined, {joined["MemberId"]: requests.assignment("wide", [0])}))
    verdicts = lambda: [group["verdict"] for group in run(broker, "status", "--json").json["groups"]]
    until("the verdicts", lambda: verdicts() == ["groups unknown"] * 3 + ["finished"] * 100)
    [problem] = run(broker, "status", "--json").json["problems"]
    assert "The partitions of 3 groups were not reported: g100, g101, g102." in problem
    assert "finished all records" in browser.request(broker, "/groups/show?group=g102")[2]


@pytest.mark.heavy
def test_judges_only_replicas_when_the_broker_is_kafka(new_cluster):
    cluster = new_cluster("1")
    cluster.nodes[1].become("kafka")
    make_topic_at(cluster.start(), "orders", {0: [1]})
    assert run(cluster, "status", "--brokers-only").status == 0
    assert kinds(run(cluster, "status", "--json").json) == {"groups unknown"}
