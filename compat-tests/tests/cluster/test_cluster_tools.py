"""Output of Kafka 4.3.1's cluster tools: it must be the same with Ottla as with Kafka.

`tools/*.txt` are transcripts of Kafka. `RECORD=1 TARGET=kafka compat-tests/run tests/cluster/test_cluster_tools.py`
records them again. Names replace ids, addresses, times and sizes that differ between runs.
"""

import json
import re
import shutil

import pytest

from harness import settings
from harness.checks.transcript import (
    CLUSTER,
    ELECT,
    FEATURES,
    LOG_DIRS,
    QUORUM,
    REASSIGN,
    TOPICS,
    Transcript,
    directory_id,
    metadata_records,
)
from harness.clients.rdkafka import produce
from harness.nodes import view
from harness.nodes.placement import make_topic_at, replicas_are
from harness.nodes.view import configure
from harness.topics import make_topic
from harness.waiting import until

# The tests share one JVM, whose first run of each tool is slow.
pytestmark = pytest.mark.xdist_group("cluster-tools")


@pytest.fixture
def transcript(three, tools):
    return Transcript(three, tools)


def numbers(text: str) -> str:
    """Replaces every number by N."""
    return re.sub(r"(?<![\w-])\d+(?![\w-])", "N", text)


def lines_sorted(text: str) -> str:
    return "\n".join(sorted(text.splitlines()))


def test_topics(transcript, three):
    t = transcript
    t.step(
        TOPICS,
        "--create",
        "--topic",
        "spread",
        "--replica-assignment",
        "1:2:3,2:3:1,3:1:2",
        "--config",
        "retention.ms=9000",
    )
    view.until_whole(three, "spread", 3)
    t.step(TOPICS, "--describe", "--topic", "spread", hide=configs_hidden)
    t.step(TOPICS, "--create", "--topic", "wide", "--partitions", "1", "--replication-factor", "4")
    t.step(TOPICS, "--create", "--topic", "none", "--partitions", "1", "--replication-factor", "0")
    t.step(TOPICS, "--create", "--topic", "uneven", "--replica-assignment", "1:2,3")
    t.step(TOPICS, "--create", "--topic", "twice", "--replica-assignment", "1:1")
    t.step(TOPICS, "--create", "--topic", "elsewhere", "--replica-assignment", "1:9")
    t.step(
        TOPICS,
        "--alter",
        "--topic",
        "spread",
        "--partitions",
        "5",
        "--replica-assignment",
        "1:2:3,2:3:1,3:1:2,3:2:1,2:1:3",
    )
    view.until_whole(three, "spread", 5)
    t.step(TOPICS, "--describe", "--topic", "spread", hide=configs_hidden)
    t.step(TOPICS, "--alter", "--topic", "spread", "--partitions", "5")
    t.step(TOPICS, "--describe", "--under-replicated-partitions")
    t.step(TOPICS, "--describe", "--unavailable-partitions")
    t.step(TOPICS, "--describe", "--at-min-isr-partitions")
    t.step(TOPICS, "--delete", "--topic", "spread")
    t.check("topics")


def configs_hidden(text: str) -> str:
    """Hides configs that depend on the broker's defaults. The topic's own stays."""
    return re.sub(
        r"Configs: (\S*)",
        lambda m: "Configs: " + ",".join(c for c in m[1].split(",") if c.startswith("retention.ms")),
        text,
    )


def test_reassignment(transcript, three, plan_file, unique):
    t = transcript
    make_topic_at(three, "moved", {0: [1, 2], 1: [2, 3]})
    produce(three.bootstrap, "moved", [{"value": "x" * 1000, "partition": p} for p in (0, 1) for _ in range(50)])
    plan = plan_file({("moved", 0): [3, 1], ("moved", 1): [1, 2, 3]})
    t.step(REASSIGN, "--reassignment-json-file", plan, "--verify")
    t.step(REASSIGN, "--reassignment-json-file", plan, "--execute", "--throttle", "100000000")
    until("the reassignment", replicas_are(three, "moved", 0, [3, 1]))
    until("the reassignment", replicas_are(three, "moved", 1, [1, 2, 3]))
    t.step(REASSIGN, "--reassignment-json-file", plan, "--verify")
    t.step(REASSIGN, "--list")
    t.step(
        TOPICS,
        "--describe",
        "--topic",
        "moved",
        hide=lambda text: re.sub(r"Configs: \S*", "Configs: ", re.sub(r"Leader: \d", "Leader: N", text)),
    )
    t.step(REASSIGN, "--reassignment-json-file", plan, "--cancel")
    t.step(REASSIGN, "--reassignment-json-file", plan_file({("moved", 0): [7, 8]}), "--execute")
    t.step(REASSIGN, "--reassignment-json-file", plan_file({("moved", 9): [1, 2]}), "--execute")
    t.step(REASSIGN, "--reassignment-json-file", plan_file({("moved", 0): [1, 1]}), "--execute")
    t.check("reassignment")


