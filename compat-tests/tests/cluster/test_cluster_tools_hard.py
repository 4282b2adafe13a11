"""Output of Kafka's cluster tools in difficult cases: dead brokers, elections that lose records, endless reassignments.

The transcripts work as in test_cluster_tools.py. Node 1 is the only controller and always runs. Nodes 2 and 3 are
brokers.
"""

import json
import re

import pytest

from harness import settings
from harness.checks.transcript import CLUSTER, ELECT, REASSIGN, TOPICS, Transcript
from harness.clients.rdkafka import produce, read_all
from harness.nodes import view
from harness.nodes.cluster import BROKER, Cluster
from harness.nodes.placement import make_topic_at, replicas_are, until_led
from harness.nodes.restarts import SESSIONS, start_again
from harness.waiting import until

# The tests share one JVM, whose first run of each tool is slow.
pytestmark = pytest.mark.xdist_group("cluster-tools")

CONFIGS = "kafka.admin.ConfigCommand"


@pytest.fixture
def frail(new_cluster):
    """A node with both roles and two brokers that tests may kill. Leadership moves only when a node is killed."""
    cluster = new_cluster("1", overrides={"auto.leader.rebalance.enable": "false", **SESSIONS})
    for number in (2, 3):
        cluster.add(number, BROKER, settings.TARGET)
    for node in cluster.nodes.values():
        node.configure()
    return cluster.start()


def own_configs(text: str) -> str:
    """Keeps only the configs that the tests set."""
    kept = ("min.insync.replicas", "unclean.leader.election.enable")
    return by_topic(
        re.sub(
            r"Configs: (\S*)",
            lambda m: "Configs: " + ",".join(sorted(c for c in m[1].split(",") if c.startswith(kept))),
            text,
        )
    )


def by_topic(text: str) -> str:
    """Sorts the lines about topics, because the tool prints them in the order of a hash table."""

    def place(line: str) -> tuple:
        topic = re.search(r"Topic: (\S+)|for partition: (\S+):", line)
        return (0, (topic[1] or topic[2]), "Partition: " in line, line) if topic else (1,)

    return "\n".join(sorted(text.splitlines(), key=place))


def squeezed(text: str) -> str:
    return "\n".join(sorted(re.sub(r"\s+", " ", line).strip() for line in text.splitlines()))


def test_tools_with_one_dead_broker(frail, tools):
    t = Transcript(frail, tools)
    make_topic_at(frail, "guarded", {0: [1, 2, 3], 1: [3, 1, 2], 2: [2, 3, 1]}, min_insync_replicas="2")
    make_topic_at(frail, "lone", {0: [3], 1: [1]}, min_insync_replicas="1")
    make_topic_at(frail, "pair", {0: [2, 3], 1: [3, 1], 2: [1, 2]}, min_insync_replicas="2")
    frail.nodes[3].kill()
    for partition, leader in enumerate((1, 1, 2)):
        until_led(frail, "guarded", partition, leader, {1, 2})
    until_led(frail, "pair", 0, 2, {2})
    until_led(frail, "pair", 1, 1, {1})
    until_led(frail, "lone", 0, -1)
    for which in ("under-replicated", "under-min-isr", "at-min-isr", "unavailable"):
        t.step(TOPICS, "--describe", f"--{which}-partitions", hide=by_topic)
    t.step(TOPICS, "--describe", hide=own_configs)
    t.step(CLUSTER, "list-endpoints", hide=squeezed)
    t.step(CLUSTER, "list-endpoints", "--include-fenced-brokers", hide=squeezed)
    t.step(
        TOPICS,
        "--create",
        "--topic",
        "late",
        "--replica-assignment",
        "3:1:2,1:3:2",
        "--config",
        "min.insync.replicas=3",
    )
    until_led(frail, "late", 0, 1, {1, 2})
    t.step(TOPICS, "--describe", "--topic", "late", hide=own_configs)
    t.step(TOPICS, "--create", "--topic", "dead", "--replica-assignment", "3")
    t.step(TOPICS, "--create", "--topic", "wide", "--partitions", "1", "--replication-factor", "4")
    t.step(CLUSTER, "unregister", "--id", "9")
    t.step(CLUSTER, "unregister", "--id", "3")
    endpoints = ["--bootstrap-server", frail.bootstrap, "--include-fenced-brokers"]
    until(
        "the broker to be unregistered",
        lambda: (
            "fenced" in (seen := tools.run(CLUSTER, "list-endpoints", *endpoints).ok().out)
            and not re.search("^3 ", seen, re.MULTILINE)
        ),
    )
    t.step(CLUSTER, "unregister", "--id", "3")
    t.step(CLUSTER, "list-endpoints", "--include-fenced-brokers", hide=squeezed)
    t.step(TOPICS, "--describe", hide=own_configs)
    t.step(TOPICS, "--create", "--topic", "wide", "--partitions", "1", "--replication-factor", "3")
    t.step(TOPICS, "--create", "--topic", "dead", "--replica-assignment", "3")
    start_again(frail.nodes[3])
    for topic, count in (("guarded", 3), ("lone", 2), ("pair", 3), ("late", 2)):
        view.until_whole(frail, topic, count)
    t.step(TOPICS, "--describe", hide=own_configs)
    t.step(TOPICS, "--describe", "--under-replicated-partitions")
    t.step(CLUSTER, "list-endpoints", "--include-fenced-brokers", hide=squeezed)
    t.check("dead-broker")


