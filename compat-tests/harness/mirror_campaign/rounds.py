"""The rounds: a copy, a switch, and a failback that makes the former main cluster the standby.

Each step runs in a second thread, while the first one injects a fault. The seed chooses the faults, not their timing.
"""

import random
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext

from harness import mirroring
from harness.disks.ledger import Ledger
from harness.disks.load import placement
from harness.disks.logs import Partition
from harness.mirror_campaign import checks, faults
from harness.mirror_campaign.site import PARTITIONS, TOPICS, Applications, Logs, Site
from harness.waiting import until

CONFIG = {"refresh.topics.interval.ms": "2000", "refresh.offsets.interval.ms": "500", "fetch.wait.max.ms": "500"}
#: The times in seconds after which a fault ends, unless its step ends before. The last exceeds a broker's session.
DURATIONS = (0, 1, 5)


class Campaign:
    """Runs the rounds without faults. Subclasses inject them in `step`."""

    def __init__(self, sites: list[Site], seed: int):
        self.main, self.standby = sites
        self.dice = random.Random(seed)
        self.ledger = Ledger({partition: {} for partition in PARTITIONS})
        self.thread = ThreadPoolExecutor(1)
        self._applications = {site: Applications(site, self.ledger, self.dice.random()) for site in sites}
        self._can_fail_back = False
        for topic, partitions in TOPICS.items():
            replicas = [placement(self.main, self.dice) for _ in partitions]
            self.main.client.create(topic, replicas, {"internal.segment.bytes": "16384"})
        self.applications.work()
        self.mirror.create(CONFIG)
        self._until_copied()

    def close(self) -> None:
        for applications in self._applications.values():
            applications.client.close()
        self.thread.shutdown(wait=False)

    @property
    def applications(self) -> Applications:
        return self._applications[self.main]

    @property
    def mirror(self) -> mirroring.Mirror:
        return mirroring.Mirror(self.main, self.standby, self.main.name)

    def step(self, name: str, work: Callable[[], object], sign: Callable[[], object]) -> None:
        """Runs `work`. The value of `sign` changes when the brokers are in the middle of the step."""
        work()

    def lose_main(self) -> Logs:
        """Ends all nodes of the main cluster, and returns their last logs."""
        logs = self.main.logs()
        self.main.kill(*self.main.brokers)
        return logs

    def planned_round(self) -> None:
        def drain() -> None:
            self.applications.work()
            self.applications.end_transaction()
            done = self._command("--stop", "--drain", "--timeout", "60")
            assert done.returncode == 0, f"the planned switch reports a loss:\n{done.stdout}"

        self.step("copy", lambda: self.applications.work(2), self._copied_bytes)
        self.step("drain", drain, self._epoch)
        self.check_exact()
        self._fail_back({})

    def check_exact(self) -> None:
        """Checks the result of a planned switch."""
        checks.check_served(self.standby, self.ledger)
        for partition in PARTITIONS:
            _, left = checks.split_at_fork(self.main.log(partition), self.standby, partition)
            assert not left, f"the planned switch has lost {partition} from offset {left[0].base_offset} on"

    def emergency_round(self) -> None:
        earliest = self.standby.offsets()
        self.step("copy", lambda: self.applications.work(2), self._copied_bytes)
        logs = self.lose_main()
        seen = {partition: self.standby.end(partition) for partition in PARTITIONS}
        self.step("stop", lambda: self._command("--stop", "--timeout", "60"), self._epoch)
        for partition in PARTITIONS:
            copied, _ = checks.split_at_fork(logs[partition], self.standby, partition)
            checks.accept_loss(self.ledger, partition, copied, seen[partition])
        checks.accept_repeats(self.ledger, self.standby.offsets(), earliest)
        checks.check_served(self.standby, self.ledger)
        self._fail_back(self._revive_main())

    def _revive_main(self) -> Logs:
        """Lets forgotten applications write to the former main cluster. Returns the batches that only it has."""
        self.main.settle()
        forgotten = Applications(self.main, Ledger({partition: {} for partition in PARTITIONS}), self.dice.random())
        with closing(forgotten.client):
            forgotten.work()
            forgotten.restart()
        kept = self.standby.logs()
        return {at: [batch for batch in log if batch not in kept[at]] for at, log in self.main.logs().items()}

    def _fail_back(self, left: Logs) -> None:
        """Swaps the roles. `left` has the batches that only the former main cluster has."""
        self.main, self.standby = self.standby, self.main
        self.applications.restart()
        self.applications.work(self.dice.randrange(3))
        if not self._can_fail_back:
            self.mirror.create(CONFIG, mirroring.NEEDS_ATTENTION)
            self._can_fail_back = True
        self.step("start", lambda: self._command("--start", "--topics", ".*"), self._epoch)
        if left:
            for partition, batches in left.items():
                assert batches[-1] in self.standby.log(partition), f"{partition} was truncated without consent"
            # A partition without a leader gets no consent, so the operator repeats the command.
            recovered = lambda: self._command("--recover", "--truncate").returncode == 0
            self.step("truncate", lambda: until("the recovery", recovered), self._strays)
        self._until_copied()
        for partition, batches in left.items():
            checks.check_kept(self.standby, partition, batches)

    def _until_copied(self) -> None:
        """Waits until all six replicas of each partition are equal, and the standby serves the whole ledger."""

        def is_copied(partition: Partition) -> bool:
            is_equal = len(logs := self.main.stored(partition)) == 1 and logs == self.standby.stored(partition)
            return is_equal and self.standby.end(partition) == self.main.end(partition)

        self.applications.end_transaction()
        try:
            self.standby.until_slowly("the copied batches", lambda: all(map(is_copied, PARTITIONS)))
            self.standby.until_slowly("the copied offsets", lambda: self.standby.offsets() == self.ledger.offsets)
        except AssertionError as error:
            raise AssertionError(f"{error}; the mirror: {self.mirror.describe()}") from None
        checks.check_served(self.standby, self.ledger)

    def _command(self, *arguments: str):
        """Repeats a command after each error, as an operator would. Returns the last process."""

        def attempt():
            done = self.mirror.attempt(*arguments)
            assert done.returncode in (0, mirroring.ERROR, mirroring.NEEDS_ATTENTION), done
            if done.returncode != mirroring.ERROR:
                return done
            say(f"    {arguments[0]}: {done.stderr.strip()}")
            return None

        return until(f"the success of {arguments}", attempt)

    # ---- signs of a step's progress

    def _copied_bytes(self) -> int:
        return sum(file.stat().st_size for file in self.standby.brokers[0].segments(*PARTITIONS[0]))

    def _epoch(self) -> int:
        """Returns a leader epoch of the standby. The controller raises it for `--stop` and for `--start`."""
        return self.standby.client.partitions(self.standby.brokers[0], PARTITIONS[0][0])[PARTITIONS[0]]["LeaderEpoch"]

    def _strays(self) -> set:
        return {path for node in self.standby.brokers for path in node.data.glob("*-stray")}


