"""Replicas repair each other's corrupt segments, without an operator."""

import os
from itertools import product

import pytest

from harness.checks.replicas import partition_bytes
from harness.disks import bit_rot, consent, logs
from harness.disks.client import GROUP
from harness.disks.originals import COMPACTED, PLAIN, Originals
from harness.nodes import acls, sasl
from harness.topics import reassign
from harness.wire import requests

pytestmark = pytest.mark.only("ottla", reason="Kafka does not repair corrupt segments")

#: The tests corrupt the replica of a chosen leader or follower. A node that merely stalls must therefore keep its
#: session, or its partitions would permanently move to other leaders.
STEADY = {"broker.session.timeout.ms": "60000"}
SCRUBBED = STEADY | bit_rot.COLD | bit_rot.FAST_SCRUB
ONLY_READS = STEADY | bit_rot.COLD | bit_rot.NO_SCRUB
TOPIC_AUTHORIZATION_FAILED = 29


def filled(machines: bit_rot.CorruptibleMachines, replicas: list[list[int]], topic: str = PLAIN):
    """Returns the original batches and the partitions.
    On all replicas, each partition has a sealed segment that spans several index entries."""
    originals = Originals(machines)
    partitions = originals.create(topic, replicas, segment_bytes=10_000)
    originals.write(partitions, 36 if topic == COMPACTED else 20)
    for partition, numbers in zip(partitions, replicas):
        originals.until_stored([partition], *(machines.nodes[number] for number in numbers))
    return originals, partitions


def spot(node, partition, index: int = 8) -> bit_rot.Spot:
    return bit_rot.spots(node.segments(*partition)[0])[index]


def test_leader_leaves_the_isr_and_is_repaired_when_a_read_fails(tmp_path):
    """In each partition, a different field is corrupt."""
    with bit_rot.CorruptibleMachines(tmp_path, "3", ONLY_READS) as machines:
        leader, (originals, partitions) = machines.nodes[1], filled(machines, [[1, 2, 3]] * len(bit_rot.FIELDS))
        for partition, field in zip(partitions, bit_rot.FIELDS):
            spot(leader, partition).flip(field)
        for partition in partitions:
            originals.read_all(None, partition)
            machines.until(f"another leader of {partition}", lambda: originals.leader(partition) in (2, 3))
            machines.until_logged(leader, f"{bit_rot.name(partition)}: repaired offsets")
        originals.until_healed(partitions)
        machines.until("the metric to return to 0", lambda: machines.metric(leader, "ottla_replicas_corrupt") == 0)
        for metric in ("ottla_log_dir_corruption_found_total", "ottla_log_dir_corruption_repaired_total"):
            assert [machines.metric(node, metric) for node in machines.brokers] == [len(partitions), 0, 0]
        assert not bit_rot.lines(leader, "resyncs from")
        originals.client.insist((), "ElectLeaders", 1, {"ElectionType": 0, "TopicPartitions": None})
        machines.until("node 1 to lead again", lambda: {originals.leader(one) for one in partitions} == {1})


def test_follower_is_repaired_when_scrub_finds_corruption(tmp_path):
    with bit_rot.CorruptibleMachines(tmp_path, "3", SCRUBBED) as machines:
        follower, (originals, partitions) = machines.nodes[2], filled(machines, [[1, 2, 3]] * 2)
        spot(follower, partitions[0]).flip("leader epoch")
        bit_rot.spots(follower.segments(*partitions[1])[-1])[-1].flip("value")
        originals.until_healed(partitions)
        for partition in partitions:
            machines.until_logged(follower, f"{bit_rot.name(partition)}: repaired offsets")
            assert originals.leader(partition) == 1


