"""Executes the rounds of a plan: injects failures under the workload, waits for recovery, and checks the history."""

import os
import random
import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from harness import settings, topics
from harness.campaign import health
from harness.campaign.failure import Failure, Form, Loss, Scene
from harness.campaign.machines import SiteCluster
from harness.campaign.plan import Plan
from harness.campaign.report import Outcome, Round
from harness.campaign.site import Site
from harness.campaign.verdict import Verdict
from harness.checks.history import Anomaly

#: The fraction of failures that end early, often in the middle of a failover.
BRIEF = 0.3
#: The shortest and the longest time in seconds for which a condition overlaps another failure.
OVERLAP = (5, 15)
#: A recovery that takes more than this many seconds is printed with its cause.
SLOW = 8


def run(plan: Plan, directory: Path, say: Callable[[str], None] = print) -> Outcome:
    """Runs a campaign to its end, or to its first anomaly. Then `directory` has the evidence."""
    with Campaign(plan, directory, say) as campaign:
        for failures in plan.schedule():
            if not campaign.can_continue or (plan.cuts and campaign.site.figures["power cuts"] >= plan.cuts):
                break
            campaign.play(*failures)
        campaign.finish()
    return campaign.outcome


class Campaign:
    """A site with its workload. Use it in a `with` statement, and call `play` for each round, and then `finish`."""

    def __init__(self, plan: Plan, directory: Path, say: Callable[[str], None] = print):
        plan.validate()
        self.plan = plan
        self.outcome = Outcome(plan, directory)
        self.say = lambda text: say(f"{time.strftime('%T')} {text}")
        #: The time in seconds after which a wait for the recovery ends with an anomaly.
        self.patience = settings.PATIENCE

    def __enter__(self) -> Campaign:
        with ExitStack() as parts:
            self.site = Site(self.plan, self.outcome.directory, parts, self.say)
            self.outcome.figures = self.site.figures
            self.verdict = Verdict(self.site, self.outcome)
            parts.callback(self._save_evidence)
            with self._noting_errors():
                self.site.start(parts)
                self.verdict.prepare(Loss.NONE)
                self._until_working("at the start")
            self._parts = parts.pop_all()
        return self

    def __exit__(self, *_) -> None:
        self._parts.close()

    @property
    def can_continue(self) -> bool:
        """True if the campaign can continue. A late leader is the only anomaly that leaves the cluster usable."""
        return self.outcome.kinds <= {"late"}

    def play(self, failure: Failure, *conditions: Failure) -> Round:
        """Executes one round. The conditions begin first, and last while the failure happens."""
        number = len(self.outcome.rounds) + 1
        one = Round([each.name for each in (failure, *conditions)], time.monotonic(), description=failure.name)
        self.site.notes = [f"round {number}"]
        with self._noting_errors():
            dice = random.Random(f"{self.plan.seed}/{number}")
            self._prepare(failure, number, dice)
            cluster = self.site.cluster
            before = _epoch(cluster)
            one.began = time.monotonic()
            self._inject(one, failure, conditions, dice)
            self._recover(one)
            one.elections = max(_epoch(cluster) - before, 0)
            self._judge_availability(one, failure)
            self._judge_data(one)
        one.ended = one.ended or time.monotonic()
        self.outcome.rounds.append(one)
        self.say(f"round {number}: {one}")
        return one

    def finish(self) -> None:
        """Executes the final rounds that the extensions request, and checks the rest of the workload's history."""
        for extension in self.site.extensions.values():
            if self.can_continue and (failure := extension.last_round()):
                self.play(failure)
        if self.can_continue:
            with self._noting_errors():
                self.verdict.retire(self.patience, is_last=True)

    # ---- the steps of a round

    def _prepare(self, failure: Failure, number: int, dice: random.Random) -> None:
        site = self.site
        if self.verdict.prepare(self.plan.permitted_loss(failure), self.patience):
            self._until_working("with a new workload")
        if self.plan.needs.timed and site.workload.name:
            # The previous victim leads nothing, and the balancer pauses for up to 10 s after a failure.
            topics.elect_preferred(site.cluster)
            if self.verdict.has_balancer:
                site.workload.occupy_balancer(number)
        self._wait("before the round", lambda: health.of_partitions(site.cluster.client))
        for extension in site.extensions.values():
            extension.before_round()
        site.workload.relax()
        time.sleep(self.plan.rest + self.plan.needs.timed * dice.uniform(0, 1))

    def _inject(self, one: Round, failure: Failure, conditions: tuple[Failure, ...], dice: random.Random) -> None:
        """Returns when all failures have ended, and all nodes run."""
        site = self.site
        scene, *others = [
            site.scene(site.cluster, each, random.Random(dice.random())) for each in (failure, *conditions)
        ]
        with self._overlapping(conditions, others) as during:
            scene.overlapped = bool(conditions)
            with site.injected(failure, scene) as description:
                one.description = " during ".join([description, *during])
                site.notes.append(one.description)
                if failure.form is not Form.SEQUENCE:
                    self._let_last(one, failure, scene)
            one.ended = time.monotonic()
            site.cluster.boot()
        one.times |= scene.times
        if conditions:
            one.ended = time.monotonic()

    @contextmanager
    def _overlapping(self, conditions: tuple[Failure, ...], scenes: list[Scene]) -> Iterator[list[str]]:
        """Keeps the conditions in effect during the block, but not beyond their duration, because the block may wait
        for them to end."""
        with ExitStack() as stack:
            descriptions = []
            for condition, scene in zip(conditions, scenes):
                scene.overlapped = True
                descriptions.append(stack.enter_context(self.site.injected(condition, scene)))
            self.site.notes += descriptions
            for scene in scenes:
                timer = threading.Timer(scene.dice.uniform(*OVERLAP), scene.undo.close)
                timer.start()
                stack.callback(timer.join)
                stack.callback(timer.cancel)
            yield descriptions

    def _let_last(self, one: Round, failure: Failure, scene: Scene) -> None:
        """Keeps the failure in effect for its duration. Unless it is brief, a failure that leaves a majority also lasts
        until each partition has a working leader."""
        is_brief = self.plan.seconds is None and scene.dice.random() < BRIEF
        seconds = scene.dice.uniform(0, failure.seconds[0]) if is_brief else scene.dice.uniform(*failure.seconds)
        if not failure.seconds[1]:
            return
        began = time.monotonic()
        self.site.workload.relax()
        scene.cluster.until("the time to pass", _after(self.plan.seconds or seconds), patience=float("inf"))
        if self._must_keep_leaders(one, failure) and not is_brief:
            now = time.monotonic()
            try:
                self._wait(f"during {one.description}", lambda: self.site.workload.leaders.idle_since(now))
            except AssertionError as error:
                self.outcome.found.append(Anomaly("leaderless", None, str(error)))
        one.description += f" for {time.monotonic() - began:.0f} s"

    def _must_keep_leaders(self, one: Round, failure: Failure) -> bool:
        cluster = self.site.cluster
        is_redundant = len(cluster.controllers) >= 3 and len(cluster.brokers) >= 2
        # Kafka's brokers do not hand over a partition whose followers cannot reach them.
        hands_over = not (cluster.has_kafka and failure.needs.hosts)
        is_alone = len(one.failures) == 1
        return failure.single and is_alone and is_redundant and hands_over and self.site.workload.leaders is not None

    def _recover(self, one: Round) -> None:
        """Waits until the cluster has fully recovered from the failures."""
        problems = Counter({"the start of the nodes": time.monotonic() - one.ended})
        for cluster in self.site.clusters:
            problems += self._wait(f"after {one.description}", lambda: health.of_cluster(cluster))
        now = time.monotonic()
        if leaders := self.site.workload.leaders:
            problems += self._wait(f"after {one.description}", lambda: leaders.idle_since(now))
            one.times["no leader"] = leaders.longest_outage(one.began)
        one.times["recovery"] = time.monotonic() - one.ended
        if one.times["recovery"] > SLOW:
            one.slowest = max(problems, key=problems.get, default="")

    def _judge_availability(self, one: Round, failure: Failure) -> None:
        if one.elections and not failure.may_elect and len(one.failures) == 1:
            self.outcome.found.append(Anomaly("election", None, f"the quorum's epoch grew by {one.elections}"))
        outage = one.times.get("no leader", 0)
        is_bounded = self._must_keep_leaders(one, failure) and not self.site.cluster.has_kafka
        if is_bounded and self.plan.budget and outage > self.plan.budget:
            # Nodes that wait for a processor react later, because they do not count their own pauses.
            details = f"{one.description}, load average {os.getloadavg()[0]:.0f}"
            self.outcome.found.append(Anomaly("late", None, f"{outage:.1f} s without a leader: {details}"))

    def _judge_data(self, one: Round) -> None:
        """Checks the history before the workload resumes, because a new commit would hide the loss of an earlier
        one."""
        self.site.workload.finish()
        for extension in self.site.extensions.values():
            extension.after_round()
        self.verdict.judge(self.patience)
        if self.can_continue and self.site.kept is None:
            self._until_working(f"after {one.description}")
        one.ended = time.monotonic()

    # ---- waits and errors

    def _until_working(self, when: str) -> None:
        """Waits until each kind of client has made progress."""
        workload = self.site.workload
        now = time.monotonic()
        position = workload.librdkafka and workload.librdkafka.log.stat().st_size
        workload.flow(0)
        self._wait(when, lambda: workload.idle_since(now))
        workload.relax()
        if workload.librdkafka:
            self._wait(when, lambda: workload.librdkafka.idle_since(position))
        self.outcome.found += self.verdict.errors_of_clients()

    def _wait(self, when: str, check: Callable[[], Iterable[str]]) -> Counter[str]:
        return health.until_well(self.site.cluster, when, check, self.patience)

    @contextmanager
    def _noting_errors(self) -> Iterator[None]:
        """Turns a wait that has timed out, or an assertion of a failure's own checks, into an anomaly."""
        try:
            yield
        except AssertionError as error:
            text = str(error)
            kind = "stuck" if text.startswith("waited") else "exited" if " ended with " in text else "unexpected"
            self.outcome.found += [Anomaly(kind, None, text), *self.verdict.errors_of_clients()]

    def _save_evidence(self) -> None:
        """Runs before the disks disappear. After an anomaly, saves the notes, the history and the nodes' files."""
        site = self.site
        self.outcome.details = [line for extension in site.extensions.values() for line in extension.report()]
        site.figures.update(site.workload.counts)
        nodes = [node for cluster in site.clusters for node in [*cluster.nodes.values(), *cluster.replaced]]
        self.outcome.found += [
            Anomaly("panicked", None, str(one.log_file)) for one in nodes if "panicked at" in one.log
        ]
        if self.outcome.passed:
            return
        for cluster in site.clusters:
            cluster.close()
        deliveries = site.workload.queue.history.deliveries if site.workload.queue else []
        lines = [self.plan.command(), *site.notes, *self.outcome.found, site.history.offsets, *site.history.acked]
        (self.outcome.directory / "evidence.txt").write_text("\n".join(map(str, [*lines, *deliveries, ""])))
        for node in nodes if self.plan.needs.disks else []:
            with suppress(OSError):
                shutil.copytree(node.data, node.directory / "files")


def _epoch(cluster: SiteCluster) -> int:
    return cluster.until("an active controller", lambda: health.quorum(cluster)).epoch


def _after(seconds: float) -> Callable[[], bool]:
    deadline = time.monotonic() + seconds
    return lambda: time.monotonic() > deadline