def describe_eligible(t: Transcript) -> None:
    """Describes all topics, those below min.insync.replicas, and those without a leader."""
    for which in ((), ("--under-min-isr-partitions",), ("--unavailable-partitions",)):
        t.step(TOPICS, "--describe", *which, hide=own_configs)


def until_eligible(cluster: Cluster, tools, topic: str, who: str) -> None:
    """Waits until exactly these replicas are the eligible leader replicas of the topic's partition."""
    listed = lambda: tools.run(TOPICS, "--bootstrap-server", cluster.bootstrap, "--describe", "--topic", topic).ok().out  # noqa: E731
    until(f"{who} to be eligible for {topic}", lambda: f"\tElr: {who}\t" in listed())


def test_eligible_leader_replicas(frail, tools):
    """Two brokers are killed and started again, one after the other. The transcript shows the eligible leaders
    (KIP-966)."""
    t = Transcript(frail, tools)
    make_topic_at(frail, "guarded", {0: [1, 2, 3], 1: [2, 3, 1]}, min_insync_replicas="2")
    make_topic_at(frail, "pair", {0: [2, 3]}, min_insync_replicas="2")

    def described() -> None:
        describe_eligible(t)

    frail.nodes[3].kill()
    until_led(frail, "guarded", 1, 2, {1, 2})
    until_led(frail, "pair", 0, 2, {2})
    described()
    frail.nodes[2].kill()
    until_led(frail, "guarded", 0, 1, {1})
    until_led(frail, "guarded", 1, 1, {1})
    until_led(frail, "pair", 0, -1)
    described()
    # The broker was killed, so its log may lack acknowledged records.
    start_again(frail.nodes[3])
    until_led(frail, "guarded", 0, 1, {1, 3})
    until_led(frail, "guarded", 1, 1, {1, 3})
    until_eligible(frail, tools, "pair", "2")
    described()
    start_again(frail.nodes[2])
    view.until_whole(frail, "guarded", 2)
    view.until_whole(frail, "pair", 1)
    described()
    t.check("eligible-leaders")


@pytest.mark.long
def test_replica_stays_eligible_after_a_clean_stop(frail, tools):
    """A restarted eligible replica sends the broker epoch of its previous run after a clean shutdown, but not after
    kill -9 (KIP-966). It can therefore lead after a clean shutdown, whereas after kill -9 it is no longer eligible."""
    t = Transcript(frail, tools)
    make_topic_at(frail, "guarded", {0: [1, 2, 3]}, min_insync_replicas="3")
    make_topic_at(frail, "pair", {0: [2, 3]}, min_insync_replicas="2")
    ended, killed = frail.nodes[3], frail.nodes[2]

    def seen(guarded: set[int], leader: int, isr: set[int], eligible: str) -> None:
        until_led(frail, "guarded", 0, 1, guarded)
        until_led(frail, "pair", 0, leader, isr)
        until_eligible(frail, tools, "pair", eligible)
        describe_eligible(t)

    ended.terminate()
    seen({1, 2}, 2, {2}, "3")
    killed.kill()
    seen({1}, -1, set(), "2,3")
    start_again(ended)
    seen({1, 3}, 3, {3}, "2")
    ended.terminate()
    seen({1}, -1, set(), "2,3")
    # The broker is running, but its log may lack acknowledged records.
    start_again(killed)
    seen({1, 2}, -1, set(), "3")
    start_again(ended)
    view.until_whole(frail, "guarded", 1)
    view.until_whole(frail, "pair", 1)
    describe_eligible(t)
    t.check("eligible-after-a-clean-end")


