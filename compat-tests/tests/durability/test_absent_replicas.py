"""A replica that was offline for longer than `delete.retention.ms` still gets the tombstones and markers that it
needs."""

import pytest

from harness.disks import checks, logs
from harness.disks.client import Client
from harness.nodes import retention
from harness.nodes.cluster import Node
from harness.topics import reassign
from harness.wire import markers, requests
from harness.wire.raw import build_batch

pytestmark = pytest.mark.only("ottla", reason="Kafka removes tombstones and markers that an absent replica needs")

#: Each filler record begins a new segment.
CONFIG = {
    "cleanup.policy": "compact",
    "delete.retention.ms": "100",
    "min.cleanable.dirty.ratio": "0",
    "internal.segment.bytes": "400",
}
FILLER = b"filler"
#: The values that `read_committed` must give in each topic.
EXPECTED = {"deleted": [], "aborted-then-committed": [b"committed"], "aborted": []}
#: This topic has no absent replica. It gets all kinds of records, and shows when they have expired.
CONTROL = "control"
_PREFERRED = 0


def stored(node: Node, topic: str) -> list[logs.Record] | None:
    """Returns the records in a replica's files. None while compaction replaces files."""
    try:
        return logs.read(node.segments(topic)).records
    except FileNotFoundError, AssertionError:
        return None


def has_only_lasting_records(node: Node, topic: str) -> bool:
    """True if all tombstones, abort markers and aborted records are gone."""
    records = stored(node, topic)
    is_lasting = lambda one: one.key in (FILLER, b"\0\0\0\1") or one.value == b"committed"  # or a commit marker
    return bool(records) and all(map(is_lasting, records))


@pytest.mark.parametrize("absence", ["stopped", pytest.param("paused", marks=pytest.mark.long)])
def test_gives_same_records_when_absent_replica_leads(new_machines, absence):
    machines = new_machines("1+2", overrides=retention.BUSY | markers.UNVERIFIED)
    (absent, other), client, topics = machines.brokers, Client(machines), {*EXPECTED, CONTROL}
    for topic in topics:
        client.create(topic, [[other.number] if topic == CONTROL else [absent.number, other.number]], CONFIG)
    checks.until_in_sync(machines, client, topics)

    def send(topic: str, request) -> None:
        for name in (topic, CONTROL):
            client.insist((name, 0), *request(name))

    def clean(*nodes: Node) -> None:
        """Makes each log dirty, and waits until these nodes have removed a replaced record from it."""
        filler, firsts = lambda topic: client.produce((topic, 0), build_batch([bytes(250)], key=FILLER)), {}
        for topic in topics:
            firsts[topic], _, _ = filler(topic), filler(topic), filler(topic)
        for node in nodes:
            for topic in topics if node is other else EXPECTED:
                offsets = lambda: [record.offset for record in stored(node, topic) or []]
                is_cleaned = lambda found: firsts[topic] + 2 in found and firsts[topic] not in found
                machines.until(f"{node} to compact {topic}", lambda: is_cleaned(offsets()))

    def committed() -> dict[str, list[bytes] | str]:
        """Reads each topic up to the end of the other replica."""
        found = {}
        for topic in EXPECTED:
            checks.read_to(
                machines, client, (topic, 0), machines.until("files", lambda: stored(other, topic))[-1].offset + 1
            )
            if reading := client.read((topic, 0), committed=True):
                visible = [one for one in reading.records if one.offset not in reading.aborted and one.key != FILLER]
                found[topic] = [value for value in {one.key: one.value for one in visible}.values() if value]
            else:
                found[topic] = "a transaction is still open"
        return found

    def until_led_by(leader: Node) -> None:
        def leaders() -> set[int]:
            views = [client.partitions(node) or {} for node in machines.brokers if node.alive() and not node.paused]
            return {view.get((topic, 0), {}).get("LeaderId") for view in views for topic in EXPECTED}

        machines.until(f"{leader} to lead", lambda: leaders() == {leader.number})

    send("deleted", lambda topic: requests.produce(8, topic, build_batch([b"deleted"], key=b"key")))
    send("aborted-then-committed", lambda topic: markers.record(topic, 1, 0, b"first", b"aborted"))
    send("aborted", lambda topic: markers.record(topic, 2, 0, b"second", b"aborted"))

    machines.terminate(absent) if absence == "stopped" else absent.pause()
    client = Client(machines)  # the first client would wait for the paused leader
    until_led_by(other)
    send("deleted", lambda topic: requests.produce(8, topic, build_batch([None], key=b"key")))
    send("aborted-then-committed", lambda topic: markers.marker(topic, 1, commit=False))
    send("aborted-then-committed", lambda topic: markers.record(topic, 1, 1, b"third", b"committed"))
    send("aborted-then-committed", lambda topic: markers.marker(topic, 1, commit=True))
    # Without a new epoch, the producer's last batch would stay as an empty one, and so would its marker.
    send("aborted", lambda topic: markers.marker(topic, 2, commit=False, epoch=1))
    machines.until(
        "the time of the tombstones to pass", lambda: clean(other) or has_only_lasting_records(other, CONTROL)
    )
    clean(other)
    assert committed() == EXPECTED

    machines.boot() if absence == "stopped" else absent.resume()
    checks.until_in_sync(machines, client, topics)
    election = {
        "ElectionType": _PREFERRED,
        "TopicPartitions": [{"Topic": name, "Partitions": [0]} for name in EXPECTED],
    }
    client.insist((), "ElectLeaders", 1, election)
    until_led_by(absent)
    assert committed() == EXPECTED

    def all_are_gone() -> bool:
        clean(absent, other)
        return all(has_only_lasting_records(node, topic) for node in machines.brokers for topic in EXPECTED)

    machines.until("the tombstones and markers to go, now that all replicas have them", all_are_gone)
    assert committed() == EXPECTED


@pytest.mark.long
def test_removes_tombstones_when_dead_replica_is_reassigned(new_machines):
    machines = new_machines("1+2", overrides=retention.BUSY)
    (leader, dead), client, topics = machines.brokers, Client(machines), {"deleted", CONTROL}
    client.create("deleted", [[leader.number, dead.number]], CONFIG)
    client.create(CONTROL, [[leader.number]], CONFIG)
    checks.until_in_sync(machines, client, topics)
    machines.terminate(dead)
    for topic in topics:
        client.produce((topic, 0), build_batch([None], key=b"key"))

    def is_gone(wanted: str) -> bool:
        for topic in topics:
            client.produce((topic, 0), build_batch([bytes(250)], key=FILLER))
        return has_only_lasting_records(leader, wanted)

    machines.until("the time of the tombstones to pass", lambda: is_gone(CONTROL))
    assert b"key" in [record.key for record in machines.until("files", lambda: stored(leader, "deleted"))]
    reassign(machines, "deleted", {0: [leader.number]})
    machines.until("the tombstone to go", lambda: is_gone("deleted"))