@pytest.mark.parametrize(
    "fields",
    [
        ("value", "value", "value"),
        pytest.param(("length", "base offset", "leader epoch"), marks=pytest.mark.long),
        pytest.param(("leader epoch", "magic", "length"), marks=pytest.mark.long),
    ],
    ids=", ".join,
)
def test_repairs_all_replicas_when_each_has_other_corruption(tmp_path, fields):
    """The corrupt batches are far apart in the first partition.
    In the others, they are adjacent and lie between the same two index entries."""
    with bit_rot.CorruptibleMachines(tmp_path, "3", SCRUBBED) as machines:
        originals, partitions = filled(machines, [[1, 2, 3]] * 3)
        for node in machines.brokers:
            node.pause()
        for partition, indexes in zip(partitions, [(1, 7, 13), (8, 9, 10), (10, 9, 8)]):
            for node, index, field in zip(machines.brokers, indexes, fields):
                spot(node, partition, index).flip(field)
        for node in machines.brokers:
            node.resume()
        for partition in partitions:
            originals.read_all(None, partition)
        originals.until_healed(partitions)


@pytest.mark.long
def test_resigns_when_elected_during_its_repair(tmp_path):
    """The follower detects its corruption first.
    The leader has the same corruption, and resigns when the follower requests those batches."""
    with bit_rot.CorruptibleMachines(tmp_path, "1+2", ONLY_READS | {"min.insync.replicas": "1"}) as machines:
        (leader, follower), (originals, [partition]) = machines.brokers, filled(machines, [[2, 3]])
        state = lambda: originals.client.partitions(leader, PLAIN)[partition]
        epoch = state()["LeaderEpoch"]
        for node in machines.brokers:
            spot(node, partition).flip("value")
        assert originals.refused(follower, partition)
        machines.until("two elections", lambda: state()["LeaderEpoch"] >= epoch + 2)
        originals.until_in_sync()
        assert state()["LeaderId"] == leader.number


def test_repairs_last_replica_before_a_move_drops_the_other(tmp_path):
    """No client reads the corrupt batches. The remaining replica leads one partition, and follows in the other."""
    with bit_rot.CorruptibleMachines(tmp_path, "3", ONLY_READS) as machines:
        node, (originals, partitions) = machines.nodes[1], filled(machines, [[1, 2], [2, 1]])
        for partition in partitions:
            spot(node, partition).flip("value")
        moves = [{"PartitionIndex": index, "Replicas": [1]} for _, index in partitions]
        body = {"TimeoutMs": 30_000, "Topics": [{"Name": PLAIN, "Partitions": moves}]}
        originals.client.insist((), "AlterPartitionReassignments", 0, body)
        machines.until("the moves", lambda: not any(machines.nodes[2].segments(*one) for one in partitions))
        assert [originals.difference(node, one) for one in partitions] == [None, None]


@pytest.mark.long
def test_follower_gets_in_sync_when_log_ends_in_a_gap(tmp_path):
    """The first salvage fills a gap. The second one finds no segment after it."""
    with bit_rot.CorruptibleMachines(tmp_path, "1+2", ONLY_READS) as machines:
        leader, follower = machines.brokers
        originals, [partition] = filled(machines, [[leader.number]])
        while len(leader.segments(*partition)) < 3:
            originals.write([partition])
        for segment in leader.segments(*partition)[-2:]:
            machines.terminate(leader)
            segment.unlink()
            machines.boot()
            consent.elect_uncleanly(leader, PLAIN)
            originals.client.list_offset(partition, -1)
        moves = [{"PartitionIndex": 0, "Replicas": [follower.number]}]
        body = {"TimeoutMs": 30_000, "Topics": [{"Name": PLAIN, "Partitions": moves}]}
        originals.client.insist((), "AlterPartitionReassignments", 0, body)
        machines.until("the move", lambda: originals.leader(partition) == follower.number)


