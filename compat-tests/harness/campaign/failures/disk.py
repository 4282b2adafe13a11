"""Injects power failures, failed syncs, hung and full disks, and lost files, on real file systems.

The failures stay within the guarantees of docs/durability.md. Nothing acknowledged may be lost, with one exception: all
of several nodes lose power at once, without `ottla.acks.all.fsync=always`. Then the records that are on no disk,
neither in a segment nor in a journal, may be lost.
"""

import random
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

from harness.campaign import health
from harness.campaign.failure import (
    Extension,
    Failure,
    Form,
    Loss,
    Needs,
    Scene,
    unless_combined,
    unless_ottla,
    unless_several_nodes,
    unless_static,
)
from harness.campaign.operations import INTERNAL_PARTITIONS, id_of
from harness.checks.history import RecordId
from harness.disks import checks, disk, journal, logs
from harness.disks.watched import HANGS, IS_FULL
from harness.nodes.cluster import Node
from harness.settings import PATIENCE
from harness.tiering import EARLIEST_LOCAL, LATEST

FAMILY = "disk"
#: The longest wait in seconds for the workload while another failure is in effect, which may block it entirely.
_BLOCKED = 2


class Offloading(Extension):
    """Waits before each round until segments are offloaded, so that the failure coincides with uploads and deletions.
    This applies if the topics are tiered to a directory. The wait is needed because a restarted broker first watches
    for a clone of itself, which takes longer than most rounds."""

    def before_round(self) -> None:
        cluster, workload = self.site.cluster, self.site.workload
        if not self.site.plan.tiered:
            return
        end = cluster.client.list_offset(workload.consumed, LATEST)

        def is_offloaded() -> bool:
            workload.flow(10)
            workload.relax()
            return cluster.client.list_offset(workload.consumed, EARLIEST_LOCAL) > end or cluster.watch(seconds=0.2)

        cluster.until(f"offset {end} of {workload.consumed} to be only in the store", is_offloaded)


class ReplayCounter(Extension):
    """Counts the startups that have replayed a journal, so that the report shows whether the campaign has tested it."""

    def close(self) -> None:
        nodes = [node for cluster in self.site.clusters for node in [*cluster.nodes.values(), *cluster.replaced]]
        outputs = [file for node in nodes for file in node.directory.glob("*.out")]
        self.site.figures["journal replays"] = sum(
            file.read_bytes().count(journal.REPLAYED.encode()) for file in outputs
        )


# ---- steps


def _flow(scene: Scene, least: int = 15, most: int = 60, unless=lambda: False) -> None:
    deadline = time.monotonic() + (_BLOCKED if scene.overlapped else float("inf"))
    scene.site.workload.flow(scene.dice.randint(least, most), lambda: time.monotonic() > deadline or unless())


def boot(scene: Scene) -> None:
    began = time.monotonic()
    scene.cluster.boot()
    # A later power failure during recovery is timed by the usual startup time. It is capped, because another failure
    # can prolong startup.
    scene.site.start_time = min(time.monotonic() - began, 5)


def cut_power(scene: Scene, *victims: Node) -> None:
    """If other nodes remain, the workload may continue on them for a while. It is suspended afterwards."""
    site, dice = scene.site, random.Random(scene.dice.random())
    scene.cluster.cut_power(*victims, last_writes=lambda node: _persist_some(node, dice))
    site.figures["power cuts"] += 1
    if len(victims) < len(scene.cluster.nodes) and dice.random() < 0.5:
        _flow(scene, 5, 30)
    site.workload.hold()
    for node in victims:
        sizes = [f"{file.parent.name}/{int(file.stem)}: {file.stat().st_size}" for file in _segments(node)]
        site.notes.append(f"node {node.number} after a cut: {', '.join(sizes)}")
        incomplete = [file.parent.name for file in journal.incomplete_segments(node.data)]
        site.notes.append(f"node {node.number} needs its journal for {incomplete}")
        site.figures["logs that needed the journal"] += len(incomplete)
    if site.bucket:
        # The nodes must not get a chance to delete an object that the history does not know.
        site.bucket.observe(site.history)
    if len(victims) > 1 and site.permitted is Loss.UNSYNCED and site.kept is None:
        site.kept = _on_some_disk(scene)
        site.workload.end_share_consumers()


def _on_some_disk(scene: Scene) -> set[RecordId]:
    """Returns the acknowledged records that are on some disk. Compacted logs are left out, because their gaps prove
    nothing."""
    history = scene.site.history
    partitions = history.sent.keys() - history.compacted
    stored = set()
    for partition in partitions:
        replicas = [logs.after_power_cut(node.segments(*partition)) for node in scene.cluster.brokers]
        stored |= {id_of(record.value) for record in logs.recoverable(replicas)}
    return stored & {one.id for one in list(history.acked)}


