"""Rounds of disk faults under load. After each round, the clients' history and the files of all replicas are checked.

The rounds stay within the promise of docs/durability.md. Nothing acknowledged may be lost, with one exception: three
nodes lose power at once, without `always`. Then only records that no disk has may be gone.
"""

import random
import shutil
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from harness.checks.history import Anomaly
from harness.disks import checks, disk, logs
from harness.disks.client import Client
from harness.disks.load import COMPACTED, SMALL, Load, placement
from harness.disks.logs import Partition
from harness.disks.machines import Machines
from harness.disks.watched import HANGS, IS_FULL
from harness.nodes import retention
from harness.nodes.cluster import Node
from harness.tiering import EARLIEST_LOCAL, LATEST
from harness.wire.share import STATE_TOPIC

#: The faults for one node and for three, and how often each is in a shuffled deck. With three nodes, they hit one
#: node, unless their name says otherwise.
DECKS = {
    1: {
        "cut": 3,
        "kill and cut": 3,
        "restart and cut": 1,
        "cut in recovery": 2,
        "failed sync": 2,
        "hung disk": 1,
        "full disk": 1,
    },
    3: {
        "cut": 2,
        "kill and cut": 1,
        "restart and cut": 1,
        "cut in recovery": 1,
        "failed sync": 1,
        "lost files": 3,
        "lost voter": 1,
        "cut all": 3,
        "cut all in recovery": 1,
        "hung disk": 1,
        "full disk": 1,
    },
}
#: The load gets new topics after this many rounds, so that the cost of the checks does not grow.
ROUNDS_PER_LOAD = 6
#: Compaction, retention, snapshots and the pruning of share state happen all the time.
BUSY = retention.BUSY | {
    "metadata.log.max.record.bytes.between.snapshots": "8192",
    "share.coordinator.state.topic.num.partitions": "2",
    "share.coordinator.snapshot.update.records.per.snapshot": "10",
    "share.coordinator.state.topic.prune.interval.ms": "500",
}


@dataclass(frozen=True)
class Plan:
    """A campaign. The seed decides the faults, their victims and the load, but not the timing."""

    nodes: int
    file_system: str
    cuts: int
    seed: int
    fsync: str = "alone"
    #: The faults in turn. By default, they come from the shuffled deck.
    faults: tuple[str, ...] = ()
    #: True if the topics are tiered, except the compacted ones.
    tiered: bool = False


@dataclass
class Outcome:
    """The figures of a campaign, and the anomalies of the round that ended it."""

    figures: Counter = field(default_factory=Counter)
    rounds: Counter = field(default_factory=Counter)
    found: list[Anomaly] = field(default_factory=list)

    def report(self) -> str:
        """Returns the figures and the first anomalies."""
        listed = lambda counts: ", ".join(f"{name} {count}" for name, count in sorted(counts.items())) or "none"
        lines = [f"rounds: {listed(self.rounds)}", f"figures: {listed(self.figures)}"]
        lines.append(f"anomalies: {listed(Counter(anomaly.kind for anomaly in self.found))}")
        return "\n".join([*lines, *(f"  {anomaly}" for anomaly in self.found[:10])])


def run(plan: Plan, directory: Path, say: Callable[[str], None] = print) -> Outcome:
    """Runs rounds until the planned number of cuts, or the first anomaly. Then `directory` has the evidence."""
    overrides = BUSY | {"ottla.acks.all.fsync": plan.fsync, "ottla.log.dir.hang.timeout.ms": "2000"}
    with Machines(directory, str(plan.nodes), plan.file_system, overrides, tiered=plan.tiered) as machines:
        campaign = Campaign(plan, machines, say)
        try:
            campaign.run()
        except AssertionError as error:
            causes = f"; errors of clients: {campaign.load.errors}" if campaign.load else ""
            campaign.outcome.found.append(Anomaly("stuck", None, f"{error}{causes}"))
        finally:
            campaign.close()
    return campaign.outcome