def test_leader_election(transcript, three, plan_file, tools, tmp_path):
    t = transcript
    make_topic_at(three, "elected", {0: [1, 2, 3], 1: [2, 3, 1]})
    plan = plan_file({("elected", 0): [2, 3, 1]})
    tools.run(REASSIGN, "--bootstrap-server", three.bootstrap, "--reassignment-json-file", plan, "--execute").ok()
    until("the new order", replicas_are(three, "elected", 0, [2, 3, 1]))
    one = ["--topic", "elected", "--partition", "0"]
    t.step(ELECT, "--election-type", "preferred", *one)
    until("the leader", lambda: view.partitions(three, "elected")[0].leader == 2)
    t.step(ELECT, "--election-type", "preferred", *one)
    t.step(ELECT, "--election-type", "unclean", *one)
    t.step(ELECT, "--election-type", "preferred", "--topic", "elected", "--partition", "7")
    t.step(ELECT, "--election-type", "preferred", "--topic", "absent", "--partition", "0")
    t.step(TOPICS, "--describe", "--topic", "elected", hide=lambda text: re.sub(r"Configs: \S*", "Configs: ", text))
    t.check("leader-election")


def test_log_dirs(transcript, three):
    make_topic_at(three, "sized", {0: [1, 2], 1: [3, 2]})
    produce(three.bootstrap, "sized", [{"value": "x" * 100, "partition": p} for p in (0, 1) for _ in range(10)])

    def only(text: str) -> str:
        """Returns the sorted JSON without sizes, because batches may have other boundaries."""
        *head, last = text.strip().splitlines()
        seen = json.loads(last)
        for broker in seen["brokers"]:
            for directory in broker["logDirs"]:
                directory["partitions"].sort(key=lambda p: p["partition"])
                for partition in directory["partitions"]:
                    partition["size"] = "some" if partition["size"] > 0 else 0
        seen["brokers"].sort(key=lambda b: b["broker"])
        return "\n".join(head) + "\n" + json.dumps(seen, indent=1, sort_keys=True)

    transcript.step(LOG_DIRS, "--describe", "--topic-list", "sized", hide=only)
    transcript.step(LOG_DIRS, "--describe", "--broker-list", "2", "--topic-list", "sized", hide=only)
    transcript.step(LOG_DIRS, "--describe", "--broker-list", "1,9", "--topic-list", "sized")
    transcript.check("log-dirs")


def quorum_hidden(text: str) -> str:
    """Replaces the leader, offsets and times by placeholders."""
    text = re.sub(
        r"(LeaderId|LeaderEpoch|HighWatermark|MaxFollowerLag|MaxFollowerLagTimeMs):(\s+)-?\d+", r"\1:\2N", text
    )
    return text


def replication_hidden(text: str) -> str:
    """Sorts the rows by node and hides which voter leads."""
    head, *rows = text.strip().splitlines()
    shown = []
    for row in rows:
        fields = row.split("\t")
        shown.append(
            " ".join(
                [
                    fields[0].strip(),
                    fields[1].strip(),
                    "END LAG FETCHED CAUGHT",
                    "Observer" if "Observer" in row else "Leader or Follower",
                ]
            )
        )
    return re.sub(r"\s+", " ", head) + "\n" + "\n".join(sorted(shown))


def test_metadata_quorum(transcript, three):
    status = transcript.step(QUORUM, "describe", "--status", hide=quorum_hidden)
    transcript.step(QUORUM, "describe", "--status", controllers=True, hide=quorum_hidden)
    replication = transcript.step(QUORUM, "describe", "--replication", hide=replication_hidden)
    transcript.step(QUORUM, "describe", "--replication", controllers=True, hide=replication_hidden)
    leader = re.search(r"LeaderId:\s+(\d+)", status)[1]
    [row] = [r for r in replication.splitlines() if re.search(r"Leader\s*$", r)]
    assert row.split()[0] == leader, "both commands name the same leader"
    transcript.step(
        QUORUM, "remove-controller", "--controller-id", "9", "--controller-directory-id", "AAAAAAAAAAAAAAAAAAAACQ"
    )
    transcript.check("metadata-quorum")


