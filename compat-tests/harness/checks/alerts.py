"""Evaluates the simple conditions of docs/monitoring/alerts.yml on a broker's samples, without Prometheus."""

import operator
import re

from harness import settings
from harness.checks.metrics import Sample

_COMPARISONS = {"==": operator.eq, "<": operator.lt, ">": operator.gt}


def log_dirs(alert: str, samples: dict[Sample, float]) -> set[str]:
    """Returns the log dirs for which an alert's condition holds. It compares a metric or a ratio with a number."""
    rules = (settings.CHECKOUT / "docs/monitoring/alerts.yml").read_text()
    condition = re.search(rf"alert: {alert}\n +expr: (\w+)(?: / (\w+))? (\S+) ([\d.]+)\n", rules)
    assert condition, f"there is no alert {alert} with a simple condition"
    metric, divisor, comparison, limit = condition.groups()
    values = {labels: value for (name, labels), value in samples.items() if name == metric}
    assert values, f"the broker has no metric {metric}"
    return {
        dict(labels)["logDirectory"]
        for labels, value in values.items()
        if _COMPARISONS[comparison](value / samples[divisor, labels] if divisor else value, float(limit))
    }
