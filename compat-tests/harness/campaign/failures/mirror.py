"""Failures of two clusters that mirror each other in turn. A round consists of mirroring, a cutover, and a failback to
the former main cluster.

The other failures of the plan do not get rounds of their own, but interrupt the steps of the cutovers: a step runs in a
second thread, while the first one injects a failure before, during or directly after it.
"""

import random
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from dataclasses import dataclass, replace
from functools import partial

from harness import mirroring, settings, tiering
from harness.campaign import forks, health, observations
from harness.campaign.failure import Extension, Failure, Form, Loss, Needs, Scene, unless_ottla
from harness.campaign.failures import disk, process
from harness.campaign.operations import Applications
from harness.checks.history import History, anomalies
from harness.disks.disk import persist
from harness.disks.logs import Partition
from harness.disks.machines import QUICK
from harness.nodes.cluster import Node
from harness.waiting import until
from harness.wire.raw import Batch

FAMILY = "mirror"
TOPICS = [[(topic, 0), (topic, 1)] for topic in ("orders", "payments")]
PARTITIONS = [partition for topic in TOPICS for partition in topic]
CONFIG = {"refresh.topics.interval.ms": "2000", "refresh.offsets.interval.ms": "500", "fetch.wait.max.ms": "500"}
_PROPERTIES = QUICK | {
    "broker.heartbeat.interval.ms": "500",
    "replica.fetch.wait.max.ms": "500",
    "ottla.balance.enable": "false",
}

Logs = dict[Partition, list[Batch]]


@dataclass(frozen=True)
class Aim:
    """The places and moments at which failures interrupt a cutover. Each choice is random among the given ones."""

    #: The fraction of the failures that hit the source.
    at_source: float
    roles: tuple[str, ...] = ("leader",)
    moments: tuple[str, ...] = ("in",)
    #: The times in seconds after which a failure ends, unless its step ends before. 5 s exceed a broker's session.
    seconds: tuple[float, ...] = (5,)
    steps: tuple[str, ...] = ("copy", "drain", "stop", "start", "recover")


AIMS = {
    "mixed": Aim(
        0.3,
        ("leader", "controller", "first-broker", "coordinator"),
        ("before", "before", "in", "in", "in", "after"),
        (0, 1, 5),
    ),
    "source": Aim(1),
    "copy": Aim(0),
    "switch": Aim(0, seconds=(0,), steps=("drain", "stop")),
}