def test_cluster(transcript):
    transcript.step(CLUSTER, "cluster-id")
    transcript.step(CLUSTER, "cluster-id", controllers=True)
    squeezed = lambda text: "\n".join(sorted(re.sub(r"\s+", " ", line).strip() for line in text.splitlines()))  # noqa: E731
    transcript.step(CLUSTER, "list-endpoints", hide=squeezed)
    transcript.step(CLUSTER, "list-endpoints", controllers=True, hide=squeezed)
    transcript.step(CLUSTER, "unregister", "--id", "9")
    transcript.check("cluster")


def without_epoch(text: str) -> str:
    """Hides the epoch of the features."""
    return "\n".join(re.sub(r"Epoch: \d+", "Epoch: N", line) for line in text.splitlines())


def test_features(transcript):
    transcript.step(FEATURES, "describe", hide=without_epoch)
    transcript.step(FEATURES, "upgrade", "--feature", "group.version=9")
    transcript.step(FEATURES, "upgrade", "--feature", "nothing.version=1")
    transcript.step(FEATURES, "downgrade", "--feature", "metadata.version=1")
    transcript.step(FEATURES, "upgrade", "--feature", "transaction.version=2", "--dry-run")
    transcript.check("features")


def test_upgrades_and_downgrades_features(transcript):
    for command, feature in [
        ("upgrade", "group.version=0"),
        ("downgrade", "group.version=0"),
        ("downgrade", "group.version=1"),
        ("upgrade", "group.version=1"),
        ("downgrade", "transaction.version=1"),
        ("upgrade", "transaction.version=2"),
        ("downgrade", "metadata.version=24"),
        ("upgrade", "kraft.version=1"),
        ("downgrade", "kraft.version=0"),
        ("upgrade", "kraft.version=2"),
    ]:
        transcript.step(FEATURES, command, "--feature", feature)
    transcript.check("features-changed")


def test_upgrades_kraft_version(new_cluster, tools):
    """Static voters have kraft.version 0. After the upgrade, the voters are in the log and stay there (KIP-853)."""
    cluster = new_cluster("1").start()
    t = Transcript(cluster, tools)
    remove = ["remove-controller", "--controller-id", "9", "--controller-directory-id", "AAAAAAAAAAAAAAAAAAAACQ"]
    t.step(FEATURES, "describe", hide=without_epoch)
    t.step(QUORUM, "describe", "--status", hide=quorum_hidden)
    t.step(QUORUM, *remove)
    t.step(FEATURES, "downgrade", "--feature", "kraft.version=1")
    t.step(FEATURES, "downgrade", "--feature", "kraft.version=0")
    t.step(FEATURES, "upgrade", "--feature", "kraft.version=1", "--feature", "group.version=7")
    t.step(FEATURES, "upgrade", "--feature", "kraft.version=1", "--dry-run")
    t.step(FEATURES, "describe", hide=without_epoch)
    t.update_features(0, 0, False, group_version=1)
    t.update_features(0, 1, False, group_version=0)
    t.update_features(1, 1, True, kraft_version=1, group_version=1)
    t.update_features(1, 1, True, kraft_version=2)
    t.update_features(1, 0, True, kraft_version=1)
    t.update_features(2, 1, True, kraft_version=1, group_version=1)
    t.update_features(2, 2, True, kraft_version=1)
    t.step(FEATURES, "upgrade", "--feature", "kraft.version=1")
    until("the new level to be reported", lambda: kraft_version(cluster, tools) == 1)
    t.step(FEATURES, "describe", hide=without_epoch)
    t.step(FEATURES, "upgrade", "--feature", "kraft.version=1")
    t.step(FEATURES, "downgrade", "--feature", "kraft.version=0", "--dry-run")
    t.step(FEATURES, "downgrade", "--feature", "kraft.version=0")
    t.step(FEATURES, "downgrade", "--unsafe", "--feature", "kraft.version=0")
    t.step(QUORUM, "describe", "--status", hide=quorum_hidden)
    t.step(QUORUM, *remove)
    t.check("kraft-version")


def kraft_version(cluster, tools) -> int:
    """Returns the finalized level as kafka-features prints it."""
    printed = tools.run(FEATURES, "--bootstrap-server", cluster.bootstrap, "describe").ok().out
    return int(re.search(r"Feature: kraft\.version.*FinalizedVersionLevel: (\d+)", printed)[1])