class Campaign:
    """The rounds on one cluster. Each fault is a method, which begins with all replicas in sync."""

    def __init__(self, plan: Plan, machines: Machines, say: Callable[[str], None]):
        self.plan, self.machines, self.say = plan, machines, say
        self.dice, self.client, self.outcome = random.Random(plan.seed), Client(machines), Outcome()
        self.everyone = list(machines.nodes.values())
        self.load: Load | None = None
        #: The values that must have survived, if this round may lose records.
        self.kept: dict[Partition, set[bytes]] | None = None
        #: The events of this round, with the files after each cut.
        self.notes: list[str] = []
        #: The duration of the last start in seconds.
        self.start_time = 0.0

    def run(self) -> None:
        self._boot()
        self.machines.until_voting(*self.everyone)
        # The broker's own settings for these topics allow no segments below 1 MiB.
        for topic in sorted(checks.INTERNAL):
            config = SMALL | {"retention.ms": "-1"} if topic == STATE_TOPIC else COMPACTED
            self.client.create(topic, [placement(self.machines, self.dice) for _ in range(2)], config)
        deck: list[str] = []
        while self.outcome.figures["cuts"] < self.plan.cuts and not self.outcome.found:
            began, number = time.monotonic(), self.outcome.rounds.total()
            if number % ROUNDS_PER_LOAD == 0 or self.kept is not None:
                self._new_load(str(number))
            if self.plan.tiered:
                self._until_offloading()
            deck = deck or list(self.plan.faults) or self._shuffled()
            fault, victim = deck.pop(0), self.dice.choice(self.everyone)
            self.outcome.rounds[fault] += 1
            self.notes = [f"round {number + 1}: {fault}, victim {victim.number}"]
            getattr(self, "_" + fault.replace(" ", "_"))(victim)
            self._check()
            self.say(f"{self.notes[0]}: {self.outcome.figures['cuts']} cuts, {time.monotonic() - began:.1f} s")

    def close(self) -> None:
        """Ends the load. After an anomaly, saves the notes, the ledger and the files of all nodes."""
        self.machines.kill(*(node for node in self.everyone if node.alive()))
        self.client.close()
        if self.load:
            self.load.close()
            self.outcome.figures.update(self.load.counts)
        if self.outcome.found:
            history = self.load.ledger.lines() if self.load else []
            history += map(str, self.load.queue.history.deliveries if self.load and self.load.queue else [])
            evidence = [*self.notes, *map(str, self.outcome.found), *history]
            (self.machines.directory / "evidence.txt").write_text("\n".join(evidence))
            for node in self.everyone:
                with suppress(OSError):
                    shutil.copytree(node.data, node.directory / "files")

    def _shuffled(self) -> list[str]:
        deck = list(Counter(DECKS[self.plan.nodes]).elements())
        return self.dice.sample(deck, len(deck))

    def _new_load(self, name: str) -> None:
        if self.load:
            self.load.close()
            self.outcome.figures.update(self.load.counts)
            for topic in sorted(self.load.ledger.topics):
                self.client.delete(topic)
        self.load, self.kept = Load(self.machines, name, self.dice.random()), None
        self.load.start(self.client)
        self.load.flow(10)
        self.load.finish()
        checks.until_in_sync(self.machines, self.client, self.load.ledger.topics)

    def _until_offloading(self) -> None:
        """Writes until a new record is only in the store, so that the next fault meets copies and deletions.

        A restarted broker first watches for a clone of itself, which takes longer than most rounds."""
        partition = self.load.consumed
        end = self.client.list_offset(partition, LATEST)

        def offloaded() -> bool:
            self.load.flow(10)
            self.load.finish()
            return self.client.list_offset(partition, EARLIEST_LOCAL) > end

        self.machines.until(f"offset {end} of {partition} to be only in the store", offloaded)
        checks.until_in_sync(self.machines, self.client, self.load.ledger.topics)

    # ---- faults

    def _cut(self, victim: Node) -> None:
        self._flow()
        self._cut_power(victim)
        self._boot()

    def _kill_and_cut(self, victim: Node) -> None:
        """The cut follows the first acknowledgements after the restart, because any later sync would cover them."""
        self._flow()
        self.machines.kill(victim)
        self.machines.begin(victim)
        self.load.hold()
        self._boot()
        self.load.finish() if self.dice.random() < 0.5 else self.load.flow(self.dice.randint(1, 10))
        self._cut_power(victim)
        self._boot()

    def _restart_and_cut(self, victim: Node) -> None:
        self._flow()
        self.load.hold()
        self.machines.terminate(victim)
        self._boot()
        self._cut(victim)

    def _cut_in_recovery(self, *victims: Node) -> None:
        self._flow()
        self._cut_power(*victims)
        self.machines.begin(*victims)
        time.sleep(self.dice.random() * self.start_time)
        self._cut_power(*victims)
        self._boot()

    def _failed_sync(self, victim: Node) -> None:
        """The node restarts without a reboot. Its page cache then has pages that never reached the disk."""
        self.machines.disks[victim].refuse_writes()
        self.machines.expect_end(victim)
        self.load.flow(self.dice.randint(20, 60), unless=lambda: not victim.alive())
        self.load.hold()
        self.outcome.figures["nodes ended by a failed sync"] += not victim.alive()
        self.machines.kill(victim)
        self.notes.append(victim.complaints())
        if self.dice.random() < 0.5:
            for file in victim.data.glob("*/*.log"):
                disk.write_back(file)
        self.machines.disks[victim].accept_writes()
        self._boot()
        self._cut(victim)

    def _hung_disk(self, victim: Node) -> None:
        """The disk returns at any time after the node has noticed the hang. A cut then shows what it has synced."""
        self._flow()
        before = victim.log.count(HANGS)
        with self.machines.disks[victim].frozen():
            self.machines.until(f"{victim} to notice the hang", lambda: victim.log.count(HANGS) > before)
            self.machines.watch(seconds=self.dice.uniform(0, 4))
        self._recover_and_cut(victim)

    def _full_disk(self, victim: Node) -> None:
        """The node may have to start on the full disk."""
        self._flow()
        before = victim.log.count(IS_FULL)
        with self.machines.disks[victim].filled():
            self.machines.until(f"{victim} to notice the full disk", lambda: victim.log.count(IS_FULL) > before)
            self.machines.watch(seconds=self.dice.uniform(0, 2))
            if self.dice.random() < 0.5:
                self.notes.append("start on the full disk")
                self.machines.kill(victim)
                self._boot()
        self._recover_and_cut(victim)

    def _lost_files(self, victim: Node) -> None:
        self._stop_somehow(victim)
        internal = [(topic, index) for topic in sorted(checks.INTERNAL) for index in (0, 1)]
        for partition in self.dice.sample([*self.load.ledger.sent, *internal], self.dice.randint(1, 3)):
            damage = self.dice.choice(list(logs.DAMAGES))
            if segments := victim.segments(*partition):
                logs.DAMAGES[damage](segments)
                self.notes.append(f"{damage} of {partition}, which had {[int(file.stem) for file in segments]}")
                self.outcome.figures["damaged logs"] += 1
        self._boot()

    def _lost_voter(self, victim: Node) -> None:
        self._stop_somehow(victim)
        self.notes.append(self.dice.choice(list(logs.VOTER_DAMAGES)))
        logs.VOTER_DAMAGES[self.notes[-1]](victim.data)
        self._boot()
        self.machines.until_voting(victim)

    def _cut_all(self, victim: Node) -> None:
        """The victim may return after the others."""
        self._flow()
        self._cut_power(*self.everyone)
        if self.dice.random() < 0.5:
            self.machines.boot(*(node for node in self.everyone if node is not victim))
        self._boot()

    def _cut_all_in_recovery(self, _: Node) -> None:
        self._cut_in_recovery(*self.everyone)

    # ---- steps of faults

    def _flow(self) -> None:
        self.load.flow(self.dice.randint(15, 60))

    def _boot(self) -> None:
        began = time.monotonic()
        self.machines.boot()
        self.start_time = time.monotonic() - began

    def _recover_and_cut(self, victim: Node) -> None:
        """All replicas must return without a restart."""
        self._flow()
        self.load.finish()
        checks.until_in_sync(self.machines, self.client, self.load.ledger.topics)
        self._cut(victim)

    def _stop_somehow(self, victim: Node) -> None:
        self._flow()
        if self.dice.random() < 0.3:
            self.load.hold()
            self.machines.terminate(victim)
            self.notes.append("clean stop")
        else:
            self._cut_power(victim)

    def _cut_power(self, *victims: Node) -> None:
        """If other nodes remain, the load may continue on them for a while. It is on hold afterwards."""
        dice, everything = random.Random(self.dice.random()), len(victims) == len(self.everyone)
        self.machines.cut_power(*victims, last_writes=lambda node: _persist_some(node, dice))
        self.outcome.figures["cuts"] += 1
        if not everything and dice.random() < 0.5:
            self.load.flow(dice.randint(5, 30))
        self.load.hold()
        for node in victims:
            sizes = [f"{file.parent.name}/{int(file.stem)}: {file.stat().st_size}" for file in _segments(node)]
            self.notes.append(f"node {node.number} after a cut: {', '.join(sizes)}")
        if len(victims) > 1 and self.plan.fsync != "always" and self.kept is None:
            self.kept = self._on_some_disk()
            self.load.end_consumers()

    def _on_some_disk(self) -> dict[Partition, set[bytes]]:
        """Returns the acknowledged values that a disk has. Compacted logs are left out: their gaps prove nothing."""
        ledger, kept = self.load.ledger, {}
        for partition in ledger.sent.keys() - ledger.compacted:
            stored = {record.value for node in self.everyone for record in logs.surviving(node.segments(*partition))}
            sent = ledger.sent[partition]
            kept[partition] = {value for value in stored if value in sent and sent[value].offset is not None}
        return kept

    def _check(self) -> None:
        self.load.finish()
        if lossy := self.kept is not None:
            self.load.ledger.promise_only(self.kept)
        self.outcome.found += checks.anomalies(self.machines, self.client, self.load, lossy, self.outcome.figures)
        is_control = self.plan.nodes == 1 and self.plan.fsync == "never"
        if not (lossy or is_control or self.outcome.found):
            self.outcome.found += checks.queue_anomalies(self.machines, self.client, self.load)


def _segments(node: Node) -> list[Path]:
    """Returns the segments of all logs. RocksDB's files with the same ending have shorter names."""
    return sorted(node.data.glob(f"*/{'[0-9]' * 20}.log"))


def _persist_some(node: Node, dice: random.Random) -> None:
    """Syncs some segments and directories, so that a cut loses data out of order."""
    share = dice.choice([0, 0, 0.2, 0.6])
    for segment in _segments(node):
        for path in (segment, segment.parent):
            if dice.random() < share:
                with suppress(OSError):  # the file has had a failed write
                    disk.persist(path)