def test_unclean_elections(frail, tools):
    """The only in-sync replica is dead.
    Another one leads if the topic or an operator allows it, and records are lost."""
    t = Transcript(frail, tools)
    topics = ("allowed", "refused", "waited")
    for name in topics:
        make_topic_at(
            frail,
            name,
            {0: [3, 2]},
            min_insync_replicas="1",
            unclean_leader_election_enable=str(name == "allowed").lower(),
        )
    make_topic_at(frail, "gone", {0: [3]}, min_insync_replicas="1", unclean_leader_election_enable="true")
    for name in topics:
        produce(frail.bootstrap, name, [{"value": f"both {n}"} for n in range(5)])
    frail.nodes[2].kill()
    for name in topics:
        until_led(frail, name, 0, 3, {3})
        produce(frail.bootstrap, name, [{"value": f"one {n}"} for n in range(5)])
    frail.nodes[3].kill()
    for name in (*topics, "gone"):
        until_led(frail, name, 0, -1)
    start_again(frail.nodes[2])
    until_led(frail, "allowed", 0, 2, {2})
    t.step(TOPICS, "--describe", hide=own_configs)
    t.step(ELECT, "--election-type", "preferred", "--topic", "refused", "--partition", "0")
    t.step(ELECT, "--election-type", "preferred", "--topic", "allowed", "--partition", "0")
    t.step(ELECT, "--election-type", "preferred", "--all-topic-partitions", hide=by_topic)
    t.step(ELECT, "--election-type", "unclean", "--topic", "gone", "--partition", "0")
    t.step(ELECT, "--election-type", "unclean", "--topic", "refused", "--partition", "0")
    until_led(frail, "refused", 0, 2, {2})
    t.step(ELECT, "--election-type", "unclean", "--topic", "refused", "--partition", "0")
    t.step(ELECT, "--election-type", "unclean", "--topic", "allowed", "--partition", "0")
    t.step(TOPICS, "--describe", hide=own_configs)
    t.step(TOPICS, "--describe", "--unavailable-partitions", hide=by_topic)
    start_again(frail.nodes[3])
    for name in (*topics, "gone"):
        view.until_whole(frail, name, 1)
    t.step(TOPICS, "--describe", hide=own_configs)
    both, one = [f"both {n}".encode() for n in range(5)], [f"one {n}".encode() for n in range(5)]
    read = {name: [message.value() for message in read_all(frail.bootstrap, name)] for name in topics}
    assert read == {"allowed": both, "refused": both, "waited": both + one}
    t.step(ELECT, "--election-type", "preferred", "--all-topic-partitions", hide=elected_sorted)
    for name in topics:
        until_led(frail, name, 0, 3, {2, 3})
    t.step(ELECT, "--election-type", "preferred", "--all-topic-partitions")
    t.step(ELECT, "--election-type", "unclean", "--all-topic-partitions")
    read = {name: [message.value() for message in read_all(frail.bootstrap, name)] for name in topics}
    assert read == {"allowed": both, "refused": both, "waited": both + one}, (
        "the first leader has truncated the records that only it had"
    )
    t.check("unclean-elections")


def elected_sorted(text: str) -> str:
    """Sorts the partitions, because the tool prints them in the order of a hash table."""
    return re.sub(r"(for partitions )(.*)", lambda m: m[1] + ", ".join(sorted(m[2].split(", "))), text)


