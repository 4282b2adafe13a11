"""Compares Ottla with Apache Kafka or with another Ottla. The same client measures each target in turn.

  scripts/bench                              one node, compared with Kafka
  scripts/bench cluster --publish            three nodes; writes the table into results.md and the manual
  scripts/bench --against OLD --scale 0.2    this checkout against another binary, with a fifth of the load
  scripts/bench --rows latency --rounds 1    one group of rows, once
  scripts/bench cloud-node                   one node with a network disk; needs root
  scripts/bench cloud                        network disks, and a delay between nodes; needs root
  scripts/bench cloud --variant KEY=VALUE    adds a column for Ottla with this setting
  scripts/bench network --faults pause,kill  write downtime during these failures; needs root
  scripts/bench limits                       the limits of the machine

Prints the median and the spread of each row, and the ratios to the last target. Environment variables:

  OTTLA_BIN          a binary to measure, instead of a new build
  BENCH_SKIP_BUILD   if set, nothing is built or installed
  BENCH_DIR          the parent of the data directories (default: TMPDIR)
  KAFKA_VERSION      a Kafka version other than 4.4.0
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from bench import client, publish, system, table
from bench.rows import GROUPS, SUITES, network
from bench.run import TARGETS, Run, Target, say
from harness import settings
from harness.disks.disk import NoDisks
from harness.nodes.memory_limit import NoCgroups
from harness.nodes.namespaces import NoNetwork

#: The default number of rounds, and the minimum for published tables.
_ROUNDS = 3


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "scripts/bench", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("suite", nargs="?", choices=[*SUITES, "limits"], default="node")
    parser.add_argument("--rows", type=some_of(GROUPS), help=f"groups of rows instead of a suite: {', '.join(GROUPS)}")
    parser.add_argument("--rounds", type=int, default=_ROUNDS)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the amounts and durations of loads")
    parser.add_argument("--faults", type=some_of(network.KINDS), help=f"for network: {', '.join(network.KINDS)}")
    parser.add_argument("--jobs", type=int, default=4, help="for network: clusters in parallel (default: 4)")
    parser.add_argument(
        "--variant", type=variant, action="append", default=[], metavar="'KEY=VALUE ...'", help="may be repeated"
    )
    others = parser.add_mutually_exclusive_group()
    others.add_argument("--targets", type=some_of(TARGETS), help=f"of {', '.join(TARGETS)} (default: ottla,kafka)")
    others.add_argument("--against", type=Path, metavar="BINARY", help="compares with this Ottla instead of Kafka")
    others.add_argument("--publish", action="store_true", help="updates the published tables and the chart")
    args = parser.parse_args()
    if args.rounds < 1 or args.jobs < 1 or args.scale <= 0:
        parser.error("--rounds, --jobs and --scale must be above 0")
    if args.against and not os.access(args.against, os.X_OK):
        parser.error(f"{args.against} is not a program. Name a binary of Ottla")
    if args.publish and (args.rows or args.faults or args.variant or args.scale != 1 or args.suite == "limits"):
        parser.error("--publish needs a whole suite of rows. Leave out --rows, --faults, --variant, --scale, limits")
    if args.publish and args.rounds < _ROUNDS:
        parser.error(f"--publish needs at least {_ROUNDS} rounds, so that each row has a spread. Leave out --rounds")
    if args.publish and not publish.commit():
        parser.error("--publish needs a new build of a commit. Commit the code, unset OTTLA_BIN and BENCH_SKIP_BUILD")
    return args


def some_of(known: dict):
    """Returns an argument parser for a comma-separated list of known names."""

    def names(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(known):
            raise argparse.ArgumentTypeError(f"unknown: {', '.join(sorted(unknown))}. Use some of: {', '.join(known)}")
        return list(dict.fromkeys(text.split(",")))

    return names


def variant(text: str) -> Target:
    """Returns an Ottla target with the space-separated settings in `text`."""
    pairs = [setting.split("=", 1) for setting in text.split()]
    if not pairs or any(len(pair) != 2 for pair in pairs):
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of settings. Write KEY=VALUE")
    return Target(text, properties=dict(pairs))


def measure(groups: list[str], targets: list[Target], args: argparse.Namespace, seen: table.Values) -> list[str]:
    """Adds the values of all rounds to `seen`, and returns the failures."""
    failures = []
    began = time.monotonic()
    for number in range(1, args.rounds + 1):
        for group in groups:
            # The order alternates, because a target can leave pending disk work that slows down the next one.
            for target in targets if number % 2 else reversed(targets):
                step = f"round {number}/{args.rounds}: {group}, {target.name}"
                say(f"[{(time.monotonic() - began) / 60:.1f} min] {step}")
                try:
                    GROUPS[group](Run(target, args.scale, number, seen, args.faults, args.jobs, args.publish))
                except (subprocess.SubprocessError, AssertionError, NoCgroups, NoDisks, NoNetwork) as error:
                    failures.append(f"{step}: {error}")
    return failures


def main() -> None:
    args = parse()
    if not os.environ.get("BENCH_SKIP_BUILD"):
        if not os.environ.get("OTTLA_BIN"):
            subprocess.run([settings.CHECKOUT / "scripts/build"], check=True, stdout=sys.stderr)
        client.build()
    if args.suite == "limits":
        sys.exit(subprocess.run([client.PROGRAM, "limits"]).returncode)
    if args.against:
        targets = [TARGETS["ottla"], Target("other", binary=args.against.resolve())]
    else:
        targets = [TARGETS[name] for name in args.targets or ("ottla", "kafka")]
    targets[1:1] = args.variant
    system.allow_many_files()
    origin, seen = publish.origin(), {}
    # An interrupted run still stops its brokers and prints its results.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    try:
        failures = measure(args.rows or SUITES[args.suite], targets, args, seen)
    finally:
        text = f"{origin}\n\n{table.markdown([target.name for target in targets], seen)}"
        print(text)
    if failures:
        sys.exit("failed:\n" + "\n".join(failures))
    if args.publish:
        publish.write(args.suite, origin, text, seen)


if __name__ == "__main__":
    main()