def test_new_follower_gets_whole_log_when_leader_is_corrupt(tmp_path):
    """Only the fetches of the new follower reach the corrupt batches."""
    fields = ["value", "length", "base offset", "leader epoch"]
    with bit_rot.CorruptibleMachines(tmp_path, "3", ONLY_READS) as machines:
        originals, partitions = filled(machines, [[1, 2]] * len(fields))
        for partition, field in zip(partitions, fields):
            spot(machines.nodes[1], partition).flip(field)
        moves = [{"PartitionIndex": index, "Replicas": [1, 2, 3]} for _, index in partitions]
        body = {"TimeoutMs": 30_000, "Topics": [{"Name": PLAIN, "Partitions": moves}]}
        originals.client.insist((), "AlterPartitionReassignments", 0, body)
        originals.until_healed(partitions)


def test_heals_compacted_log_when_replicas_differ(tmp_path):
    """Node 3 does not compact, so no other node has the batches that are corrupt there.
    Node 1 has corruption between gaps."""
    with bit_rot.CorruptibleMachines(tmp_path, "3", SCRUBBED) as machines:
        originals, partitions = filled(machines, [[3, 1, 2], [1, 2, 3], [1, 3, 2]], COMPACTED)
        nodes = machines.nodes
        for number, partition in product(bit_rot.COMPACTING, partitions):
            originals.until_compacted(nodes[number], partition)
        for partition in partitions[:2]:
            assert (replaced := spot(nodes[3], partition)).batch.base_offset in originals[partition].replaced
            replaced.flip("value")
        spot(nodes[1], partitions[2], 4).flip("base offset")
        for partition in partitions[:2]:
            machines.until_logged(nodes[3], " WARN ", f"{bit_rot.name(partition)} resyncs from its leader")
            originals.read_all(None, partition)
            machines.until_logged(nodes[3], f"{bit_rot.name(partition)} has caught up with its leader")
        originals.until_healed(partitions)


@pytest.mark.long
def test_cancellation_ends_when_only_the_added_log_is_healthy(tmp_path):
    """Only the added replica compacts, so the two others must resync from it."""
    with bit_rot.CorruptibleMachines(tmp_path, "1+4", ONLY_READS | {"min.insync.replicas": "2"}) as machines:
        (added, *remaining, absent), originals = machines.brokers, Originals(machines)
        [partition] = originals.create(COMPACTED, [[3, 4]], segment_bytes=10_000)
        machines.terminate(absent)
        reassign(machines, COMPACTED, {0: [added.number, absent.number]})
        in_sync = lambda: originals.client.partitions(added, COMPACTED)[partition]["IsrNodes"]
        machines.until("the added replica to be in sync", lambda: added.number in in_sync())
        originals.write([partition], 36)
        originals.until_compacted(added, partition)
        for node in remaining:
            spot(node, partition).flip("value")
        reassign(machines, COMPACTED, {0: None})
        machines.until("the cancellation", lambda: not added.segments(*partition))
        originals.read_all(None, partition)


def test_resyncs_when_copies_are_shorter_than_the_corruption(tmp_path):
    """After compaction, the whole logs of nodes 1 and 2 have fewer bytes than node 3 has lost."""
    with bit_rot.CorruptibleMachines(tmp_path, "3", SCRUBBED) as machines:
        originals = Originals(machines)
        [partition] = originals.create(COMPACTED, [[1, 2, 3]], segment_bytes=3000)
        originals.write([partition], 9)
        for number in bit_rot.COMPACTING:
            originals.until_compacted(machines.nodes[number], partition)
        os.truncate(machines.nodes[3].segments(*partition)[0], 20)
        originals.until_healed([partition])


def test_restores_lost_files_of_compacted_log_at_start(tmp_path):
    """Node 3 does not compact, so it keeps three segments. Each partition loses different files."""
    with bit_rot.CorruptibleMachines(tmp_path, "3", ONLY_READS) as machines:
        node, originals = machines.nodes[3], Originals(machines)
        partitions = originals.create(COMPACTED, [[3, 1, 2]] * len(logs.CORRUPTIONS), segment_bytes=2000)
        originals.write(partitions, 13)
        machines.terminate(node)
        for partition, lose in zip(partitions, logs.CORRUPTIONS.values()):
            lose(node.segments(*partition))
        machines.boot()
        originals.until_healed(partitions)