def _segments(node: Node) -> list[Path]:
    """Returns the segments of all logs. RocksDB's files with the same extension have shorter names."""
    return sorted(node.data.glob(f"*/{'[0-9]' * 20}.log"))


def _persist_some(node: Node, dice: random.Random) -> None:
    """Syncs some segments and directories, so that a power failure loses data out of order."""
    share = dice.choice([0, 0, 0.2, 0.6])
    for segment in _segments(node):
        for path in (segment, segment.parent):
            if dice.random() < share:
                with suppress(OSError):  # the file has had a failed write
                    disk.persist(path)


def _recover_and_cut(scene: Scene) -> None:
    """All replicas must rejoin the ISR without a restart. A power failure then shows what the node has synced."""
    _flow(scene)
    scene.site.workload.finish()
    health.until_well(scene.cluster, "with its disk back", lambda: health.of_partitions(scene.cluster.client), PATIENCE)
    _cut(scene)


def _stop_somehow(scene: Scene) -> None:
    _flow(scene)
    if scene.dice.random() < 0.3:
        scene.site.workload.hold()
        scene.cluster.terminate(scene.victim)
        scene.site.notes.append("clean stop")
    else:
        cut_power(scene, scene.victim)


# ---- failures


def _cut(scene: Scene) -> None:
    _flow(scene)
    cut_power(scene, scene.victim)


def cut_all(scene: Scene) -> None:
    _flow(scene)
    cut_power(scene, *scene.cluster.nodes.values())


def _cut_all_with_a_late_node(scene: Scene) -> None:
    cut_all(scene)
    scene.cluster.boot(*(node for node in scene.cluster.nodes.values() if node is not scene.victim))


def _kill_and_cut(scene: Scene) -> None:
    """The power fails right after the first acknowledgements after the restart, because any later sync would cover
    them."""
    _flow(scene)
    scene.cluster.kill(scene.victim)
    scene.cluster.begin(scene.victim)
    scene.site.workload.hold()
    boot(scene)
    scene.site.workload.finish() if scene.dice.random() < 0.5 else _flow(scene, 1, 10)
    cut_power(scene, scene.victim)


def _restart_and_cut(scene: Scene) -> None:
    _flow(scene)
    scene.site.workload.hold()
    scene.cluster.terminate(scene.victim)
    boot(scene)
    _cut(scene)


def _cut_in_recovery(scene: Scene, *victims: Node) -> None:
    _flow(scene)
    cut_power(scene, *victims)
    scene.cluster.begin(*victims)
    time.sleep(scene.dice.random() * scene.site.start_time)
    cut_power(scene, *victims)
    boot(scene)


def _cut_in_replay(scene: Scene, *victims: Node) -> None:
    """A replay takes only milliseconds, so a power failure at a random time of the startup seldom hits it. Each node is
    therefore stopped before one of the replay's system calls, unless its segments lack nothing."""
    _flow(scene)
    cut_power(scene, *victims)
    # The number of draws depends on the timing, so they must not use the failure's random number generator.
    dice = random.Random(scene.dice.random())
    replaying = {node: files for node in victims if (files := journal.incomplete_segments(node.data))}
    for node, segments in replaying.items():
        step, (file, names) = dice.choice(list(journal.replay_steps(dice.choice(segments)).items()))
        scene.site.notes.append(f"node {node.number} loses power before {step}: {file}")
        scene.cluster.kill_in_startup(node, file, names)
    if replaying:
        cut_power(scene, *victims)
        scene.site.figures["power cuts during a replay"] += 1
    boot(scene)


def _failed_sync(scene: Scene) -> None:
    """The node restarts without a reboot. Its page cache then has pages that never reached the disk."""
    cluster, victim = scene.cluster, scene.victim
    cluster.disks[victim].refuse_writes()
    cluster.expect_end(victim)
    _flow(scene, 20, 60, unless=lambda: not victim.alive())
    scene.site.workload.hold()
    scene.site.figures["nodes ended by a failed sync"] += not victim.alive()
    cluster.kill(victim)
    scene.site.notes.append(victim.complaints())
    if scene.dice.random() < 0.5:
        for file in victim.data.glob("*/*.log"):
            disk.write_back(file)
    cluster.disks[victim].accept_writes()
    boot(scene)
    _cut(scene)


