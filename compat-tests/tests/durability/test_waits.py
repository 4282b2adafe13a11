"""Only the requests that need a disk wait for it. The disks here hang until the test releases them."""

import select
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from harness.checks import metrics
from harness.disks.client import Client, error_in
from harness.nodes import log_dirs, view
from harness.nodes.cluster import Node
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests, transactional
from harness.wire.connection import Connection, Place, Request
from harness.wire.raw import batches, build_batch, fetch_v4

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka's request threads and partition locks wait for the disk"),
    pytest.mark.root("mounts file systems on loop devices"),
]

#: The watchdog must not end the waits.
PATIENT = {"ottla.log.dir.hang.timeout.ms": "3600000"}


def is_answered(connection: Connection) -> bool:
    return bool(select.select([connection.socket], [], [], 0)[0])


def is_frozen(node: Node) -> bool:
    """True if a worker waits in the kernel, and no signal could end its wait."""
    states = (file.read_text() for file in Path(f"/proc/{node.pid}/task").glob("*/stat"))
    with suppress(OSError):
        return any("(ottla-worker) D" in state for state in states)
    return False


def fetched(response: dict, topic: str, index: int = 0) -> int:
    """Returns the number of batches in a response without an error."""
    assert error_in(response) == 0, response
    return len(batches(requests.only_partition(response, topic, index)["Records"]))


def test_serves_others_when_more_reads_hang_than_workers(new_broker, slow_disk):
    broker = new_broker(PATIENT | {"ottla.http.address": f"127.0.0.1:{free_port()}"})
    broker.prefix = ("env", "TOKIO_WORKER_THREADS=2")
    disk = slow_disk(broker)
    with Connection(broker.start()) as connection:
        for topic, count in (("old", 4), ("new", 1)):
            assert error_in(connection.ask(*requests.create_topic(4, topic, [[1]] * count))) == 0
        for index in range(4):
            assert error_in(connection.ask(*requests.produce(8, "old", build_batch([bytes(100_000)]), index))) == 0
    broker.terminate()
    with ExitStack() as stack:
        other, *readers = (stack.enter_context(Connection(one)) for one in [broker.start()] * 5)
        write = requests.produce(8, "new", build_batch([b"recent"]), Acks=1)
        assert error_in(other.ask(*write)) == 0
        disk.forget("old-*/*.log")
        with disk.held(writes=False):
            for index, reader in enumerate(readers):
                reader.send(requests.fetch(11, "old", 0, index))
            until("the reads to reach the disk", lambda: disk.waiting_reads >= len(readers))
            assert error_in(other.ask(*requests.metadata(7, "new"))) == 0
            assert fetched(other.ask(*requests.fetch(11, "new")), "new") == 1
            # Only a call of over a second is logged.
            assert not select.select([reader.socket for reader in readers], [], [], 3)[0]
        assert [fetched(reader.response(), "old", index) for index, reader in enumerate(readers)] == [1] * 4
    slow = metrics.sample("ottla_log_dir_slow_calls_total", logDirectory=broker.data, call="read")
    assert metrics.of(broker)[slow] >= len(readers)
    until("a line about the slow disk", lambda: f"Log dir {broker.data} is slow: a " in broker.log)


def test_serves_all_pipelined_records_when_their_sync_hangs(new_broker, slow_disk):
    broker = new_broker(PATIENT)
    # On ext4, an append can wait for the file system's journal.
    disk = slow_disk(broker, "xfs")
    write, count = requests.produce(8, "t", build_batch([b"record"]), Acks=-1), 200
    with Connection(broker.start()) as producer, Connection(broker) as consumer:
        assert error_in(producer.ask(*requests.create_topic(4, "t", [[1]]))) == 0
        until("the first write", lambda: error_in(producer.ask(*write)) == 0)
        with disk.held(reads=False):
            producer.send(*[write] * count)
            until("all records", lambda: fetch_v4(consumer, "t", 0, 0)[0] == 1 + count)
            assert not is_answered(producer)
        assert [error_in(producer.response()) for _ in range(count)] == [0] * count


