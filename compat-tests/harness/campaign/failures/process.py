"""Kills, pauses, restarts and changes of the voters. They need no root, and Kafka must survive them, too."""

import os
import signal
import time
from collections.abc import Callable
from functools import partial

from harness import settings
from harness.campaign import health
from harness.campaign.failure import Failure, Form, Needs, Scene, unless_several_nodes
from harness.nodes import view, voters

FAMILY = "process"


def _measured(scene: Scene, strike: Callable[[], object], writes: bool = True, over: bool = True) -> None:
    """Calls `strike`, and measures how long new connections can neither write nor change metadata. With `over=False`,
    the victim still serves requests for a while, and `strike` returns at once. The times are known when the failure
    ends."""
    workload = scene.site.workload
    if scene.overlapped or not workload.leaders or len(scene.cluster.brokers) == 1:
        strike()
        return
    probe = workload.probe()
    seen = view.partitions(scene.cluster, workload.leaders.topic).values() if writes else []
    led = tuple(one.index for one in seen if one.leader == scene.victim.number)
    began = time.monotonic()
    strike()
    probe.watch(began, scene.victim.number, led, scene.hits_controller, over)
    if not over:
        scene.victim.process.wait(timeout=3 * settings.PATIENCE)
        probe.over()

    def note_times() -> None:
        metadata, writable = probe.figures()
        scene.times |= {"metadata": metadata} if metadata else {}
        scene.times |= {"writable": max(writable)} if writable else {}

    scene.undo.callback(note_times)


def _kill(scene: Scene) -> None:
    _measured(scene, scene.victim.kill)


def _kill_and_start(scene: Scene) -> None:
    _measured(scene, partial(scene.cluster.kill, scene.victim))
    scene.cluster.boot()


def _restart(scene: Scene) -> None:
    """During a clean shutdown, the node still serves requests while it hands over its partitions."""
    _measured(scene, partial(os.kill, scene.victim.pid, signal.SIGTERM), over=False)
    scene.victim.process.wait(timeout=3 * settings.PATIENCE)
    scene.cluster.follow(scene.victim)
    scene.cluster.boot()


def _pause(scene: Scene) -> None:
    scene.victim.pause()
    scene.undo.callback(scene.victim.resume)


def _pause_leader(scene: Scene) -> None:
    _measured(scene, scene.victim.pause, writes=False)
    scene.undo.callback(scene.victim.resume)


# ---- dynamic quorums


def _remove_voter(scene: Scene) -> None:
    """Removes a voter, and adds it again."""
    cluster, node = scene.cluster, scene.victim
    began = time.monotonic()
    voters.remove(cluster, node.number, health.directory_id(node))
    if scene.hits_controller:
        cluster.until("another active controller", lambda: view.active_controller(cluster) not in (None, node.number))
        topic = f"after-{scene.dice.getrandbits(32)}"
        scene.times["metadata"] = view.metadata_outage(cluster, None, began, topic)
        cluster.client.delete(topic)
    time.sleep(scene.dice.uniform(0, 2))
    add_voter(scene, node)


def _lose_metadata(scene: Scene) -> str:
    """Kills a voter, which returns with an empty directory. The new voter is added after the lost one has been
    removed."""
    cluster, node = scene.cluster, scene.victim
    is_early = scene.dice.random() < 0.5
    everything = scene.dice.random() < 0.5
    remove = partial(voters.remove, cluster, node.number, health.directory_id(node))
    cluster.kill(node)
    killed = time.monotonic()
    cluster.until("other leaders", lambda: not scene.site.workload.leaders.idle_since(killed))
    node.lose_metadata(everything)
    for step in (remove, cluster.boot) if is_early else (cluster.boot, remove):
        step()
    add_voter(scene, node)
    lost = "all data" if everything else "only the metadata"
    return f"with {lost}, removed {'before' if is_early else 'after'} the start"


def add_voter(scene: Scene, node) -> None:
    """Makes a running node a voter with its present directory."""
    node.directory_id = health.directory_id(node)
    voters.add(scene.cluster, node)


def _unless_dynamic(plan) -> str | None:
    return None if plan.is_dynamic else "needs --quorum dynamic"


def _unless_plain_directories(plan) -> str | None:
    has_disks = any(failure.needs.disks for failure in plan.requested)
    return "moves the metadata log off the node's disk, so it cannot be combined with disks" if has_disks else None


_failure = partial(Failure, family=FAMILY, needs=Needs(timed=True))
_outage = partial(_failure, form=Form.OUTAGE, single=True)
_sequence = partial(_failure, form=Form.SEQUENCE)
_of_voters = partial(_sequence, overlaps=False, obstacles=(_unless_dynamic, unless_several_nodes))

KILL = _outage("kill", lambda scene: scene.victim.kill(), seconds=(12, 18))
PAUSE = _outage("pause", _pause, seconds=(12, 18))
KILL_ALL = _outage("kill-all", lambda scene: scene.cluster.kill(*scene.cluster.nodes.values()), single=False, role=None)
DECK = [
    *2 * [_outage("kill-leader", _kill, role="leader", seconds=(0.1, 2))],
    _outage("kill-coordinator", _kill, role="coordinator", seconds=(0.1, 2)),
    _outage("kill-controller", _kill, role="controller", seconds=(0.1, 2)),
    _sequence("kill-and-start", _kill_and_start, role="leader"),
    *2 * [_outage("pause-leader", _pause_leader, role="leader", seconds=(5, 40))],
    _sequence("restart", _restart, role="next"),
    _of_voters("remove-controller", _remove_voter, role="controller"),
    _of_voters("remove-voter", _remove_voter, role="voter"),
    _of_voters(
        "lose-metadata",
        _lose_metadata,
        role="voter",
        obstacles=(_unless_dynamic, unless_several_nodes, _unless_plain_directories),
    ),
]
FAILURES = [*DECK, KILL, PAUSE, KILL_ALL]
