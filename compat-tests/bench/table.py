"""Turns measured values into a table."""

import statistics

#: The values by row, by target, and by (round, repetition in that round).
Values = dict[str, dict[str, dict[tuple[int, int], float]]]


def figure(value: float) -> str:
    """Returns three significant digits, or all digits before the point."""
    return f"{value:.3g}" if abs(value) < 100 else f"{value:.0f}"


def summary(values: list[float]) -> str:
    """Returns the median, and the spread of several values."""
    if not values:
        return "-"
    spread = f" ({figure(min(values))} to {figure(max(values))})" if len(values) > 1 else ""
    return figure(statistics.median(values)) + spread


def markdown(targets: list[str], seen: Values) -> str:
    """Returns a table with a column per target, and the ratios to the last target. Each ratio is from one round."""
    *others, last = targets
    lines = [["measure", *targets, *(f"{other} / {last}" for other in others)]]
    for row, by in seen.items():
        base = by.get(last, {})
        values = [list(by.get(target, {}).values()) for target in targets]
        ratios = [[value / base[at] for at, value in by.get(other, {}).items() if base.get(at)] for other in others]
        lines.append([row, *map(summary, values + ratios)])
    head, *rows = (f"| {' | '.join(cells)} |" for cells in lines)
    return "\n".join([head, "|---|" + "--:|" * (len(lines[0]) - 1), *rows])
