"""The results of a campaign, and the formatting of its report."""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from harness.campaign.plan import Plan
from harness.checks.history import Anomaly, quantile

#: The measurements of a round, in the order of the table's columns. The help of `scripts/chaos` explains them.
MEASURES = ("no leader", "librdkafka", "writable", "metadata", "recovery")


@dataclass
class Round:
    """One round. `began` and `ended` come from `time.monotonic`, and `times` has seconds for some of the MEASURES."""

    #: The failure, and then those that overlapped it.
    failures: list[str]
    began: float
    ended: float = 0
    description: str = ""
    times: dict[str, float] = field(default_factory=dict)
    #: The growth of the quorum's epoch.
    elections: int = 0
    #: The problem for which the recovery has waited longest.
    slowest: str = ""

    def __str__(self) -> str:
        times = "".join(f", {name} {self.times[name]:.2f} s" for name in MEASURES if name in self.times)
        slowest = f" (waited for: {self.slowest})" if self.slowest else ""
        return f"{self.description}: {self.elections} elections{times}{slowest}"


@dataclass
class Outcome:
    """The rounds of a campaign, its counts, and the anomalies that it has found."""

    plan: Plan
    directory: Path
    rounds: list[Round] = field(default_factory=list)
    figures: Counter = field(default_factory=Counter)
    found: list[Anomaly] = field(default_factory=list)
    #: The lines that the extensions of the failures add.
    details: list[str] = field(default_factory=list)

    @property
    def kinds(self) -> set[str]:
        return {anomaly.kind for anomaly in self.found}

    @property
    def passed(self) -> bool:
        """True without anomalies. The control passes only if it has lost records."""
        return "lost" in self.kinds if self.plan.is_control else not self.found

    def report(self) -> str:
        figures = ", ".join(f"{name} {count}" for name, count in sorted(self.figures.items()))
        lines = [*self._table(), *self.details, f"{len(self.rounds)} rounds: {figures}", f"{len(self.found)} anomalies"]
        lines += [f"  {anomaly}" for anomaly in self.found[:20]]
        if self.plan.is_control:
            lines.append(
                "The control has lost records, as it must." if self.passed else "The control has lost nothing."
            )
        if not self.passed:
            lines += [f"The evidence is in {self.directory}", f"Replay: {self.plan.command()}"]
        return "\n".join(lines)

    def _table(self) -> list[str]:
        """Returns the median and the maximum of each measurement. Overlapping failures share one row."""
        by_failure = defaultdict(list)
        for one in self.rounds:
            by_failure[one.failures[0] if len(one.failures) == 1 else "(overlapping)"].append(one)
        measures = [name for name in MEASURES if any(name in one.times for one in self.rounds)]
        row = lambda name, count, elections, cells: f"{name:24}{count:>7}{elections:>11}" + "".join(cells)
        lines = [row("seconds, p50 / max", "rounds", "elections", (f"{name:>16}" for name in measures))]
        for name, rounds in sorted(by_failure.items()):
            cells = (_spread([one.times[measure] for one in rounds if measure in one.times]) for measure in measures)
            lines.append(row(name, len(rounds), max(one.elections for one in rounds), cells))
        return lines


def _spread(seconds: list[float]) -> str:
    return (f"{quantile(seconds, 0.5):.2f} / {max(seconds):.2f}" if seconds else "-").rjust(16)