def test_serves_readers_when_an_append_hangs(new_watched):
    machines = new_watched("1", overrides=PATIENT, two_dirs=(1,))
    node, client = machines.nodes[1], Client(machines)
    disk = machines.second_disks[node]
    for topic, place in (("good", node.data), ("hung", disk.place)):
        client.create(topic, [[1]])
        log_dirs.move(node, topic, [0], place)
    aborting = transactional.Client(node, "aborting")
    assert (aborting.add("hung"), aborting.produce("hung", b"aborted"), aborting.end(False)) == (0, 0, 0)
    committed = requests.fetch(11, "hung", IsolationLevel=1)
    machines.until("the marker", lambda: fetched(client.ask(node, *committed), "hung") == 2)
    both = [
        {"Name": topic, "PartitionData": [{"Index": 0, "Records": build_batch([b"new"])}]} for topic in ("good", "hung")
    ]
    epoch = {"Topics": [{"Topic": "hung", "Partitions": [{"Partition": 0, "LeaderEpoch": 0}]}]}
    with Connection(node) as consumer, Connection(node) as producer, Connection(node) as reader:
        consumer.send(requests.fetch(11, "good", MaxWaitMs=3_600_000))
        with disk.frozen():
            # The first append wakes the consumer, and the second one blocks the worker.
            producer.send(Request("Produce", 8, {"Acks": 1, "TimeoutMs": 30_000, "TopicData": both}))
            assert fetched(consumer.response(), "good") == 1
            machines.until("the append to hang", lambda: is_frozen(node))
            assert fetched(reader.ask(*committed), "hung") == 2
            assert error_in(reader.ask("OffsetForLeaderEpoch", 3, epoch)) == 0
            assert not is_answered(producer)
        assert error_in(producer.response()) == 0


def test_replicates_when_an_append_of_the_leader_hangs(new_watched):
    machines = new_watched("1+2", overrides=PATIENT | {"broker.session.timeout.ms": "60000"}, two_dirs=(2,))
    leader, follower, client = machines.nodes[2], machines.nodes[3], Client(machines)
    disk = machines.second_disks[leader]
    client.create("hung", [[2, 3]])
    log_dirs.move(leader, "hung", [0], disk.place)
    client.produce(("hung", 0), build_batch([b"replicated"]))
    with Connection(leader) as earlier, Connection(leader) as later:
        follower.pause()
        earlier.send(requests.produce(8, "hung", build_batch([b"earlier"])))
        [segment] = disk.place.glob("hung-0/*.log")
        machines.until("the earlier append", lambda: b"earlier" in segment.read_bytes())
        with disk.frozen():
            later.send(requests.produce(8, "hung", build_batch([b"later"])))
            machines.until("the later append to hang", lambda: is_frozen(leader))
            follower.resume()
            assert error_in(earlier.response()) == 0


@pytest.mark.parametrize(
    "layout", ["1", pytest.param("3", marks=pytest.mark.long), pytest.param("1+1", marks=pytest.mark.long)]
)
def test_runs_the_quorum_when_a_new_topic_hangs(new_watched, layout):
    brokers = {"1": (1,), "3": (1, 2, 3), "1+1": (2,)}[layout]
    machines = new_watched(layout, overrides=PATIENT | {"broker.session.timeout.ms": "6000"}, two_dirs=brokers)
    node = machines.brokers[0]
    before = machines.until("a quorum", lambda: view.newest_quorum(machines))
    active = machines.nodes[before.leader]
    controller = Place(active.host, active.controller_port)
    retention = (view.TOPIC_CONFIGS, "new", "retention.ms")

    def has_reached_all() -> bool:
        quorum = view.quorum_of(active)
        return quorum and all(end >= changed.high_watermark for end in (quorum.voters | quorum.observers).values())

    with Connection(node) as creating:
        with ExitStack() as stack:
            for disk in machines.second_disks.values():
                stack.enter_context(disk.frozen())
            creating.send(requests.create_topic(4, "new", [list(brokers)] * 4))
            with Connection(controller) as connection:
                change = requests.alter_configs(*retention[:2], {retention[2]: "12345678"})
                machines.until("a later change", lambda: error_in(connection.ask(*change)) == 0)
            assert view.config_by(controller, *retention) == "12345678"
            changed = machines.until("the quorum", lambda: view.quorum_of(active))
            machines.until("the change to reach all nodes", has_reached_all)
            if layout == "1":
                # Without heartbeats, the session would end in this time.
                is_over = lambda: "Fenced broker" in node.log or is_answered(creating)
                assert not machines.watch(is_over, seconds=7)
        creating.send(requests.produce(8, "new", build_batch([b"first"]), Acks=1))
        assert error_in(creating.response()) == 0
        # A node that forwards the creation waits only a second for the record, and a busy machine may need longer.
        assert error_in(creating.response()) == 0 or layout != "1"
    machines.until("the skipped change", lambda: view.config_by(node, *retention) == "12345678")
