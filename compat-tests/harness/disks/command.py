"""Cuts the power of Ottla's nodes on real file systems under load, and checks the promise of docs/durability.md.

The load has idempotent producers, transactions, offset commits, share consumers, topic changes, small segments,
compaction and retention. After each round, the clients' history and the files of all replicas are checked. The first
anomaly ends the campaign with status 1. Its directory then has evidence.txt, and the output and the files of each node.

`--fsync never` on one node is the control of the method: it must lose records, and its status is 1 if it does not.

This needs root and loop devices. All mounts are in a private mount namespace. OTTLA_BIN names a binary to use instead
of a new build. Campaigns that run side by side need different ports, for example COMPAT_PORTS=27000-27099.
"""

import argparse
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from harness.disks import campaign
from harness.disks.disk import FILE_SYSTEMS, NoDisks


def _plan(arguments: list[str]) -> campaign.Plan:
    parser = argparse.ArgumentParser(
        "scripts/chaos disks", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--nodes", type=int, choices=list(campaign.DECKS), default=1, help="default: 1")
    add("--fs", choices=list(FILE_SYSTEMS), default="ext4", help="default: ext4")
    add("--cuts", type=int, default=30, help="number of power cuts; a cut of all nodes counts once (default: 30)")
    add("--fsync", choices=["alone", "always", "never"], default="alone", help="ottla.acks.all.fsync (default: alone)")
    add("--tiered", action="store_true", help="tiers the topics to a directory, which loses power with all nodes")
    add("--seed", type=int, default=int(time.time()) % 1_000_000, help="default: from the clock")
    add("--faults", help=f"faults to use in turn, instead of a seeded mix of all: {','.join(campaign.DECKS[3])}")
    args = parser.parse_args(arguments)
    faults = tuple(fault.strip() for fault in args.faults.split(",")) if args.faults else ()
    if not set(faults) <= set(campaign.DECKS[args.nodes]):
        parser.error(f"--faults: with --nodes {args.nodes}, use some of: {','.join(campaign.DECKS[args.nodes])}")
    return campaign.Plan(args.nodes, args.fs, args.cuts, args.seed, args.fsync, faults, args.tiered)


def main(arguments: list[str], build: Callable[[], None]) -> int | str:
    """Runs `scripts/chaos disks`. Returns the exit status, or the reason why no campaign can run here."""
    plan = _plan(arguments)
    build()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    directory, began = Path(tempfile.mkdtemp(prefix="ottla-disks-")), time.monotonic()
    print(f"== {plan}, {directory}", flush=True)
    try:
        outcome = campaign.run(plan, directory, lambda text: print(text, flush=True))
    except NoDisks as error:
        shutil.rmtree(directory)
        return f"scripts/chaos: {error}"
    print(f"\n{plan}, {time.monotonic() - began:.0f} s\n{outcome.report()}")
    passed = not outcome.found
    if plan.fsync == "never" and plan.nodes == 1:
        passed = any(anomaly.kind == "lost" for anomaly in outcome.found)
        print(
            "The control lost records, as it must." if passed else "The control lost no records: the method is wrong."
        )
    if passed:
        shutil.rmtree(directory)
    else:
        print(f"The evidence is in {directory}")
    return int(not passed)