@pytest.mark.parametrize("number", [1, pytest.param(2, marks=pytest.mark.long)], ids=["leader", "follower"])
def test_restores_segments_when_lost_under_running_broker(tmp_path, number):
    losses = [lambda file: os.truncate(file, 1000), lambda file: os.truncate(file, 0), os.unlink]
    with bit_rot.CorruptibleMachines(tmp_path, "3", SCRUBBED) as machines:
        node, (originals, partitions) = machines.nodes[number], filled(machines, [[1, 2, 3]] * 6)
        for partition, (lose, segment) in zip(partitions, [(lose, at) for lose in losses for at in (0, -1)]):
            lose(node.segments(*partition)[segment])
            originals.refused(node, partition)
            originals.read_all(None, partition)
        originals.until_healed(partitions)


def test_keeps_offsets_when_next_coordinator_has_corruption(tmp_path):
    """Node 2 first reads its corrupt replica of `__consumer_offsets` when it becomes the coordinator."""
    offsets, groups = ("__consumer_offsets", 0), {f"group{number}": 100 + number for number in range(10)}
    with bit_rot.CorruptibleMachines(tmp_path, "3", ONLY_READS | {"offsets.topic.num.partitions": "1"}) as machines:
        (first, corrupted, _), (originals, [partition]) = machines.brokers, filled(machines, [[1, 2, 3]])
        client, stored = originals.client, lambda node: partition_bytes(node.data, *offsets)
        client.create(offsets[0], [[1, 2, 3]], {"cleanup.policy": "compact"})
        originals.until_in_sync()
        for group, offset in groups.items():
            client.insist((GROUP, group), *requests.offset_commit(7, group, PLAIN, offset))
        whole = stored(first)
        machines.until("the commits on node 2", lambda: stored(corrupted) == whole)
        spot(corrupted, offsets, 4).flip("value")
        machines.terminate(first)
        assert {group: client.committed_offset(group, partition) for group in groups} == groups
        machines.until_logged(corrupted, "__consumer_offsets-0: repaired offsets")
        machines.boot()
        originals.until_in_sync()
        assert all(stored(node).startswith(whole) for node in machines.brokers)


def test_repairs_when_brokers_have_only_cluster_action(tmp_path):
    """The brokers connect from 127.0.0.1. From there, no consumer may read the topic."""
    # Controllers must reach each other before they know any ACL, so their listener has a super user.
    controllers = sasl.listener("CONTROLLER", ("raft", "secret"), {"raft": "secret"}, ("PLAIN",)) | {
        "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "super.users": "User:raft",
    }
    with bit_rot.CorruptibleMachines(tmp_path, "3", SCRUBBED | acls.PROPERTIES | controllers) as machines:
        leader, (originals, [partition]) = machines.nodes[1], filled(machines, [[1, 2, 3]])
        rules = [acls.acl("cluster-action", "cluster", "kafka-cluster", "127.0.0.1"), acls.acl("all", "topic", "*")]
        originals.client.insist((), "CreateAcls", 3, {"Creations": rules})
        for node in machines.brokers:
            denials = lambda: acls.denials(originals.client.ask(node, *requests.fetch(11, PLAIN)))
            machines.until(f"the ACLs on {node}", lambda: denials() == {TOPIC_AUTHORIZATION_FAILED})
        spot(leader, partition).flip("value")
        originals.until_stored([partition])
        with acls.stranger(leader) as allowed:

            def is_back() -> bool:
                state = requests.only_partition(allowed.ask(*requests.metadata(7, PLAIN)), PLAIN)
                return state["LeaderId"] in (2, 3) and len(state["IsrNodes"]) == 3

            machines.until("another leader, and all replicas in sync", is_back)
