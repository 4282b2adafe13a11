"""Kafka's tools show several log dirs of one broker and move replicas between them."""

import json
import re

import pytest

from harness.checks.commands import BuiltIn
from harness.checks.transcript import LOG_DIRS, REASSIGN, Transcript
from harness.clients.rdkafka import produce, read_all
from harness.nodes.placement import make_topic_at
from harness.nodes.view import BROKER_CONFIGS, configure
from harness.waiting import until

RECORDS = 200


class TwoDirs:
    """A node with two log dirs, and a topic `placed` with one partition in one of them."""

    def __init__(self, cluster, tools, tmp_path):
        self.cluster, self.tools, self.tmp_path = cluster, tools, tmp_path
        self.node = cluster.nodes[1]
        self.dirs = [str(self.node.data), f"{self.node.data}-second"]
        self.node.overrides["log.dirs"] = ",".join(self.dirs)
        self.node.configure()
        cluster.start()
        make_topic_at(cluster, "placed", {0: [1]})
        produce(cluster.bootstrap, "placed", [{"value": f"{n:01000}", "partition": 0} for n in range(RECORDS)])
        self.here = self.where()[0][0]
        self.there = next(d for d in self.dirs if d != self.here)
        self.transcript = Transcript(cluster, tools)
        # The longer path comes first. One path is a prefix of the other.
        named = {self.here: "HERE", self.there: "THERE"}
        names = self.transcript.names | named
        self.transcript.names = {d: names[d] for d in sorted(names, key=len, reverse=True)}

    def where(self) -> list[tuple[str, bool]]:
        """Returns the log dirs that have the partition, and whether each is an unfinished copy."""
        seen = json.loads(
            self.tools.run(
                LOG_DIRS, "--bootstrap-server", self.cluster.bootstrap, "--describe", "--topic-list", "placed"
            )
            .ok()
            .out.strip()
            .splitlines()[-1]
        )
        dirs = seen["brokers"][0]["logDirs"]
        return sorted((d["logDir"], p["isFuture"]) for d in dirs for p in d["partitions"])

    def plan(self, log_dir: str) -> str:
        file = self.tmp_path / "t.json"
        partition = {"topic": "placed", "partition": 0, "replicas": [1], "log_dirs": [log_dir]}
        file.write_text(json.dumps({"version": 1, "partitions": [partition]}))
        return str(file)

    def execute(self, log_dir: str, *more: str) -> None:
        self.transcript.step(
            REASSIGN, "--reassignment-json-file", self.plan(log_dir), "--execute", *more, hide=self.hidden
        )

    def verify(self, log_dir: str) -> None:
        self.transcript.step(REASSIGN, "--reassignment-json-file", self.plan(log_dir), "--verify", hide=self.hidden)

    @staticmethod
    def hidden(text: str) -> str:
        return re.sub(r"\d{4}-\d\d-\d\d \S+", "TIME", text)


@pytest.fixture
def two_dirs(new_cluster, tools, tmp_path):
    return TwoDirs(new_cluster("1"), tools, tmp_path)


def test_replicas_move_between_log_dirs(new_cluster, reassigning, tmp_path):
    t = TwoDirs(new_cluster("1"), reassigning, tmp_path)
    t.verify(t.here)
    t.execute(t.there)
    until("the replica to be in the new dir", lambda: t.where() == [(t.there, False)])
    t.verify(t.there)
    # The move is so slow that it can be cancelled before it ends.
    t.execute(t.here, "--replica-alter-log-dirs-throttle", "2000")
    until("the copy to begin", lambda: t.where() == sorted([(t.there, False), (t.here, True)]))
    t.verify(t.here)
    t.execute(t.there)
    until("the copy to be deleted", lambda: t.where() == [(t.there, False)])
    t.execute("/nowhere")
    t.transcript.check("log-dirs-moved")
    values = [message.value() for message in read_all(t.cluster.bootstrap, "placed")]
    assert values == [f"{n:01000}".encode() for n in range(RECORDS)]


def test_cancels_a_move_between_log_dirs(two_dirs):
    t = two_dirs
    t.transcript.tools = BuiltIn("kafka-reassign-partitions", t.tools)
    t.execute(t.there, "--replica-alter-log-dirs-throttle", "2000")
    until("the copy to begin", lambda: t.where() == sorted([(t.here, False), (t.there, True)]))
    printed = t.transcript.step(REASSIGN, "--reassignment-json-file", t.plan(t.there), "--cancel")
    assert f"Successfully started moving log directory to {t.here} for replica placed-0 with broker 1" in printed
    until("the copy to be deleted", lambda: t.where() == [(t.here, False)])
    printed = t.transcript.step(REASSIGN, "--reassignment-json-file", t.plan(t.there), "--verify")
    assert f"Partition placed-0 on broker 1 is not being moved from log dir {t.here} to {t.there}." in printed


def test_move_continues_after_a_restart(two_dirs):
    t = two_dirs
    t.execute(t.there, "--replica-alter-log-dirs-throttle", "2000")
    until("the copy to begin", lambda: t.where() == sorted([(t.here, False), (t.there, True)]))
    t.node.kill()
    t.cluster.start()
    configure(t.node, BROKER_CONFIGS, "1", {"replica.alter.log.dirs.io.max.bytes.per.second": None})
    until("the replica to be in the new dir", lambda: t.where() == [(t.there, False)])
    values = [message.value() for message in read_all(t.cluster.bootstrap, "placed")]
    assert values == [f"{n:01000}".encode() for n in range(RECORDS)]
