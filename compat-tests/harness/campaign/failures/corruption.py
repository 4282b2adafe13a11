"""Corrupts, truncates and deletes many files on one of three nodes. The cluster must repair them without an operator.

The node is running or has shut down cleanly. No response may contain a wrong byte, no process may exit, and all
replicas must get the written batches back. These failures need no root. meta.properties is left out, because a node
cannot restore its identity.

The corrupted partitions are separate from those of the workload, which runs at the same time. Their files are compared
with the written batches byte for byte by `harness/disks/originals.py`, which the tests of single corruptions also use.
"""

import os
import random
from collections import Counter
from functools import partial
from itertools import product
from pathlib import Path

from harness import settings
from harness.campaign import health
from harness.campaign.failure import Extension, Failure, Form, Needs, Scene, unless_ottla, unless_static
from harness.checks import metrics
from harness.disks import bit_rot, checks, logs
from harness.disks.logs import Partition
from harness.disks.originals import COMPACTED, KAFKA_STORAGE_ERROR, PLAIN, TRANSACTIONS, Originals
from harness.nodes import view
from harness.nodes.cluster import Node

FAMILY = "corruption"
HARMS, ROLES, STATES = ("flipped", "shortened", "removed"), ("leader", "follower"), ("running", "stopped")
SEALED, ACTIVE, TOPIC_ID, EPOCHS = "sealed segment", "active segment", "partition.metadata", "leader-epoch-checkpoint"
CHECKPOINT, METADATA, STORE = "checkpoint file", "metadata log", "RocksDB file"
SNAPSHOT, QUORUM_STATE = "metadata snapshot", "quorum-state"
#: The kinds of files in a partition. A kind is repeated so that it is chosen more often.
PARTITION_FILES = [SEALED] * 3 + [ACTIVE] * 2 + [TOPIC_ID, EPOCHS]
#: The files of a whole node, as patterns below its log dir.
NODE_FILES = {
    CHECKPOINT: ["*-offset-checkpoint"],
    METADATA: ["__cluster_metadata-0/*.log"],
    SNAPSHOT: ["__cluster_metadata-0/*.checkpoint"],
    QUORUM_STATE: ["__cluster_metadata-0/quorum-state"],
    STORE: [f"__cluster_metadata-2147483647/{name}" for name in ("*.sst", "*.log", "MANIFEST-*", "CURRENT")],
}
_PREFERRED = 0
_SNAPSHOT_BYTES = "metadata.log.max.record.bytes.between.snapshots"


class _Originals(Originals):
    def until_in_sync(self) -> None:
        """Unlike the base class, this tolerates the additional topics of the workload."""
        health.until_well(self.machines, "in sync", lambda: health.of_partitions(self.client), settings.PATIENCE)