class CutoverDriver(Extension):
    """The mirror, and the applications that work on the main cluster."""

    def __init__(self, site):
        super().__init__(site)
        self.dice = random.Random(site.plan.seed)
        self._interruptions = [failure for failure in site.plan.deck if not failure.needs.standby]
        self._thread = ThreadPoolExecutor(1)
        self._can_fail_back = False
        site.history.sent |= {partition: {} for partition in PARTITIONS}
        site.workload.busiest = PARTITIONS
        site.workload.groups = [Applications.group_of(partition) for partition in PARTITIONS]
        self._applications = {cluster: self._new_applications(cluster, site.history) for cluster in site.clusters}
        for (topic, _), _ in TOPICS:
            replicas = [self.main.placement(self.dice) for _ in range(2)]
            self.main.client.create(topic, replicas, {"internal.segment.bytes": "16384"})
            site.topics.add(topic)
        self.applications.work()
        self.mirror.create(CONFIG)
        self._until_copied()

    def _new_applications(self, cluster, history: History) -> Applications:
        return Applications(cluster.new_client(), history, TOPICS, self.dice.random())

    def close(self) -> None:
        for applications in self._applications.values():
            applications.client.close()
        self._thread.shutdown(wait=False)

    @property
    def main(self):
        return self.site.clusters[0]

    @property
    def standby(self):
        return self.site.clusters[1]

    @property
    def applications(self) -> Applications:
        return self._applications[self.main]

    @property
    def mirror(self) -> mirroring.Mirror:
        return mirroring.Mirror(self.main, self.standby, self.main.name)

    # ---- the rounds

    def planned_cutover(self) -> None:
        def drain() -> None:
            self.applications.work()
            self.applications.end_transaction()
            done = self._command("--stop", "--drain", "--timeout", "60")
            assert done.returncode == 0, f"the planned switch reports a loss:\n{done.stdout}"

        self._step("copy", lambda: self.applications.work(2), self._copied_bytes)
        self._step("drain", drain, self._epoch)
        self.check_exact()
        self._fail_back({})

    def emergency_cutover(self) -> None:
        earliest = offsets(self.standby)
        self._step("copy", lambda: self.applications.work(2), self._copied_bytes)
        logs = self._lose_main()
        seen = {partition: end(self.standby, partition) for partition in PARTITIONS}
        self._step("stop", lambda: self._command("--stop", "--timeout", "60"), self._epoch)
        for partition in PARTITIONS:
            copied, _ = forks.split(logs[partition], forks.log(self.standby, partition), partition)
            forks.accept_loss(self.site.history, partition, copied, seen[partition])
        forks.accept_repeats(self.site.history, offsets(self.standby), earliest)
        self._check_standby()
        self._fail_back(self._revive_main())

    def check_exact(self) -> None:
        """Checks the result of a planned cutover."""
        self._check_standby()
        for partition in PARTITIONS:
            _, left = forks.split(forks.log(self.main, partition), forks.log(self.standby, partition), partition)
            assert not left, f"the planned switch has lost {partition} from offset {left[0].base_offset} on"

    def _check_standby(self) -> None:
        """Checks that consumers get exactly the history's records and offsets, and that no transaction is open."""
        observations.consume(self.standby, self.standby.client, self.site.history, {}, committed=True)
        found = anomalies(self.site.history)
        assert not found, f"{self.standby.name}: " + "\n".join(map(str, found))

    def _revive_main(self) -> Logs:
        """Lets applications that were not moved write to the former main cluster. Returns the batches that only it
        has."""
        settle(self.main)
        forgotten = self._new_applications(self.main, History(sent={partition: {} for partition in PARTITIONS}))
        with closing(forgotten.client):
            forgotten.work()
            forgotten.restart()
        kept = _logs(self.standby)
        return {at: [batch for batch in log if batch not in kept[at]] for at, log in _logs(self.main).items()}

    def _fail_back(self, left: Logs) -> None:
        """Swaps the roles. Sometimes one node misses the whole failback, in place of other failures."""
        if self._is_mixed and self._can_fail_back and self.dice.random() < 0.2:
            absent = self.site.scene(self.main, process.KILL, self.dice, "leader").victim
            self.site.say(f"  failback without node {absent.number} of {self.main.name}")
            self.main.kill(absent)
            self._swap(left)
            settle(self.standby)
            self._until_copied()
        else:
            self._swap(left)

    def _swap(self, left: Logs) -> None:
        """`left` has the batches that only the former main cluster has."""
        self.site.clusters.reverse()
        self.applications.restart()
        self.applications.work(self.dice.randrange(3))
        if not self._can_fail_back:
            self.mirror.create(CONFIG)
            self._can_fail_back = True
        self._step("start", lambda: self._command("--start", "--topics", ".*", "--timeout", "20"), self._epoch)
        if left:
            for partition, batches in left.items():
                assert batches[-1] in forks.log(self.standby, partition), f"{partition} was set aside without consent"
            # A partition without a leader cannot report that it differs, so the operator repeats the command.
            recovered = lambda: self._command("--recover", "--timeout", "20").returncode == 0
            self._step("recover", lambda: until("the recovery", recovered), self._strays)
        self._until_copied()
        for partition, batches in left.items():
            forks.check_kept(self.standby, partition, batches)

    def _until_copied(self) -> None:
        """Waits until all six replicas of each partition are equal, and the standby serves the whole history."""

        def differences():
            for one in PARTITIONS:
                is_equal = len(logs := forks.stored(self.main, one)) == 1 and logs == forks.stored(self.standby, one)
                if not is_equal or end(self.standby, one) != end(self.main, one):
                    yield f"{one} is not copied"
                    return
            if offsets(self.standby) != self.site.history.offsets:
                yield "the offsets are not copied"

        self.applications.end_transaction()
        try:
            health.until_well(self.standby, "as a copy", differences, settings.PATIENCE)
        except AssertionError as error:
            raise AssertionError(f"{error}; the mirror: {self.mirror.describe()}") from None
        self._check_standby()

    def _command(self, *arguments: str):
        """Retries a command after each error, as an operator would. Returns the last process."""

        def attempt():
            done = self.mirror.attempt(*arguments)
            assert done.returncode in (0, mirroring.ERROR, mirroring.NEEDS_ATTENTION), done
            if done.returncode != mirroring.ERROR:
                return done
            self.site.say(f"    {arguments[0]}: {done.stderr.strip()}")
            return None

        return until(f"the success of {arguments}", attempt)

    # ---- interrupted steps

    @property
    def _is_mixed(self) -> bool:
        return self.site.plan.aim == "mixed" and bool(self._interruptions)

    def _step(self, name: str, work: Callable[[], object], sign: Callable[[], object]) -> None:
        """Runs `work` with a failure. The value of `sign` changes when the brokers are in the middle of the step."""
        aim = AIMS[self.site.plan.aim]
        # The source of an emergency cutover is dead already.
        hits_source = self.dice.random() < aim.at_source and (name != "stop" or aim.at_source == 1)
        cluster, other = (self.main, self.standby) if hits_source else (self.standby, self.main)
        # A loss of unsynced records may hit the writes of clients, but may not spoil the mirror's own steps.
        deck = [one for one in self._interruptions if not (hits_source and self._loses(one))]
        if not (deck and name in aim.steps and all(node.alive() for node in [*self.standby.brokers, *cluster.brokers])):
            work()
            return
        failure = self.dice.choice(deck)
        if self._loses(failure):
            cluster.sync()
        scene = self.site.scene(cluster, failure, self.dice, self.dice.choice(aim.roles))
        moment, seconds = self.dice.choice(aim.moments), self.dice.choice(aim.seconds)
        before = sign()
        running = None if moment == "before" else self._thread.submit(work)
        if running:
            cluster.until(f"the step {name}", lambda: running.done() or (moment == "in" and sign() != before))
        with self.site.injected(failure, scene) as description:
            self.site.say(f"  {moment} {name}: {description} of {cluster.name}, for up to {seconds} s")
            running = running or self._thread.submit(work)
            cluster.watch(running.done, seconds)
        self.site.figures[f"interrupted steps {name}"] += 1
        settle(cluster)
        other.until(f"the end of the step {name}", running.done)
        running.result()

    def _loses(self, failure: Failure) -> bool:
        return self.site.plan.permitted_loss(failure) is not Loss.NONE

    def _copied_bytes(self) -> int:
        return sum(file.stat().st_size for file in self.standby.brokers[0].segments(*PARTITIONS[0]))

    def _epoch(self) -> int:
        """Returns a leader epoch of the standby. The controller raises it for `--stop` and for `--start`."""
        ask = lambda: self.standby.client.partitions(self.standby.brokers[0], PARTITIONS[0][0])
        return self.standby.until("the metadata of the standby", ask)[PARTITIONS[0]]["LeaderEpoch"]

    def _strays(self) -> set:
        return {path for node in self.standby.brokers for path in node.data.glob("*-stray")}

    # ---- disasters, which end all nodes of the main cluster and return their last logs

    def _lose_main(self) -> Logs:
        needs = self.site.plan.needs
        disasters = [self._lose_with_lag if needs.hosts else self._kill_main]
        if needs.disks and self.site.plan.fsync != "always":
            disasters += [self._lose_source_tail, self.lose_copied_tail]
        disaster = self.dice.choice(disasters) if self._is_mixed else self._kill_main
        self.site.say(f"  disaster: {disaster.__name__.strip('_').replace('_', ' ')}")
        return disaster()

    def _kill_main(self) -> Logs:
        logs = _logs(self.main)
        self.main.kill(*self.main.brokers)
        return logs

    def _lose_with_lag(self) -> Logs:
        cut = self.dice.choice([CUT_LINK, CUT_ALL_LINKS, None])
        with self.site.injected(cut, self.site.scene(self.main, cut, self.dice, "leader")) if cut else nullcontext():
            self.applications.work(2)
            return self._kill_main()

    def _lose_source_tail(self) -> Logs:
        """Lets the main cluster lose records that the standby has."""
        self._write_unsynced(self.main)
        logs = _logs(self.main)
        self.main.cut_power(*self.main.brokers)
        return logs

    def lose_copied_tail(self) -> Logs:
        """Cuts the standby's power after it has stored the offsets of groups that have consumed the newest records."""
        self._write_unsynced(self.standby)
        logs = self._kill_main()
        self.standby.cut_power(*self.standby.brokers, last_writes=_persist_offsets)
        settle(self.standby)
        return logs

    def _write_unsynced(self, cluster) -> None:
        self._until_copied()
        cluster.sync()
        self.applications.write()
        self._until_copied()


