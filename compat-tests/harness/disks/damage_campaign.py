"""Damages the files of one node of three, round after round. The cluster must heal without an operator.

A round flips bits in many files of one node, shortens files and removes files. The node runs, or has stopped cleanly.
No response may have a wrong byte, and no process may end. After each round, all replicas must have the written batches.
The first anomaly ends the campaign with status 1. Its directory then has evidence.txt, and each node's files.

The counts form a matrix. For a partition's files, `leader` means that the node has led the partition until the damage.
For the other files, it means that the node was the active controller.
meta.properties is left out, because a node cannot restore its identity.

This needs no root. OTTLA_BIN names a binary to use instead of a new build.
"""

import argparse
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import cycle, product
from pathlib import Path

from harness.disks import checks, logs, rot
from harness.disks.logs import Partition
from harness.disks.originals import COMPACTED, KAFKA_STORAGE_ERROR, PLAIN, TRANSACTIONS, Originals
from harness.nodes import view
from harness.nodes.cluster import Node

HARMS, ROLES, STATES = ("flipped", "shortened", "removed"), ("leader", "follower"), ("running", "stopped")
SEALED, ACTIVE, TOPIC_ID, EPOCHS = "sealed segment", "active segment", "partition.metadata", "leader-epoch-checkpoint"
CHECKPOINT, METADATA, STORE = "checkpoint file", "metadata log", "RocksDB file"
SNAPSHOT, QUORUM_STATE = "metadata snapshot", "quorum-state"
#: The files of a partition, and how often each is in a shuffled deck.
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
_MANY_SNAPSHOTS = {"metadata.log.max.record.bytes.between.snapshots": "4096"}


@dataclass
class Outcome:
    """The damages by (file, harm, role, state), other figures, and the anomaly that ended the campaign."""

    cells: Counter = field(default_factory=Counter)
    figures: Counter = field(default_factory=Counter)
    anomaly: str | None = None

    def report(self) -> str:
        """Returns the matrix, the figures and the anomaly."""
        columns = list(product(ROLES, STATES))
        rows = [" " * 34 + "".join(f"{f'{role} {state}':>18}" for role, state in columns)]
        for kind, harm in product([*dict.fromkeys(PARTITION_FILES), *NODE_FILES], HARMS):
            counts = "".join(f"{self.cells[kind, harm, *column] or '-':>18}" for column in columns)
            rows.append(f"{kind:24}{harm:10}{counts}")
        figures = ", ".join(f"{name} {number}" for name, number in sorted(self.figures.items()))
        return "\n".join([*rows, f"damages {self.cells.total()}, {figures}", f"anomaly: {self.anomaly or 'none'}"])


def run(
    directory: Path,
    damages: int,
    seed: int,
    width: int = 54,
    say: Callable[[str], None] = print,
    snapshots: bool = False,
) -> Outcome:
    """Runs rounds until that number of damages, or the first anomaly. A round damages up to `width` partitions.

    With `snapshots`, the nodes write many metadata snapshots, and the rounds damage only these. Otherwise there are
    none, because damage before the newest one stays in the metadata log."""
    with rot.Rotting(directory, "3", rot.COLD | rot.FAST_SCRUB | (_MANY_SNAPSHOTS if snapshots else {})) as machines:
        campaign = Campaign(machines, damages, seed, width, snapshots)
        try:
            campaign.run(say)
        except AssertionError as error:
            campaign.outcome.anomaly = str(error)
            (directory / "evidence.txt").write_text("\n".join([*campaign.notes, str(error), ""]))
    return campaign.outcome


