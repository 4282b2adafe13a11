"""Sends the same random requests to Kafka and Ottla, and prints the differences between their responses."""

import argparse
import itertools
import json
import re
import signal
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.converse.compare import Difference, Pair, changes_in_flight
from harness.converse.plan import APIS, conversation
from harness.converse.recorded import Recorded, write
from harness.converse.steps import Step
from harness.converse.target import Target

#: Default number of requests in a conversation.
LENGTH = 14
#: Maximum number of characters of a recorded conversation. One response with all broker configs has 40 kB.
LONGEST = 7_000


def arguments() -> argparse.Namespace:
    """Parses the command line."""
    parser = argparse.ArgumentParser(prog="converse", description=__doc__)
    parser.add_argument(
        "--seeds",
        default="0..100",
        metavar="A..B",
        help="seeds of the conversations; `A..` ends with Ctrl-C or SIGTERM (default: %(default)s)",
    )
    parser.add_argument("--seed", type=int, help="runs only this conversation")
    parser.add_argument("--api", metavar="NAME,...", help=f"uses only these APIs, out of {', '.join(APIS)}")
    parser.add_argument("--length", type=int, default=LENGTH, help="requests in a conversation (default: %(default)s)")
    parser.add_argument(
        "--keep-going",
        action="store_true",
        help="continues after a difference, and counts the kinds of differences at the end",
    )
    parser.add_argument(
        "--ignore", metavar="REGEX", help="ignores these kinds of differences, which are listed at the end of a run"
    )
    parser.add_argument(
        "--no-shrink",
        action="store_true",
        help="prints the whole conversation, not the shortest one with the difference",
    )
    parser.add_argument(
        "--record", type=Path, metavar="FILE", help="writes short conversations without a difference to this file"
    )
    parser.add_argument(
        "--targets",
        default="kafka,ottla",
        help="the two brokers; kafka,kafka shows unstable responses (default: %(default)s)",
    )
    parser.add_argument("--verbose", action="store_true", help="prints every conversation")
    return parser.parse_args()


class Run:
    """The differences that a run has found, and the conversations without any."""

    def __init__(self, given: argparse.Namespace, names: list[str], pair: Pair):
        self.given, self.names, self.pair = given, names, pair
        self.kinds: dict[str, list[int]] = {}
        self.alike: list[Recorded] = []

    def hold(self, seed: int) -> bool:
        """Runs one conversation. True if all responses are the same."""
        steps = conversation(seed, self.given.api.split(",") if self.given.api else None, self.given.length)
        if self.given.verbose:
            print(f"\nseed {seed}", *(step.text() for step in steps), sep="\n", flush=True)
        heard, found = self.pair.differ(steps)
        found = [d for d in found if not self.given.ignore or not re.search(self.given.ignore, d.kind())]
        for one in found:
            seeds = self.kinds.setdefault(one.kind(), [])
            if not seeds:
                self.show(seed, *(steps, one) if self.given.no_shrink else self.pair.shrink(steps, one))
            seeds.append(seed)
            if not self.given.keep_going:
                return False
        alike = Recorded(f"seed {seed}", steps, heard[0])
        if heard[0] == heard[1] and not changes_in_flight(steps) and len(alike.text()) < LONGEST:
            self.alike.append(alike)
        return not found

    def show(self, seed: int, steps: list[Step], found: Difference) -> None:
        """Prints a difference and the requests before it."""
        text = lambda value: json.dumps(value, ensure_ascii=False)
        print(f"\n==== seed {seed}: {found.step.api} version {found.step.version} has different responses")
        for step in steps[: steps.index(found.step) + 1]:
            print(f"> {step.text()}")
        for name, answer in zip(self.names, found.answers):
            print(f"{name}: {text(answer)}")
        for place, left, right in found.places[:10]:
            print(f"  {place or 'all'}: {self.names[0]} {text(left)}, {self.names[1]} {text(right)}")
        length = f" --length {self.given.length}" if self.given.length != LENGTH else ""
        api = f" --api {self.given.api}" if self.given.api else ""
        print(f"replay: compat-tests/converse --seed {seed}{length}{api}", flush=True)


def main() -> int:
    """Runs the command and returns its exit status, which is 1 if there was a difference."""
    given = arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    first, _, end = given.seeds.partition("..")
    seeds = range(int(first), int(end)) if end else itertools.count(int(first))
    seeds = seeds if given.seed is None else [given.seed]
    names = given.targets.split(",")
    differ = held = 0
    with tempfile.TemporaryDirectory(prefix="converse-") as directory:
        targets = [Target(Path(directory) / f"{i}-{name}", name) for i, name in enumerate(names)]
        try:
            with ThreadPoolExecutor() as threads:
                list(threads.map(Target.start, targets))
            run = Run(given, names, Pair(targets))
            for seed in seeds:
                held += 1
                if sys.stderr.isatty():
                    print(f"\rseed {seed}, {differ} differ ", end="", file=sys.stderr, flush=True)
                differ += not run.hold(seed)
                if differ and not given.keep_going:
                    break
        except KeyboardInterrupt:
            held -= 1  # the last conversation is incomplete
        finally:
            for target in targets:
                target.stop()
    if given.record:
        write(given.record, run.alike)
    print()
    for kind, where in sorted(run.kinds.items(), key=lambda item: -len(item[1])):
        print(f"{len(where):4} × {kind}   seeds {' '.join(map(str, where[:6]))}")
    print(f"{held} conversations, {differ} differ")
    return 1 if differ else 0


if __name__ == "__main__":
    sys.exit(main())
