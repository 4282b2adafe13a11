"""Sends expensive, valid requests of at most 100 kB to a broker with much state, and prints the worst of each API.

One user has all permissions, the other has none. Bold values are above a limit: 20 ms of one thread, 64 MB besides
the response, or 16 kB of log. The exit status is then 1. OTTLA_BIN names a binary to use instead of a new build.

The thread's time is an upper bound for a stall: the thread may have served others in between, or may be no worker.
Memory is the growth of the resident peak. It misses memory that the allocator has kept from earlier requests.
"""

import argparse
import sys
import tempfile
from pathlib import Path

from harness.costs import state
from harness.costs.measure import Cost, Meter
from harness.costs.shapes import served, shapes
from harness.wire.connection import Connection

#: APIs that destroy state, or add much of it. They run last, and none needs what an earlier one destroys.
_LAST = [
    "EndTxn",
    "WriteTxnMarkers",
    "InitProducerId",
    "JoinGroup",
    "LeaveGroup",
    "OffsetDelete",
    "DeleteGroups",
    "DeleteRecords",
    "AlterUserScramCredentials",
    "CreateDelegationToken",
    "DeleteAcls",
    "CreateAcls",
    "DeleteTopics",
]
_HEAD = "| API | User | Request | CPU ms | Thread ms | Memory MB | Response kB | Log kB |\n|---|---|---|" + "--:|" * 5


def _order(api: str) -> tuple:
    """Sorts APIs that only read before the others."""
    return _LAST.index(api) if api in _LAST else -1, not api.startswith(("Describe", "List", "OffsetFetch")), api


def _row(api: str, user: str, cost: Cost) -> str:
    limited = f"{cost.thread_ms:.0f}", f"{cost.memory / 1e6:.0f}", f"{cost.log / 1e3:.1f}"
    thread, memory, log = (f"**{text}**" if share > 1 else text for text, share in zip(limited, cost.shares))
    shape = cost.shape + (f": **{cost.failure}**" if cost.failure else "")
    cells = api, user, shape, f"{cost.cpu_ms:.0f}", thread, memory, f"{cost.response / 1e3:.0f}", log
    return f"| {' | '.join(cells)} |"


def _worst(costs: list[Cost]) -> list[Cost]:
    """Returns the worst request, and the worst one for each other limit that is exceeded."""
    found = [max(costs, key=lambda cost: cost.badness)]
    for limit in range(3):
        worst = max(costs, key=lambda cost: cost.shares[limit])
        if worst.shares[limit] > 1 and worst not in found:
            found.append(worst)
    return found


def main() -> int:
    parser = argparse.ArgumentParser("scripts/costs", None, __doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--api", metavar="NAME", help="only these APIs, with commas between them")
    parser.add_argument("--all", action="store_true", help="prints every request, not only the worst")
    parser.add_argument("--memory", type=int, default=2000, metavar="MB", help="the broker's limit (default 2000)")
    args = parser.parse_args()
    count = above = 0
    with tempfile.TemporaryDirectory(prefix="ottla-costs-") as directory:
        broker = state.new_broker(Path(directory), args.memory * 1_000_000)
        try:
            with Connection(broker.start()) as connection:
                apis = served(connection)
            chosen = set(args.api.split(",") if args.api else apis)
            if unknown := chosen - set(apis):
                parser.error(f"--api: the broker does not serve {', '.join(sorted(unknown))}")
            meter = Meter(broker, state.fill(broker))
            print(_HEAD)
            for api in sorted(chosen, key=_order):
                # Requests that name everything come last, because they may delete it.
                built = sorted(shapes(api, apis[api], meter.known), key=lambda shape: shape.text.endswith("existing"))
                for user in (state.DENIED, state.ALLOWED):
                    costs = [meter.measure(user, shape) for shape in built]
                    count += len(costs)
                    above += sum(cost.badness > 1 for cost in costs)
                    for cost in costs if args.all else _worst(costs):
                        print(_row(api, user, cost), flush=True)
        finally:
            if broker.alive():
                broker.kill()
    print(f"\n{above} of {count} requests are above a limit.")
    return int(above > 0)


if __name__ == "__main__":
    sys.exit(main())