def settle(cluster) -> None:
    """Starts all stopped nodes, and waits until all replicas are in sync."""
    cluster.boot()
    health.until_well(cluster, f"in {cluster.name}", lambda: health.of_partitions(cluster.client), settings.PATIENCE)


def end(cluster, partition: Partition) -> int:
    return cluster.client.list_offset(partition, tiering.LATEST)


def offsets(cluster) -> dict[tuple[str, Partition], int]:
    keys = [(Applications.group_of(partition), partition) for partition in PARTITIONS]
    return {key: cluster.client.committed_offset(*key) for key in keys}


def _logs(cluster) -> Logs:
    return {partition: forks.log(cluster, partition) for partition in PARTITIONS}


def _persist_offsets(node: Node) -> None:
    """Syncs only committed offsets, which are then beyond the log end unless the mirror has synced the records."""
    for file in node.data.glob("__consumer_offsets-*/*.log"):
        persist(file)


# ---- network partitions between and within the clusters


def _split(scene: Scene, one: list[Node], other: list[Node]) -> None:
    scene.net.split([node.machine for node in one], [node.machine for node in other])


def _remote_nodes(scene: Scene) -> list[Node]:
    return [node for cluster in scene.site.clusters if cluster is not scene.cluster for node in cluster.brokers]