def test_reassignment_in_progress(three, reassigning, tmp_path, plan_file):
    """A strong throttle keeps a reassignment in progress for minutes. The tools describe it and cancel it."""
    t = Transcript(three, reassigning)
    make_topic_at(three, "slow", {0: [1, 2], 1: [2, 1]})
    # While the quota is not used up, a fetch of any size is allowed. The data therefore needs many fetches.
    value = "x" * 500_000
    produce(
        three.bootstrap,
        "slow",
        [{"value": value, "partition": p} for p in (0, 1) for _ in range(32)],
        batch_size=1_000_000,
    )
    topics = tmp_path / "t-move.json"
    topics.write_text(json.dumps({"version": 1, "topics": [{"topic": "slow"}]}))
    t.step(
        REASSIGN, "--topics-to-move-json-file", str(topics), "--broker-list", "2,3", "--generate", hide=proposal_shaped
    )
    t.step(REASSIGN, "--topics-to-move-json-file", str(topics), "--broker-list", "3", "--generate")
    t.step(
        REASSIGN, "--topics-to-move-json-file", str(topics), "--broker-list", "2,9", "--generate", hide=proposal_shaped
    )
    first = ["--reassignment-json-file", plan_file({("slow", 0): [1, 3]})]
    t.step(REASSIGN, *first, "--execute", "--throttle", "1000")
    until_in_progress(three, "slow", 0, [1, 3, 2])
    t.step(REASSIGN, "--list")
    t.step(REASSIGN, *first, "--verify")
    t.step(TOPICS, "--describe", "--topic", "slow", hide=no_configs)
    t.step(TOPICS, "--describe", "--topic", "slow", "--under-replicated-partitions")
    t.step(REASSIGN, *first, "--execute")
    t.step(CONFIGS, "--describe", "--entity-type", "topics", "--entity-name", "slow", hide=throttles)
    t.step(CONFIGS, "--describe", "--entity-type", "brokers", "--entity-name", "3", hide=throttles)
    both = ["--reassignment-json-file", plan_file({("slow", 0): [1, 3], ("slow", 1): [3, 2]})]
    t.step(REASSIGN, *both, "--execute", "--additional", "--throttle", "1001")
    until_in_progress(three, "slow", 1, [3, 2, 1])
    t.step(REASSIGN, "--list")
    t.step(REASSIGN, *both, "--verify")
    t.step(REASSIGN, *both, "--verify", "--preserve-throttles")
    t.step(CONFIGS, "--describe", "--entity-type", "topics", "--entity-name", "slow", hide=throttles)
    second = ["--reassignment-json-file", plan_file({("slow", 1): [3, 2]})]
    t.step(REASSIGN, *second, "--cancel", "--preserve-throttles")
    until("the second reassignment to be cancelled", replicas_are(three, "slow", 1, [2, 1]))
    t.step(REASSIGN, "--list")
    t.step(CONFIGS, "--describe", "--entity-type", "brokers", "--entity-name", "3", hide=throttles)
    first = ["--reassignment-json-file", plan_file({("slow", 0): [1, 3]})]
    t.step(REASSIGN, *first, "--cancel")
    until("the first reassignment to be cancelled", replicas_are(three, "slow", 0, [1, 2]))
    t.step(REASSIGN, "--list")
    t.step(REASSIGN, *first, "--verify")
    t.step(REASSIGN, *first, "--cancel")
    t.step(TOPICS, "--describe", "--topic", "slow", hide=no_configs)
    for kind, name in (("topics", "slow"), ("brokers", "1"), ("brokers", "3")):
        t.step(CONFIGS, "--describe", "--entity-type", kind, "--entity-name", name, hide=throttles)
    until("the third node to have deleted its replicas", lambda: not list(three.nodes[3].data.glob("slow-?")))
    # The next run of this test has the same cluster.
    reassigning.run(TOPICS, "--bootstrap-server", three.bootstrap, "--delete", "--topic", "slow").ok()
    until("the topic to be deleted", lambda: not any(list(node.data.glob("slow-?")) for node in three.brokers))
    t.check("reassignment-in-flight")


@pytest.mark.long
def test_reassigns_with_a_dead_broker_and_by_controllers(frail, reassigning, plan_file):
    """A follower cannot catch up with a dead leader, so the reassignment stays in progress."""
    t = Transcript(frail, reassigning)
    make_topic_at(frail, "stuck", {0: [3]})
    make_topic_at(frail, "pair", {0: [1, 3]})
    frail.nodes[3].terminate()
    until_led(frail, "stuck", 0, -1)
    until_led(frail, "pair", 0, 1, {1})
    plan = lambda places: ["--reassignment-json-file", plan_file(places)]
    t.step(REASSIGN, *plan({("stuck", 0): [3]}), "--execute")
    t.step(REASSIGN, *plan({("pair", 0): [1]}), "--execute", "--disallow-replication-factor-change")
    t.step(REASSIGN, *plan({("stuck", 0): [2]}), "--execute", "--disallow-replication-factor-change")
    t.step(REASSIGN, "--list", controllers=True)
    t.step(REASSIGN, *plan({("stuck", 0): [2], ("pair", 0): [1]}), "--cancel", controllers=True)
    t.step(REASSIGN, *plan({("pair", 0): [1, 3]}), "--cancel", controllers=True)
    t.check("reassignment-by-controllers")


def until_in_progress(cluster: Cluster, topic: str, partition: int, replicas: list[int]) -> None:
    """Waits until every broker knows the reassignment and the new replica has begun to copy."""

    def begun() -> bool:
        views = [view.partitions_by(node, topic).get(partition) for node in cluster.brokers]
        return (
            all(p and list(p.replicas) == replicas for p in views)
            and (cluster.nodes[3].data / f"{topic}-{partition}").exists()
        )

    until(f"{topic}-{partition} to move", begun)


def no_configs(text: str) -> str:
    return re.sub(r"Configs: \S*", "Configs: ", re.sub(r"Leader: \d", "Leader: N", text))


def throttles(text: str) -> str:
    """Keeps only the lines about throttles."""
    return "\n".join(
        line.split(" sensitive=")[0] for line in text.splitlines() if "throttle" in line or "onfigs" in line
    )


def proposal_shaped(text: str) -> str:
    """Hides the random first brokers of a proposal. The number of replicas and the set of brokers stay."""
    head, _, proposed = text.strip().rpartition("\n")
    if not proposed.startswith("{"):
        return text
    partitions = json.loads(proposed)["partitions"]
    shape = [f"{p['topic']}-{p['partition']} {sorted(p['replicas'])} {p['log_dirs']}" for p in partitions]
    return "\n".join([head, *sorted(shape)])
