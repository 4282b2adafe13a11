"""Sends expensive, valid requests of at most 100 kB to a broker with much state, and prints the worst of each API.
Each page of the console gets a row, too. `--api registry` chooses the rows of the schema registry.

One user has all permissions, the other has none. Bold values are above a limit: 20 ms on a worker thread, 64 MB, or 16
kB of log output. The exit status is then 1. OTTLA_BIN names a binary to use instead of a new build.

The method is in compat-tests/harness/costs/README.md. Other work on the machine makes the times too long.
"""

import argparse
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench import publish

from harness import settings
from harness.costs import pages, registry, table
from harness.costs.measure import Cost
from harness.costs.run import run

_PAGE = settings.CHECKOUT / "compat-tests/harness/costs/README.md"


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/costs", None, __doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--api", metavar="NAME", help="only these APIs or pages, separated by commas")
    parser.add_argument("--all", action="store_true", help="prints every request, not only those above a limit")
    parser.add_argument("--memory", type=int, default=2000, metavar="MB", help="broker memory limit (default 2000)")
    parser.add_argument("--publish", action="store_true", help="writes the table into harness/costs/README.md")
    args = parser.parse_args()
    if args.publish and args.api:
        parser.error("--publish needs all APIs. Leave out --api")
    if args.publish and not publish.commit():
        parser.error("--publish needs a new build of a commit. Commit the code, and unset OTTLA_BIN")
    return args


def _measure(names: list[str], memory: int) -> Iterator[list[Cost]]:
    measure_of = lambda name: pages.run if name.startswith("/") else registry.run if name == registry.NAME else run
    for measure in (run, pages.run, registry.run):
        chosen = [name for name in names if measure_of(name) is measure]
        if chosen or not names:
            with tempfile.TemporaryDirectory(prefix="ottla-costs-") as directory:
                yield from measure(Path(directory), chosen, memory)


def main() -> int:
    args, origin, costs = _parse(), publish.origin(), []
    for of_api in _measure(args.api.split(",") if args.api else [], args.memory * 1_000_000):
        costs += of_api
        for cost in of_api:
            if args.all or cost.badness > 1:
                print(table.row([cost]), file=sys.stderr)
    above = sum(cost.badness > 1 for cost in costs)
    text = f"{origin} {above} of {len(costs)} requests are above a limit.\n\n{table.by_api(costs)}"
    print(text)
    if args.publish:
        publish.replace(_PAGE, "scripts/costs", text)
    return int(above > 0)


if __name__ == "__main__":
    sys.exit(main())