def _isolate_from_peers(scene: Scene) -> None:
    """Clients and the other cluster still reach the node."""
    _split(scene, [scene.victim], [node for node in scene.cluster.brokers if node is not scene.victim])


def _unless_three_nodes(plan) -> str | None:
    is_plain = plan.nodes == "3" and not (plan.tls or any(failure.needs.bucket for failure in plan.requested))
    return None if is_plain else "needs --nodes 3, and neither TLS nor failures of the bucket"


def _unless_cutovers(plan) -> str | None:
    return None if plan.has_standby else "needs a mirror: add planned-switch or emergency-switch"


_cutover = partial(
    Failure,
    family=FAMILY,
    form=Form.SEQUENCE,
    needs=Needs(standby=True, properties=_PROPERTIES, extensions=(CutoverDriver,)),
    role=None,
    overlaps=False,
    obstacles=(unless_ottla, _unless_three_nodes),
)
_cut = partial(Failure, family=FAMILY, form=Form.CONDITION, needs=Needs(hosts=True), obstacles=(_unless_cutovers,))

CUT_LINK = _cut("cut-mirror-link", lambda scene: _split(scene, [scene.victim], _remote_nodes(scene)))
CUT_ALL_LINKS = _cut("cut-all-mirror-links", lambda scene: _split(scene, scene.cluster.brokers, _remote_nodes(scene)))
FAILURES = [
    _cutover("planned-switch", lambda scene: scene.site.extensions[CutoverDriver].planned_cutover()),
    # The cutover itself removes the unmirrored records from the history, once it knows where the logs diverge.
    _cutover("emergency-switch", lambda scene: scene.site.extensions[CutoverDriver].emergency_cutover()),
    _cut("isolate-from-peers", _isolate_from_peers),
    CUT_LINK,
    CUT_ALL_LINKS,
]
_BORROWED = [*2 * [process.KILL, disk.POWER_CUT], process.KILL_ALL, process.PAUSE, *3 * [disk.POWER_CUT_ALL]]
DECK = [*FAILURES, *(replace(failure, family=FAMILY) for failure in _BORROWED)]
