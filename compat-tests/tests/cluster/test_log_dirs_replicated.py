"""Replicated partitions move between log dirs under load. No send fails, and no record is lost or different."""

import json
import re
from pathlib import Path

import pytest

from harness import settings
from harness.checks import balance, replicas
from harness.checks.history import anomalies
from harness.checks.transcript import REASSIGN, metadata_records
from harness.clients.load import Load, Plan
from harness.clients.rdkafka import produce
from harness.nodes import view
from harness.nodes.log_dirs import second_dir, start_with_two_dirs
from harness.nodes.placement import make_topic_at
from harness.topics import GROUP, TOPIC, reassign
from harness.waiting import until

#: The topic has several segments before the load begins, so that a move copies more than the active one.
BEFORE, SIZE = 4000, 1000


class Placed:
    """A cluster with two log dirs per node, and a topic under load."""

    def __init__(self, cluster, tools, tmp_path):
        self.cluster, self.tools, self.tmp_path = cluster, tools, tmp_path

    def where(self) -> dict[tuple[int, int], list[tuple[Path, bool]]]:
        """Returns the log dirs of each replica by partition and broker, and whether each is an unfinished copy."""
        found: dict[tuple[int, int], list[tuple[Path, bool]]] = {}
        for node in self.cluster.brokers:
            for path, log_dir in balance.log_dirs(node).items():
                by_topic = {topic["Name"]: topic["Partitions"] for topic in log_dir["Topics"]}
                for one in by_topic.get(TOPIC, []):
                    found.setdefault((one["PartitionIndex"], node.number), []).append((Path(path), one["IsFutureKey"]))
        return found

    def other_dir(self, partition: int, broker: int) -> Path:
        """Returns the log dir of a broker that does not have the replica."""
        node = self.cluster.nodes[broker]
        [(here, _)] = self.where()[partition, broker]
        return second_dir(node) if here == node.data else node.data

    def move(self, partition: int, places: dict[int, Path | None]) -> None:
        """Reassigns a partition to these brokers, with a log dir for some of them. Waits until everything is done."""
        before = self.where()
        dirs = [str(place or "any") for place in places.values()]
        plan = {"topic": TOPIC, "partition": partition, "replicas": list(places), "log_dirs": dirs}
        file = self.tmp_path / "move.json"
        file.write_text(json.dumps({"version": 1, "partitions": [plan]}))
        arguments = ["--bootstrap-server", self.cluster.bootstrap, "--reassignment-json-file", str(file), "--execute"]
        # By default, the tool gives a broker only 10 s to create its new replica.
        self.tools.run(REASSIGN, *arguments, "--timeout", str(int(1000 * settings.PATIENCE))).ok()

        def moved() -> bool:
            seen = {broker: held for (index, broker), held in self.where().items() if index == partition}
            wanted = {
                broker: [(place, False)] if place else before[partition, broker] for broker, place in places.items()
            }
            return seen == wanted

        until(f"the replicas of partition {partition} in {dirs}", moved)
        until(
            "no reassignment left", lambda: set(view.partitions(self.cluster, TOPIC)[partition].replicas) == set(places)
        )
        until("the new directories in the metadata", lambda: self.recorded() == self.expected())

    def recorded(self) -> dict[tuple[int, int], str]:
        """Returns the last directory id of each replica in the metadata log, by partition and broker."""
        topic_id, holders, found = None, {}, {}
        for _, text in metadata_records(self.tools, self.cluster.controllers[0]):
            record = json.loads(text)
            data = record["data"]
            if record["type"] == "TOPIC_RECORD" and data["name"] == TOPIC:
                topic_id = data["topicId"]
            if record["type"] in ("PARTITION_RECORD", "PARTITION_CHANGE_RECORD") and data["topicId"] == topic_id:
                index = data["partitionId"]
                holders[index] = data.get("replicas") or holders[index]
                if data.get("directories"):
                    found = {key: value for key, value in found.items() if key[0] != index}
                    found |= {
                        (index, broker): one for broker, one in zip(holders[index], data["directories"], strict=True)
                    }
        return found

    def expected(self) -> dict[tuple[int, int], str]:
        """Returns the directory ids that `recorded` should have, based on where the replicas actually are."""
        held = {key: places[0][0] for key, places in self.where().items()}
        return {
            key: re.search(r"^directory\.id=(\S+)", (place / "meta.properties").read_text(), re.MULTILINE)[1]
            for key, place in held.items()
        }

    def lengths(self) -> dict[int, set[int]]:
        """Returns the lengths of the replicas by partition."""
        found: dict[int, set[int]] = {}
        for (index, _), [(place, _)] in self.where().items():
            found.setdefault(index, set()).add(len(replicas.partition_bytes(place, TOPIC, index)))
        return found

    def judge(self, load: Load) -> None:
        """Checks that no send failed, no record is lost, and all replicas are equal byte for byte."""
        history = load.finish()
        until("equal replicas", lambda: all(len(sizes) == 1 for sizes in self.lengths().values()))
        for (index, broker), [(place, _)] in self.where().items():
            batches = replicas.stored(replicas.partition_bytes(place, TOPIC, index))
            history.replicas.setdefault(index, {})[broker] = batches
            assert sum(len(batch.records) for batch in batches) > BEFORE
        found = anomalies(history)
        assert history.acked and not found, "\n".join([*map(str, found), load.words()])
        for index, holders in history.replicas.items():
            held = {replicas.partition_bytes(self.where()[index, broker][0][0], TOPIC, index) for broker in holders}
            assert len(held) == 1, f"the replicas of partition {index} differ"


@pytest.fixture
def placed(new_cluster, tools, tmp_path):
    cluster = new_cluster("3", overrides={"auto.leader.rebalance.enable": "false"})
    start_with_two_dirs(cluster)
    return Placed(cluster, tools, tmp_path)


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.timeout(600)
def test_replicas_move_between_log_dirs_under_load(placed, tmp_path):
    """Moves the leader's replica, a follower's replica, and one to a chosen log dir of another broker."""
    t = placed
    make_topic_at(t.cluster, TOPIC, {0: [1, 2, 3], 1: [2, 1, 3]}, segment_bytes="1048576")
    # One broker has no replica of the second partition. The numbers of replicas must be equal when a topic is created.
    reassign(t.cluster, TOPIC, {1: [2, 1]})
    until("two replicas", lambda: {key for key in t.where() if key[0] == 1} == {(1, 1), (1, 2)})
    # The records have the format of the load's producers.
    produce(
        t.cluster.bootstrap,
        TOPIC,
        [{"value": f"9 {n:0{SIZE}}", "partition": p} for n in range(BEFORE) for p in (0, 1)],
        acks="all",
    )
    load = Load(Plan(t.cluster.bootstrap, TOPIC, 2, str(tmp_path / "load.log"), group=GROUP))
    try:
        until("the load", load.begun)
        t.move(0, {1: t.other_dir(0, 1), 2: t.other_dir(0, 2), 3: None})
        # The leader's replica moves back with the new records, and the third replica moves, too.
        t.move(0, {1: t.other_dir(0, 1), 2: None, 3: t.other_dir(0, 3)})
        # The replica moves to another broker and back, so that each of the broker's log dirs is named once. The
        # leader's replica moves in the second step.
        for there in (second_dir(t.cluster.nodes[3]), t.cluster.nodes[3].data):
            t.move(1, {2: None, 3: there})
            t.move(1, {2: t.other_dir(1, 2), 1: t.cluster.nodes[1].data})
        view.until_whole(t.cluster, TOPIC, 2)
        t.judge(load)
    finally:
        load.process.kill()
