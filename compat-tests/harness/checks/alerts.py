"""Evaluates the simple conditions of docs/monitoring/alerts.yml on a broker's samples, without Prometheus."""

import operator
import re

from harness import settings
from harness.checks.metrics import Sample, sample

_COMPARISONS = {"==": operator.eq, "<": operator.lt, ">": operator.gt}


def _expression(alert: str) -> str:
    rules = (settings.CHECKOUT / "docs/monitoring/alerts.yml").read_text()
    found = re.search(rf"alert: {alert}\n +expr: (.*)", rules)
    assert found, f"there is no alert {alert}"
    return found[1]


def operands(alert: str, samples: dict[Sample, float]) -> list[float]:
    """Returns the value of each metric in an alert's condition, in order. It may select only the whole broker."""
    selectors = re.findall(r"((?:ottla|kafka)_\w+)(\{.*?\})?", _expression(alert))
    assert selectors and all(labels in ("", '{topic=""}') for _, labels in selectors), selectors
    return [samples[sample(name)] for name, _ in selectors]


def log_dirs(alert: str, samples: dict[Sample, float]) -> set[str]:
    """Returns the log dirs for which an alert's condition holds. It compares a metric or a ratio with a number."""
    condition = re.fullmatch(r"(\w+)(?: / (\w+))? (\S+) ([\d.]+)", _expression(alert))
    assert condition, f"there is no alert {alert} with a simple condition"
    metric, divisor, comparison, limit = condition.groups()
    values = {labels: value for (name, labels), value in samples.items() if name == metric}
    assert values, f"the broker has no metric {metric}"
    return {
        dict(labels)["logDirectory"]
        for labels, value in values.items()
        if _COMPARISONS[comparison](value / samples[divisor, labels] if divisor else value, float(limit))
    }