def _hung_disk(scene: Scene) -> None:
    """The disk recovers at any time after the node has noticed the hang."""
    cluster, victim = scene.cluster, scene.victim
    _flow(scene)
    before = victim.log.count(HANGS)
    with cluster.disks[victim].frozen():
        cluster.until(f"{victim} to notice the hang", lambda: victim.log.count(HANGS) > before)
        cluster.watch(seconds=scene.dice.uniform(0, 4))
    _recover_and_cut(scene)


def _full_disk(scene: Scene) -> None:
    """The node may have to start on the full disk."""
    cluster, victim = scene.cluster, scene.victim
    _flow(scene)
    before = victim.log.count(IS_FULL)
    with cluster.disks[victim].filled():
        cluster.until(f"{victim} to notice the full disk", lambda: victim.log.count(IS_FULL) > before)
        cluster.watch(seconds=scene.dice.uniform(0, 2))
        if scene.dice.random() < 0.5:
            scene.site.notes.append("start on the full disk")
            cluster.kill(victim)
            boot(scene)
    _recover_and_cut(scene)


def _lost_files(scene: Scene) -> None:
    _stop_somehow(scene)
    internal = [(topic, index) for topic in sorted(checks.INTERNAL) for index in range(INTERNAL_PARTITIONS)]
    for partition in scene.dice.sample([*scene.site.history.sent, *internal], scene.dice.randint(1, 3)):
        harm = scene.dice.choice(list(logs.CORRUPTIONS))
        if segments := scene.victim.segments(*partition):
            logs.CORRUPTIONS[harm](segments)
            scene.site.notes.append(f"{harm} of {partition}, which had {[int(file.stem) for file in segments]}")
            scene.site.figures["logs with lost files"] += 1


def _lost_journal(scene: Scene) -> str | None:
    """The other replicas have all records, so even a loss that the node cannot notice must do no harm."""
    _stop_somehow(scene)
    harm, corrupt = scene.dice.choice(list((journal.CORRUPTIONS | journal.SILENT_CORRUPTIONS).items()))
    if not (scene.victim.data / journal.FILE).exists():
        return None
    corrupt(scene.victim.data)
    scene.site.figures["lost journals"] += 1
    return f"({harm})"


def _lost_voter(scene: Scene) -> str:
    _stop_somehow(scene)
    harm = scene.dice.choice(list(logs.VOTER_CORRUPTIONS))
    logs.VOTER_CORRUPTIONS[harm](scene.victim.data)
    boot(scene)
    scene.cluster.until_voting(scene.victim)
    return f"with a {harm}"


NEEDS = Needs(disks=True, extensions=(Offloading, ReplayCounter))
_ALWAYS = (unless_ottla, unless_combined)
_failure = partial(Failure, family=FAMILY, form=Form.SEQUENCE, needs=NEEDS, obstacles=_ALWAYS)
_of_several = partial(_failure, obstacles=(*_ALWAYS, unless_several_nodes))
_of_all = partial(_of_several, loss=Loss.UNSYNCED)

POWER_CUT = _failure("power-cut", _cut, form=Form.OUTAGE)
POWER_CUT_ALL = _of_all("power-cut-all", cut_all, form=Form.OUTAGE, role=None)
DECK = [
    *3 * [POWER_CUT],
    *2 * [_failure("kill-and-cut", _kill_and_cut)],
    _failure("restart-and-cut", _restart_and_cut),
    *2 * [_failure("cut-in-recovery", lambda scene: _cut_in_recovery(scene, scene.victim))],
    *2 * [_failure("cut-in-replay", lambda scene: _cut_in_replay(scene, scene.victim))],
    *2 * [_failure("failed-sync", _failed_sync)],
    _failure("hung-disk", _hung_disk, needs=NEEDS | Needs(properties={"ottla.log.dir.hang.timeout.ms": "2000"})),
    _failure("full-disk", _full_disk),
    *3 * [_of_several("lost-files", _lost_files)],
    _of_several("lost-journal", _lost_journal),
    _failure("lost-voter", _lost_voter, obstacles=(*_ALWAYS, unless_several_nodes, unless_static)),
    *2 * [POWER_CUT_ALL, _of_all("cut-all-with-a-late-node", _cut_all_with_a_late_node)],
    _of_all("cut-all-in-recovery", lambda scene: _cut_in_recovery(scene, *scene.cluster.nodes.values()), role=None),
    _of_all("cut-all-in-replay", lambda scene: _cut_in_replay(scene, *scene.cluster.nodes.values()), role=None),
]
FAILURES = DECK
