"""Injects the faults of real networks into clusters under load. Each node has its own host, name and DNS.

  scripts/chaos network                           each kind of fault twice
  scripts/chaos network --count 500 --jobs 12     the long campaign
  scripts/chaos network --noise 600               ten minutes of 1 % loss and 50 ms of jitter, on each shape

The load has idempotent producers, both protocols of transactions, all four types of groups, and the balancer.
The exit status is 1 after any of these anomalies:

  lost, duplicated, ...  a record, an offset or a delivery breaks a promise
  failed                 a client got a fatal error
  leaderless             a partition got no working leader during a single fault
  late                   it got one, but after more than 15 s
  stuck                  a replica, a voter, an alarm, the balancer or a client did not recover after the fault
  exited, panicked       a node ended by itself
  election               the quorum had an election during --noise

This needs root, iproute2 and nftables. OTTLA_BIN names a binary to use instead of a new build.
"""

import argparse
import math
import multiprocessing
import os
import random
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from harness.checks.history import Anomaly, quantile
from harness.network_campaign.faults import FAULTS, Fault, noise
from harness.network_campaign.shapes import SHAPES, USUAL
from harness.network_campaign.site import Round, Site
from harness.nodes.namespaces import Namespace, NoNetwork

#: The time in seconds within which each partition must have a working leader after a single fault.
BUDGET = 15
#: The most faults of one cluster. Its records are judged afterwards.
FAULTS_PER_SITE = 14
#: The share of faults that end at a random time, often in the middle of a failover.
BRIEF = 0.3
#: A recovery of more seconds is printed with its cause.
SLOW = 8


@dataclass
class Run:
    """The faults of one cluster, and their results."""

    shape: str
    faults: list[str]
    seed: int
    directory: Path
    #: The seconds of loss and jitter.
    noise: float
    rounds: list[tuple[str, Round]] = field(default_factory=list)
    found: list[Anomaly] = field(default_factory=list)

    def carry_out(self) -> "Run":
        """Ends at the first anomaly, except for a late leader. Keeps the directory only after an anomaly."""
        try:
            with Site(SHAPES[self.shape], self.directory, self.seed) as site:
                for name in self.faults:
                    if site.is_sound:
                        self._note(name, self._make_noise(site) if self.noise else self._play(site, name))
                self.found += site.finish()
        except Exception:  # the other clusters go on
            self.found.append(Anomaly("aborted", None, traceback.format_exc()))
        if self.found:
            print(self.evidence(), flush=True)
        else:
            shutil.rmtree(self.directory)
        return self

    def _play(self, site: Site, name: str) -> Round:
        # Kafka's brokers do not hand over a partition whose followers cannot reach them.
        bounded = FAULTS[name].single and not SHAPES[self.shape].kafka
        brief = site.dice.random() < BRIEF
        seconds = site.dice.uniform(0.5, 12) if brief else site.dice.uniform(12, 18)
        one = site.play(FAULTS[name], seconds, outlast=bounded and not brief)
        if bounded and one.outage > BUDGET:
            # Nodes that wait for a processor react later, because they do not count their own pauses.
            load = f"load average {os.getloadavg()[0]:.0f}"
            self.found.append(Anomaly("late", None, f"{one.outage:.1f} s without a leader: {name} {one.note}, {load}"))
        return one

    def _make_noise(self, site: Site) -> Round:
        one = site.play(Fault(noise), self.noise)
        if one.elections:
            self.found.append(Anomaly("election", None, f"the quorum's epoch grew by {one.elections}"))
        if one.outage > BUDGET:
            self.found.append(Anomaly("late", None, f"{one.outage:.1f} s without a leader during the noise"))
        return one

    def _note(self, name: str, one: Round) -> None:
        self.rounds.append((name, one))
        figures = f"no leader for {one.outage:.1f} s, {one.elections} elections, whole after {one.recovery:.1f} s"
        if one.recovery > SLOW:
            figures += f" ({one.slowest})"
        print(f"{self.directory.name}: {name} {one.note}, for {one.lasted:.0f} s: {figures}", flush=True)

    def evidence(self) -> str:
        """Returns the directory and the first anomalies."""
        return "\n  ".join([f"Anomalies in {self.directory}:", *map(str, self.found[:20])])


