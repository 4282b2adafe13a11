"""Shows costs as a Markdown table. Values above a limit are bold."""

from harness.costs.measure import LOG, MEMORY, WORKER_MS, Cost
from harness.costs.state import CONTROLLER

HEAD = "| API | Worker ms | CPU ms | Memory MB | Log kB | Worst request |\n|---|--:|--:|--:|--:|---|"


def row(costs: list[Cost]) -> str:
    """Returns the highest values of some requests. Names the one furthest above a limit, or else the slowest."""
    worst = max(costs, key=lambda cost: (max(cost.badness, 1), cost.cpu_ms))
    highest = lambda name: max(getattr(cost, name) for cost in costs)
    marked = lambda text, value, limit: f"**{text}**" if value > limit else text
    worker, memory, log = highest("worker_ms"), highest("memory"), highest("log")
    cells = (
        _name(worst),
        marked(f"{worker:.0f}", worker, WORKER_MS),
        f"{highest('cpu_ms'):.0f}",
        marked(f"{memory / 1e6:.0f}", memory, MEMORY),
        marked(f"{log / 1e3:.1f}", log, LOG),
        describe(worst),
    )
    return f"| {' | '.join(cells)} |"


def _name(cost: Cost) -> str:
    return cost.shape.row or cost.shape.request.api


def describe(cost: Cost) -> str:
    """Returns the user, the listener and the request."""
    listener = " on the controller" if cost.client.listener == CONTROLLER else ""
    return f"`{cost.client.user}`{listener}, {cost.shape.text}" + (f": **{cost.failure}**" if cost.failure else "")


def by_api(costs: list[Cost]) -> str:
    """Returns a table with one row for each API."""
    apis = sorted({_name(cost) for cost in costs})
    return "\n".join([HEAD, *(row([cost for cost in costs if _name(cost) == api]) for api in apis)])