class KilledLeaders(Campaign):
    """Kills a leader of the standby in the middle of each switch."""

    def step(self, name, work, sign) -> None:
        if name not in ("drain", "stop"):
            return work()
        leader = faults.node_with("leader", self.standby, self.dice)
        before = sign()
        running = self.thread.submit(work)
        self.standby.until(f"the step {name}", lambda: running.done() or sign() != before)
        self.standby.kill(leader)
        self.standby.settle()
        return running.result()


class OneFault(Campaign):
    """Injects the same fault at a leader of the same side, in the middle of each step. The sites need disks."""

    def __init__(self, sites: list[Site], seed: int, fault: Callable, hits_source: bool):
        super().__init__(sites, seed)
        self.fault, self.hits_source = fault, hits_source
        #: The steps that have had the fault.
        self.hit: set[str] = set()

    def step(self, name, work, sign) -> None:
        # The source of an emergency switch is dead already.
        if self.hits_source and name == "stop":
            return work()
        site, other = (self.main, self.standby) if self.hits_source else (self.standby, self.main)
        leader = faults.node_with("leader", site, self.dice)
        before = sign()
        running = self.thread.submit(work)
        site.until(f"the step {name}", lambda: running.done() or sign() != before)
        with self.fault(leader, other):
            site.watch(running.done, max(DURATIONS))
        self.hit.add(name)
        site.settle()
        other.until(f"the end of the step {name}", running.done)
        return running.result()