def _some_of(known: dict) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        if not set(text.split(",")) <= set(known):
            raise argparse.ArgumentTypeError(f"use some of {','.join(known)}")
        return text.split(",")

    return parse


def _arguments(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "scripts/chaos network", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--count", type=int, help="number of faults (default: two of each kind)")
    add("--jobs", type=int, default=4, help="number of clusters that run side by side (default: 4)")
    add("--faults", type=_some_of(FAULTS), default=list(FAULTS), help=f"default: {', '.join(FAULTS)}")
    add("--shapes", type=_some_of(SHAPES), default=list(USUAL), help=f"default: {', '.join(USUAL)}; with Kafka: mixed")
    add("--noise", type=float, default=0, metavar="SECONDS", help="only loss and jitter, which must cause no election")
    add("--seed", type=int, default=int(time.time()) % 1_000_000, help="default: from the clock")
    return parser.parse_args(arguments)


def _plan(args: argparse.Namespace, directory: Path) -> list[Run]:
    """Deals the faults out to clusters, so that each kind meets the shapes in turn."""
    dice = random.Random(args.seed)
    count = args.count or 2 * len(args.faults)
    deck = ["noise"] * len(args.shapes) if args.noise else sorted((args.faults * count)[:count])
    sites = min(len(deck), max(len(args.shapes), args.jobs * math.ceil(len(deck) / args.jobs / FAULTS_PER_SITE)))
    runs = []
    for number in range(sites):
        shape = args.shapes[number % len(args.shapes)]
        hand = deck[number::sites]
        dice.shuffle(hand)
        runs.append(Run(shape, hand, dice.getrandbits(32), directory / f"{number}-{shape}", args.noise))
    return runs


def _table(runs: list[Run]) -> str:
    by_fault = defaultdict(list)
    for run in runs:
        for name, one in run.rounds:
            by_fault[name].append(one)
    spread = lambda seconds: f"{quantile(seconds, 0.5):.1f} / {max(seconds):.1f} s"
    row = "{:18}{:>7}{:>24}{:>24}{:>16}".format
    lines = [row("fault", "rounds", "no leader, p50 / max", "recovery, p50 / max", "most elections")]
    for name, rounds in sorted(by_fault.items()):
        outage = spread([one.outage for one in rounds])
        recovery = spread([one.recovery for one in rounds])
        lines.append(row(name, len(rounds), outage, recovery, max(one.elections for one in rounds)))
    return "\n".join(lines)


def main(arguments: list[str], build: Callable[[], None]) -> int | str:
    """Runs `scripts/chaos network`. Returns the exit status, or the reason why no campaign can run here."""
    args = _arguments(arguments)
    try:
        Namespace().close()
    except NoNetwork as error:
        return f"scripts/chaos: {error}"
    build()
    directory = Path(tempfile.mkdtemp(prefix="ottla-network-"))
    print(f"== seed {args.seed}, {directory}", flush=True)
    began = time.monotonic()
    # The pool ends its processes with SIGTERM, and each must then kill its nodes. Ctrl-C would interrupt that.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with multiprocessing.get_context("fork").Pool(args.jobs, os.setpgrp, maxtasksperchild=1) as pool:
        runs = pool.map(Run.carry_out, _plan(args, directory), chunksize=1)
        # A process that the pool has just forked can miss SIGTERM.
        pool.close()
        pool.join()
    print("", _table(runs), *(run.evidence() for run in runs if run.found), sep="\n")
    found = sum(len(run.found) for run in runs)
    print(f"{sum(len(run.rounds) for run in runs)} faults, {found} anomalies, {time.monotonic() - began:.0f} s")
    if not found:
        directory.rmdir()
    return int(found > 0)