class Corrupter(Extension):
    """The partitions to corrupt, and the counts of corruptions by file, kind, role and state.

    For a partition's files, `leader` means that the node has led the partition until the corruption. For the other
    files, it means that the node was the active controller."""

    def __init__(self, site):
        super().__init__(site)
        self.cluster = site.cluster
        self.width = site.plan.width
        self.dice = random.Random(site.plan.seed)
        self.originals = _Originals(self.cluster, site.plan.seed, 200)
        self.client = self.originals.client
        self.cells: Counter[tuple[str, str, str, str]] = Counter()
        self._decks: dict[object, list] = {}
        self._fill()

    def _fill(self) -> None:
        """Fills the partitions. Each node leads half as many as a round corrupts."""
        replicas = [[1 + (index + step) % 3 for step in range(3)] for index in range(self.width // 6 * 3)]
        for topic in (PLAIN, COMPACTED, TRANSACTIONS):
            self.originals.create(topic, replicas, segment_bytes=2000 if topic == COMPACTED else 3000)
            self.site.topics.add(topic)
            self.site.self_checked.add(topic)
        self.originals.write(list(self.originals), 14)
        # A clean shutdown writes the checkpoint files, which would otherwise appear only after a minute.
        for node in self.cluster.brokers:
            self.cluster.terminate(node)
            self.cluster.boot()
            self.originals.until_in_sync()

    def before_round(self) -> None:
        """Syncs all disks, so that a failure of another family cannot lose the original batches."""
        self.cluster.sync()

    def after_round(self) -> None:
        self.originals.until_stored(self.originals)
        self.site.figures["corrupted files"] = self.cells.total()
        self.site.figures["kinds of corruption"] = len(self.cells)

    def report(self) -> list[str]:
        columns = list(product(ROLES, STATES))
        rows = [" " * 34 + "".join(f"{f'{role} {state}':>18}" for role, state in columns)]
        for kind, harm in product([*dict.fromkeys(PARTITION_FILES), *NODE_FILES], HARMS):
            counts = "".join(f"{self.cells[kind, harm, *column] or '-':>18}" for column in columns)
            rows.append(f"{kind:24}{harm:10}{counts}")
        return rows

    def close(self) -> None:
        self.client.close()

    # ---- a round

    def play(self, scene: Scene, state: str, node_files: tuple[str, ...], with_partitions: bool) -> None:
        """Corrupts one file of each kind in `node_files`, and perhaps one of each of many partitions."""
        self._elect_preferred()
        role, harm = self._draw((state, node_files), list(product(ROLES, HARMS)))
        victim = scene.victim = self._victim(role)
        leaders = self.cluster.until(f"the metadata of {victim}", lambda: self.client.partitions(victim))
        roles = {partition: ROLES[leaders[partition]["LeaderId"] != victim.number] for partition in self.originals}
        topic_ids = self._topic_ids(victim)
        if state == "stopped":
            self.cluster.terminate(victim)
        for kind in node_files:
            if files := _node_files(victim, kind):
                self._corrupt(files, (kind, harm, role, state))
            else:  # the victim has lost its only snapshot in an earlier round
                assert kind == SNAPSHOT, f"{victim} has no {kind}"
                self.site.figures["files that were not there"] += 1
        chosen = self._choose(roles) if with_partitions else []
        for partition in chosen:
            self._corrupt_partition(victim, partition, roles[partition], state)
        if state == "running":
            self.originals.until_stored(chosen, victim)
            self.originals.until_in_sync()
            # The small files are read only during startup.
            self.cluster.terminate(victim)
        self.cluster.boot()
        self.cluster.until(f"a new connection to {victim}", lambda: self.client.partitions(victim))
        for partition in chosen if state == "stopped" else []:
            self._use(victim, partition)
        self._check(victim, chosen or self.dice.sample(list(self.originals), self.width // 2))
        changed = dict(self._topic_ids(victim).items() - topic_ids.items())
        assert not changed, f"{victim} has not restored {TOPIC_ID}: {changed}"

    def _corrupt_partition(self, victim: Node, partition: Partition, role: str, state: str) -> None:
        kind, harm = self._draw((role, state), list(product(PARTITION_FILES, HARMS)))
        try:
            self._corrupt(_files(victim, partition, kind), (kind, harm, role, state))
        except FileNotFoundError:  # compaction replaces segments, and a newly replicated log may have only one
            self.site.figures["files that were not there"] += 1
        if state == "running":
            self._use(victim, partition)

    def _draw(self, deck: object, cards: list):
        """Draws from a shuffled deck, so that all cells of the matrix fill evenly."""
        self._decks[deck] = self._decks.get(deck) or self.dice.sample(cards, len(cards))
        return self._decks[deck].pop()

    def _victim(self, role: str) -> Node:
        active = self.cluster.until("the active controller", lambda: view.active_controller(self.cluster))
        others = [node for node in self.cluster.brokers if node.number != active]
        other = others[self.dice.random() < 0.5]
        return self.cluster.nodes[active] if role == "leader" else other

    def _choose(self, roles: dict[Partition, str]) -> list[Partition]:
        """Returns the partitions to corrupt, equally many for each role."""
        shuffled = self.dice.sample(list(roles), len(roles))
        pairs = zip(*([partition for partition in shuffled if roles[partition] == role] for role in ROLES))
        return [partition for pair in pairs for partition in pair][: self.width]

    def _corrupt(self, files: list[Path], cell: tuple[str, str, str, str]) -> None:
        """Corrupts one of the files. A segment is hit in a field of a batch, or truncated in or before a batch."""
        (kind, harm, *_), dice = cell, random.Random(self.dice.random())
        filled = [file for file in files if file.stat().st_size]
        if not filled:
            raise FileNotFoundError(f"there is no {kind} to corrupt among {files}")
        file = dice.choice(filled)
        position, bit = dice.randrange(file.stat().st_size), dice.randrange(8)
        if kind in (SEALED, ACTIVE):
            spot = dice.choice(bit_rot.spots(file))
            position = dice.choice(spot.bytes_of(dice.choice(list(bit_rot.FIELDS))) or [spot.position])
            position = spot.position if harm == "shortened" and dice.random() < 0.3 else position
            self.site.notes.append(f"  the next batch has offset {spot.batch.base_offset}, at byte {spot.position}")
        self.site.notes.append(f"{', '.join(cell)}: {file}, byte {position} of {file.stat().st_size}, bit {bit}")
        if harm == "flipped":
            bit_rot.flip(file, position, bit)
        else:
            os.truncate(file, position) if harm == "shortened" else file.unlink()
        self.cells[cell] += 1

    def _use(self, victim: Node, partition: Partition) -> None:
        """Reads a corrupted partition, appends to it first, or leaves it to the scrub."""
        use = self.dice.choice(["read", "read", "write", "nothing"])
        self.site.notes.append(f"  {use}: {bit_rot.name(partition)}")
        if use == "write":
            self.originals.write([partition])
        if use != "nothing":
            code, offset = self.originals.fetch(victim, partition, 0)
            if not code and offset < self.originals[partition].end:
                code, _ = self.originals.fetch(victim, partition, offset)
            self.site.figures["reads refused for corruption"] += code == KAFKA_STORAGE_ERROR
            self.originals.read_all(None, partition)

    def _check(self, victim: Node, partitions: list[Partition]) -> None:
        self.originals.until_stored(partitions, victim)
        self.originals.until_in_sync()
        if bit_rot.lines(victim, "The index store", "is corrupt") or bit_rot.lines(victim, "does not vote"):
            self.cluster.until_voting(victim)
        self._elect_preferred()
        self.originals.until_healed(partitions, victim, None)
        for partition in partitions:
            self._check_epochs(partition)
        self.site.workload.finish()
        checks._until_none(self.cluster, "equal metadata logs", self._metadata_difference)
        checks._until_none(self.cluster, "whole files of the quorum", lambda: self._quorum_corruption(victim))
        for node in self.cluster.brokers:
            self.cluster.until(f"no corrupted replica on {node}", lambda: not self._corrupted_replicas(node))

    def _corrupted_replicas(self, node: Node) -> float:
        return metrics.parse(self.cluster.page(node, "/metrics")[1])[metrics.sample("ottla_replicas_corrupt")]

    def _elect_preferred(self) -> None:
        """Lets the victim lead again, as the leader balancing does after five minutes."""

        def elected() -> bool:
            election = {"ElectionType": _PREFERRED, "TopicPartitions": None, "TimeoutMs": 30_000}
            self.client.ask(self.cluster.brokers[0], "ElectLeaders", 1, election)
            states = [state for node in self.cluster.brokers for state in self.client.partitions(node).values()]
            return all(state["LeaderId"] == state["ReplicaNodes"][0] for state in states)

        self.cluster.until("the preferred leaders", elected)

    def _check_epochs(self, partition: Partition) -> None:
        """Asks the leader where each earlier epoch ends. Consumers and followers would truncate there."""
        written = self.originals[partition].batches
        ends = {a.leader_epoch: b.base_offset for a, b in zip(written, written[1:]) if a.leader_epoch != b.leader_epoch}
        for epoch in list(ends)[-3:]:
            topics = [{"Topic": partition[0], "Partitions": [{"Partition": partition[1], "LeaderEpoch": epoch}]}]
            answer = self.client.insist(partition, "OffsetForLeaderEpoch", 2, {"Topics": topics})
            end = answer["Topics"][0]["Partitions"][0]["EndOffset"]
            # Compaction may have removed the first batches of the next epoch before the leader has replicated the log.
            skipped = set(range(ends[epoch], end)) <= self.originals[partition].replaced
            assert end >= ends[epoch] and skipped, f"epoch {epoch} of {partition} ends at {ends[epoch]}, not at {end}"

    def _metadata_difference(self) -> str | None:
        try:
            found = {node.number: logs.read(node.segments("__cluster_metadata")) for node in self.cluster.brokers}
        except (FileNotFoundError, AssertionError) as error:
            return str(error)
        return logs.disagreement(found, compacted=False)

    def _quorum_corruption(self, victim: Node) -> str | None:
        """Describes corruption that is left in `quorum-state`, or in the snapshot that the next startup would read."""
        states = [[file.read_bytes() for file in _node_files(node, QUORUM_STATE)] for node in self.cluster.brokers]
        if any(state != states[0] for state in states):
            return f"the nodes have different {QUORUM_STATE}: {states}"
        try:
            for file in _node_files(victim, SNAPSHOT):
                logs._parsed(file.read_bytes())
        except AssertionError as error:
            return f"{file}: {error}"
        return None

    def _topic_ids(self, node: Node) -> dict[Partition, bytes | None]:
        files = {partition: _files(node, partition, TOPIC_ID)[0] for partition in self.originals}
        return {partition: file.read_bytes() if file.exists() else None for partition, file in files.items()}


def _files(node: Node, partition: Partition, kind: str) -> list[Path]:
    segments = node.segments(*partition)
    return {SEALED: segments[:-1], ACTIVE: segments[-1:]}.get(kind, [node.data / bit_rot.name(partition) / kind])


def _node_files(node: Node, kind: str) -> list[Path]:
    files = [file for pattern in NODE_FILES[kind] for file in sorted(node.data.glob(pattern))]
    # Startup reads only the newest snapshot.
    return files[-1:] if kind == SNAPSHOT else files


def _unless_three_nodes(plan) -> str | None:
    return None if plan.nodes == "3" else "needs --nodes 3"


def _unless_only_snapshots(plan) -> str | None:
    """Corruption before the newest snapshot stays in the metadata log, so the other failures need a log without one."""
    is_mixed = any(failure in DECK for failure in plan.requested)
    return "cannot be combined with the other failures of corruption" if is_mixed else None


def _failure(name: str, state: str, *node_files: str, with_partitions: bool = False) -> Failure:
    has_snapshots = SNAPSHOT in node_files
    properties = bit_rot.COLD | bit_rot.FAST_SCRUB | {_SNAPSHOT_BYTES: "4096" if has_snapshots else None}
    obstacles = (unless_ottla, _unless_three_nodes, unless_static, *([_unless_only_snapshots] if has_snapshots else []))
    inject = lambda scene: scene.site.extensions[Corrupter].play(scene, state, node_files, with_partitions)
    needs = Needs(uneven_compaction=True, properties=properties, extensions=(Corrupter,))
    return Failure(name, inject, FAMILY, Form.SEQUENCE, needs, overlaps=False, obstacles=obstacles)


_of_many_files = partial(_failure, with_partitions=True)
DECK = [
    _of_many_files("corrupt-running", "running", METADATA, CHECKPOINT, QUORUM_STATE),
    _of_many_files("corrupt-stopped", "stopped", METADATA, CHECKPOINT, QUORUM_STATE),
    # RocksDB has the digests and the end offsets of all logs. Their loss would hide other corruption of the same round.
    _failure("corrupt-rocksdb", "stopped", STORE),
]
FAILURES = [*DECK, *(_failure(f"corrupt-snapshot-{state}", state, SNAPSHOT) for state in STATES)]