class MixedFaults(Campaign):
    """Injects a random fault before, in or directly after each step. The sites need disks."""

    def step(self, name, work, sign) -> None:
        if not all(node.alive() for node in self.standby.brokers):
            return work()
        hits_main = name != "stop" and self.dice.random() < 0.3
        site, other = (self.main, self.standby) if hits_main else (self.standby, self.main)
        # By default, a power cut of all nodes may lose the writes of clients. It may not spoil the mirror's steps.
        may_cut_all = site.always_syncs or not hits_main
        fault = self.dice.choice(faults.DECK + (faults.cut_all_power,) * 3 * may_cut_all)
        if fault is faults.cut_all_power and not site.always_syncs:
            site.sync()
        role = self.dice.choice(faults.ROLES)
        node = faults.node_with(role, site, self.dice)
        moment = self.dice.choice(["before", "before", "in", "in", "in", "after"])
        seconds = self.dice.choice(DURATIONS)
        side = "source" if hits_main else "copy"
        say(f"  {moment} {name}: {fault.__name__} at the {side}, {role} ({site.name} {node.number}), {seconds} s")
        before = sign()
        running = None if moment == "before" else self.thread.submit(work)
        if running:
            site.until(f"the step {name}", lambda: running.done() or (moment == "in" and sign() != before))
        with fault(node, other):
            running = running or self.thread.submit(work)
            site.watch(running.done, seconds)
        site.settle()
        other.until(f"the end of the step {name}", running.done)
        return running.result()

    def _fail_back(self, left: Logs) -> None:
        """Sometimes lets one node miss the whole failback, in place of other faults."""
        if not self._can_fail_back or self.dice.random() < 0.8:
            return super()._fail_back(left)
        absent = faults.node_with("leader", self.main, self.dice)
        say(f"  failback: without {self.main.name} {absent.number}")
        self.main.kill(absent)
        super()._fail_back(left)
        self.standby.settle()
        return self._until_copied()

    def lose_main(self) -> Logs:
        disasters = [self.lose_with_lag, self.lose_source_tail, self.lose_copied_tail]
        disaster = self.lose_with_lag if self.main.always_syncs else self.dice.choice(disasters)
        say(f"  disaster: {disaster.__name__}")
        return disaster()

    def lose_with_lag(self) -> Logs:
        cut = self.dice.choice([faults.cut_link, faults.cut_all_links, None])
        with cut(faults.node_with("leader", self.main, self.dice), self.standby) if cut else nullcontext():
            self.applications.work(2)
            return super().lose_main()

    def lose_source_tail(self) -> Logs:
        """Lets the main cluster lose records that the standby has."""
        self._write_unsynced(self.main)
        logs = self.main.logs()
        self.main.cut_power(*self.main.brokers)
        return logs

    def lose_copied_tail(self) -> Logs:
        """Lets the standby lose records that its groups have passed."""
        self._write_unsynced(self.standby)
        logs = super().lose_main()
        self.standby.cut_power(*self.standby.brokers, last_writes=faults.persist_offsets)
        self.standby.settle()
        return logs

    def _write_unsynced(self, site: Site) -> None:
        self._until_copied()
        site.sync()
        self.applications.write()
        self._until_copied()


def say(text: str) -> None:
    """Prints a line with the time, for a comparison with the nodes' logs."""
    print(time.strftime("%T"), text, flush=True)