class Campaign:
    """The rounds on one cluster. Each round begins with whole replicas and the preferred leaders."""

    def __init__(self, machines: rot.Rotting, damages: int, seed: int, width: int, snapshots: bool):
        self.machines, self.damages, self.width, self.snapshots = machines, damages, width, snapshots
        # RocksDB has the digests and the ends of all logs. Their loss would hide other damage of the same round.
        rounds = dict.fromkeys(STATES, [METADATA, CHECKPOINT, QUORUM_STATE]) | {STORE: [STORE]}
        #: The kinds of node files that each kind of round damages.
        self._rounds = dict.fromkeys(STATES, [SNAPSHOT]) if snapshots else rounds
        self.dice, self.originals, self.outcome = random.Random(seed), Originals(machines, seed, 200), Outcome()
        self.client = self.originals.client
        self.notes: list[str] = []
        self._decks: dict[object, list] = {}

    def run(self, say: Callable[[str], None]) -> None:
        self._prepare()
        for number, kind in enumerate(cycle(self._rounds), 1):
            if not self._left():
                return
            began = time.monotonic()
            role, harm = self._draw(kind, list(product(ROLES, HARMS)))
            victim = self._victim(role)
            self.notes.append(title := f"round {number}: {kind}, node {victim.number}")
            self._round(victim, kind, role, harm)
            say(f"{title}: {self.outcome.cells.total()} damages, {time.monotonic() - began:.1f} s")

    def _prepare(self) -> None:
        """Fills the partitions. Each node leads half as many as a round damages."""
        replicas = [[1 + (index + step) % 3 for step in range(3)] for index in range(self.width // 6 * 3)]
        for topic in (PLAIN, COMPACTED, TRANSACTIONS):
            self.originals.create(topic, replicas, segment_bytes=2000 if topic == COMPACTED else 3000)
        self.originals.write(list(self.originals), 14)
        # A clean stop writes the checkpoint files, which else appear only after a minute.
        for node in self.machines.brokers:
            self.machines.terminate(node)
            self.machines.boot()
            self.originals.until_in_sync()
        self._elect_preferred()
        self.originals.until_stored(self.originals)

    def _left(self) -> int:
        return self.damages - self.outcome.cells.total()

    def _draw(self, deck: object, cards: list):
        """Draws from a shuffled deck, so that all cells of the matrix fill evenly."""
        self._decks[deck] = self._decks.get(deck) or self.dice.sample(cards, len(cards))
        return self._decks[deck].pop()

    def _victim(self, role: str) -> Node:
        active = self.machines.until("the active controller", lambda: view.active_controller(self.machines))
        others = [node for node in self.machines.brokers if node.number != active]
        other = others[self.dice.random() < 0.5]
        return self.machines.nodes[active] if role == "leader" else other

    # ---- a round

    def _round(self, victim: Node, kind: str, role: str, harm: str) -> None:
        state, leaders = "running" if kind == "running" else "stopped", self.client.partitions(victim)
        roles = {partition: ROLES[leaders[partition]["LeaderId"] != victim.number] for partition in self.originals}
        topic_ids = self._topic_ids(victim)
        if state == "stopped":
            self.machines.terminate(victim)
        for file_kind in self._rounds[kind][: self._left()]:
            if files := _node_files(victim, file_kind):
                self._damage(files, (file_kind, harm, role, state))
            else:  # the victim has lost its only snapshot in an earlier round
                assert file_kind == SNAPSHOT, f"{victim} has no {file_kind}"
                self.outcome.figures["files that were not there"] += 1
        damaged = [] if kind == STORE or self.snapshots else self._choose(roles)
        for partition in damaged:
            file_kind, harm = self._draw((roles[partition], state), list(product(PARTITION_FILES, HARMS)))
            try:
                self._damage(_files(victim, partition, file_kind), (file_kind, harm, roles[partition], state))
            except FileNotFoundError:  # compaction replaces segments, and a fresh copy may have only one
                self.outcome.figures["files that were not there"] += 1
            if state == "running":
                self._use(victim, partition)
        if state == "running":
            self.originals.until_stored(damaged, victim)
            self.originals.until_in_sync()
            # Only a start reads the small files.
            self.machines.terminate(victim)
        self.machines.boot()
        self.machines.until(f"a new connection to {victim}", lambda: self.client.partitions(victim))
        for partition in damaged if state == "stopped" else []:
            self._use(victim, partition)
        self._check(victim, damaged or self.dice.sample(list(self.originals), self.width // 2))
        changed = dict(self._topic_ids(victim).items() - topic_ids.items())
        assert not changed, f"{victim} has not restored {TOPIC_ID}: {changed}"

    def _choose(self, roles: dict[Partition, str]) -> list[Partition]:
        """Returns the partitions to damage, equally many for each role."""
        shuffled = self.dice.sample(list(roles), len(roles))
        pairs = zip(*([partition for partition in shuffled if roles[partition] == role] for role in ROLES))
        return [partition for pair in pairs for partition in pair][: min(self.width, self._left())]

    def _damage(self, files: list[Path], cell: tuple[str, str, str, str]) -> None:
        """Damages one of the files. A segment is hit in a field of a batch, or cut in or before a batch."""
        (kind, harm, *_), dice = cell, random.Random(self.dice.random())
        filled = [file for file in files if file.stat().st_size]
        if not filled:
            raise FileNotFoundError(f"there is no {kind} to damage among {files}")
        file = dice.choice(filled)
        position, bit = dice.randrange(file.stat().st_size), dice.randrange(8)
        if kind in (SEALED, ACTIVE):
            spot = dice.choice(rot.spots(file))
            position = dice.choice(spot.bytes_of(dice.choice(list(rot.FIELDS))) or [spot.position])
            position = spot.position if harm == "shortened" and dice.random() < 0.3 else position
            self.notes.append(f"  the next batch has offset {spot.batch.base_offset}, at byte {spot.position}")
        self.notes.append(f"{', '.join(cell)}: {file}, byte {position} of {file.stat().st_size}, bit {bit}")
        if harm == "flipped":
            rot.flip(file, position, bit)
        else:
            os.truncate(file, position) if harm == "shortened" else file.unlink()
        self.outcome.cells[cell] += 1

    def _use(self, victim: Node, partition: Partition) -> None:
        """Reads a damaged partition, appends to it first, or leaves it to the scrub."""
        use = self.dice.choice(["read", "read", "write", "nothing"])
        self.notes.append(f"  {use}: {rot.name(partition)}")
        if use == "write":
            self.originals.write([partition])
        if use != "nothing":
            code, offset = self.originals.fetch(victim, partition, 0)
            if not code and offset < self.originals[partition].end:
                code, _ = self.originals.fetch(victim, partition, offset)
            self.outcome.figures["reads refused for damage"] += code == KAFKA_STORAGE_ERROR
            self.originals.read_all(None, partition)

    def _check(self, victim: Node, partitions: list[Partition]) -> None:
        self.originals.until_stored(partitions, victim)
        self.originals.until_in_sync()
        if rot.lines(victim, "The index store", "is damaged") or rot.lines(victim, "does not vote"):
            self.machines.until_voting(victim)
        self._elect_preferred()
        self.originals.until_healed(partitions, victim, None)
        self.originals.until_stored(self.originals)
        for partition in partitions:
            self._check_epochs(partition)
        checks._until_none(self.machines, "equal metadata logs", self._metadata_difference)
        checks._until_none(self.machines, "whole files of the quorum", lambda: self._quorum_damage(victim))
        for node in self.machines.brokers:
            self.machines.until(
                f"no damage on {node}", lambda: not self.machines.metric(node, "ottla_replicas_damaged")
            )
        self.outcome.figures["rounds"] += 1

    def _elect_preferred(self) -> None:
        """Lets the victim lead again, as the leader balancing does after five minutes."""

        def elected() -> bool:
            election = {"ElectionType": _PREFERRED, "TopicPartitions": None, "TimeoutMs": 30_000}
            self.client.ask(self.machines.brokers[0], "ElectLeaders", 1, election)
            states = [state for node in self.machines.brokers for state in self.client.partitions(node).values()]
            return all(state["LeaderId"] == state["ReplicaNodes"][0] for state in states)

        self.machines.until("the preferred leaders", elected)

    def _check_epochs(self, partition: Partition) -> None:
        """Asks the leader where each earlier epoch ends. Consumers and followers would truncate there."""
        written = self.originals[partition].batches
        ends = {a.leader_epoch: b.base_offset for a, b in zip(written, written[1:]) if a.leader_epoch != b.leader_epoch}
        for epoch in list(ends)[-3:]:
            topics = [{"Topic": partition[0], "Partitions": [{"Partition": partition[1], "LeaderEpoch": epoch}]}]
            answer = self.client.insist(partition, "OffsetForLeaderEpoch", 2, {"Topics": topics})
            end = answer["Topics"][0]["Partitions"][0]["EndOffset"]
            # Compaction may have removed the first batches of the next epoch before the leader has copied the log.
            skipped = set(range(ends[epoch], end)) <= self.originals[partition].replaced
            assert end >= ends[epoch] and skipped, f"epoch {epoch} of {partition} ends at {ends[epoch]}, not at {end}"

    def _metadata_difference(self) -> str | None:
        try:
            found = {node.number: logs.read(node.segments("__cluster_metadata")) for node in self.machines.brokers}
        except (FileNotFoundError, AssertionError) as error:
            return str(error)
        return logs.disagreement(found, compacted=False)

    def _quorum_damage(self, victim: Node) -> str | None:
        """Describes damage that is left in `quorum-state`, or in the snapshot that the next start would read."""
        states = [[file.read_bytes() for file in _node_files(node, QUORUM_STATE)] for node in self.machines.brokers]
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
    return {SEALED: segments[:-1], ACTIVE: segments[-1:]}.get(kind, [node.data / rot.name(partition) / kind])


def _node_files(node: Node, kind: str) -> list[Path]:
    files = [file for pattern in NODE_FILES[kind] for file in sorted(node.data.glob(pattern))]
    # A start reads only the newest snapshot.
    return files[-1:] if kind == SNAPSHOT else files


def main(arguments: list[str], build: Callable[[], None]) -> int:
    """Runs `scripts/chaos damage`. Returns the exit status."""
    parser = argparse.ArgumentParser(
        "scripts/chaos damage", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=1000, help="number of damages (default: 1000)")
    parser.add_argument("--seed", type=int, default=int(time.time()) % 1_000_000, help="default: from the clock")
    parser.add_argument("--snapshots", action="store_true", help="damages only metadata snapshots")
    args = parser.parse_args(arguments)
    build()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    directory, began = Path(tempfile.mkdtemp(prefix="ottla-damage-")), time.monotonic()
    print(f"== {args.count} damages, seed {args.seed}, {directory}", flush=True)
    # Partitions that get no damage only show that the node works, so a few are enough.
    width = 6 if args.snapshots else 54
    outcome = run(directory, args.count, args.seed, width, lambda text: print(text, flush=True), args.snapshots)
    print(f"\nseed {args.seed}, {time.monotonic() - began:.0f} s\n{outcome.report()}")
    print(f"The evidence is in {directory}") if outcome.anomaly else shutil.rmtree(directory)
    return int(bool(outcome.anomaly))