def test_metadata_version_can_be_lowered_without_losses(new_cluster, tools):
    """Validates and performs safe and unsafe downgrades, which succeed only if the skipped levels added nothing to the
    log."""
    cluster = new_cluster("1", release="4.2").start()
    t = Transcript(cluster, tools)
    for arguments in [
        ("downgrade", "--feature", "metadata.version=28", "--dry-run"),
        ("downgrade", "--feature", "metadata.version=28"),
        ("upgrade", "--feature", "metadata.version=27"),
        ("downgrade", "--feature", "metadata.version=29"),
        ("downgrade", "--unsafe", "--feature", "metadata.version=24"),
        ("downgrade", "--feature", "metadata.version=22", "--dry-run"),
        ("downgrade", "--feature", "metadata.version=22"),
        ("downgrade", "--unsafe", "--feature", "metadata.version=22", "--dry-run"),
        ("downgrade", "--unsafe", "--feature", "metadata.version=22"),
        ("downgrade", "--metadata", "3.9"),
        ("downgrade", "--release-version", "3.8"),
        ("upgrade", "--release-version", "4.1", "--dry-run"),
        ("upgrade", "--feature", "metadata.version=24", "--feature", "metadata.version=25"),
        ("upgrade", "--metadata", "4.0"),
        (
            "downgrade",
            "--feature",
            "metadata.version=24",
            "--feature",
            "group.version=0",
            "--feature",
            "transaction.version=9",
        ),
        ("downgrade", "--feature", "metadata.version=24", "--feature", "group.version=0"),
        ("describe",),
    ]:
        t.step(FEATURES, *arguments, hide=without_epoch if arguments == ("describe",) else lambda text: text)
    t.check("metadata-version")


def test_metadata_log_has_the_same_records(transcript, three, plan_file, tools):
    """Changes to a topic produce the same metadata records as in Kafka, field by field."""
    t, name = transcript, "changed"
    make_topic_at(three, name, {0: [1, 2, 3], 1: [2, 3, 1]}, retention_ms="9000", segment_bytes="1048576")
    topic_id = re.search(
        r"TopicId: (\S+)",
        tools.run(TOPICS, "--bootstrap-server", three.bootstrap, "--describe", "--topic", name).ok().out,
    )[1]
    configure(three.brokers[0], view.TOPIC_CONFIGS, name, {"retention.ms": None})
    configure(three.brokers[0], view.TOPIC_CONFIGS, name, {"min.insync.replicas": "2"})
    tools.run(
        TOPICS,
        "--bootstrap-server",
        three.bootstrap,
        "--alter",
        "--topic",
        name,
        "--partitions",
        "3",
        "--replica-assignment",
        "1:2:3,2:3:1,3:1:2",
    ).ok()
    view.until_whole(three, name, 3)
    plan = plan_file({(name, 0): [2, 3, 1]})
    tools.run(REASSIGN, "--bootstrap-server", three.bootstrap, "--reassignment-json-file", plan, "--execute").ok()
    until("the new order", replicas_are(three, name, 0, [2, 3, 1]))
    tools.run(
        ELECT,
        "--bootstrap-server",
        three.bootstrap,
        "--election-type",
        "preferred",
        "--topic",
        name,
        "--partition",
        "0",
    ).ok()
    until("the leader", lambda: view.partitions(three, name)[0].leader == 2)
    tools.run(TOPICS, "--bootstrap-server", three.bootstrap, "--delete", "--topic", name).ok()

    def records() -> list[str]:
        of_it = f'"name":"{name}"', f'"resourceName":"{name}"', f'"topicName":"{name}"', topic_id
        return [
            text for _, text in metadata_records(tools, three.controllers[0]) if any(mark in text for mark in of_it)
        ]

    until("the deletion in the log", lambda: any("REMOVE_TOPIC" in text for text in records()))
    t.lines += [t._named(text.replace(topic_id, "TOPIC-ID")) for text in records()]
    t.check("metadata-log")


def test_kafkas_tool_reads_the_metadata_log(three, tools):
    """kafka-dump-log --cluster-metadata-decoder prints the same on every controller, including the new topic."""
    make_topic_at(three, "logged", {0: [1, 2, 3], 1: [3, 1, 2]})

    def topic_of(node) -> list[str]:
        return [text for _, text in metadata_records(tools, node) if '"TOPIC_RECORD"' in text and '"logged"' in text]

    def same_everywhere() -> bool:
        seen = [dict(metadata_records(tools, node)) for node in three.controllers]
        common = set.intersection(*map(set, seen))
        assert all(view_[offset] == seen[0][offset] for view_ in seen for offset in common)
        return all(any('"logged"' in text for text in one.values()) for one in seen)

    until("the topic in every controller's log", same_everywhere)
    everything = [text for _, text in metadata_records(tools, three.controllers[0])]
    kinds = {re.search(r'"type":"(\w+)"', text)[1] for text in everything}
    assert {
        "FEATURE_LEVEL_RECORD",
        "REGISTER_CONTROLLER_RECORD",
        "REGISTER_BROKER_RECORD",
        "BROKER_REGISTRATION_CHANGE_RECORD",
        "TOPIC_RECORD",
        "PARTITION_RECORD",
    } <= kinds
    [topic] = topic_of(three.controllers[0])
    topic_id = re.search(r'"topicId":"([\w-]+)"', topic)[1]
    mine = [text for text in everything if '"PARTITION_RECORD"' in text and topic_id in text]
    assert len(mine) == 2
    assert all(re.search(r'"leader":(1|3),"leaderEpoch":0,"partitionEpoch":0', text) for text in mine), mine


@pytest.mark.timeout(900)
def test_adds_and_removes_controllers(new_cluster, tools):
    """KIP-853: a fourth controller joins and becomes a voter. One of the first three leaves the quorum."""
    cluster = new_cluster("3", quorum="dynamic").start()
    fourth = cluster.add(4, "controller", settings.TARGET)
    fourth.begin()
    fourth.wait_started()
    first = cluster.nodes[1]

    def quorum() -> view.Quorum | None:
        return view.quorum(first) or view.quorum(cluster.nodes[2])

    until("the fourth controller to follow", lambda: (q := quorum()) and 4 in q.observers)
    added = (
        tools.run(
            QUORUM, "--bootstrap-server", cluster.bootstrap, "--command-config", str(fourth.config), "add-controller"
        )
        .ok()
        .out
    )
    directory = directory_id(fourth)
    assert f"Added controller 4 with directory id {directory}" in added, added
    until("four voters", lambda: (q := quorum()) and set(q.voters) == {1, 2, 3, 4})
    leaving = next(n for n in cluster.initial if n.number != view.active_controller(cluster))
    identity = ["--controller-id", str(leaving.number), "--controller-directory-id", leaving.directory_id]
    removed = tools.run(QUORUM, "--bootstrap-server", cluster.bootstrap, "remove-controller", *identity).ok().out
    assert f"Removed  KRaft controller {leaving.number} with directory id {leaving.directory_id}" in removed, removed
    until(
        "three voters",
        lambda: (
            (q := view.quorum(next(n for n in cluster.brokers if n is not leaving)))
            and set(q.voters) == {1, 2, 3, 4} - {leaving.number}
        ),
    )
    make_topic(cluster, "after", 1, 3)


def voters(cluster, tools) -> dict[int, str]:
    """Returns the directory ids of the voters by node, as the quorum's leader reports them."""
    printed = tools.run(QUORUM, "--bootstrap-server", cluster.bootstrap, "describe", "--status").ok().out
    listed = json.loads(re.search(r"CurrentVoters:\s+(\[.*\])", printed)[1])
    return {voter["id"]: voter.get("directoryId") for voter in listed}


@pytest.mark.timeout(900)
def test_controller_rejoins_with_a_new_disk(new_cluster, tools):
    """KIP-853 and KIP-1186: static voters are upgraded. One of them loses its disk and replaces its old entry."""
    cluster = new_cluster("3").start()
    upgrade = ["--bootstrap-server", cluster.bootstrap, "upgrade", "--feature", "kraft.version=1"]
    # Voters report their supported versions to a new leader some time after the election.
    until("the upgrade", lambda: tools.run(FEATURES, *upgrade).status == 0)
    until("the new voters", lambda: voters(cluster, tools) == {n.number: directory_id(n) for n in cluster.controllers})
    gone = next(n for n in cluster.controllers if n.number != view.active_controller(cluster))
    gone.kill()
    shutil.rmtree(gone.data)
    if settings.TARGET == "ottla":
        # Kafka's controller follows as an observer. Ottla's becomes a voter again, even with the static configuration.
        gone.begin()
        gone.wait_started()
        until(
            "the voter to return by itself",
            lambda: voters(cluster, tools) == {n.number: directory_id(n) for n in cluster.controllers},
        )
        gone.kill()
        shutil.rmtree(gone.data)
    cluster.quorum, cluster.initial = "dynamic", [n for n in cluster.initial if n is not gone]
    gone.overrides = {"controller.quorum.auto.join.enable": "true"}
    gone.configure()
    gone.begin()
    gone.wait_started()
    until(
        "the new directory to be a voter",
        lambda: voters(cluster, tools) == {n.number: directory_id(n) for n in cluster.controllers},
    )
    make_topic(cluster, "after", 1, 3)
