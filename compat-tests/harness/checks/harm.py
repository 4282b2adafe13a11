"""Counts the errors, stalls, duplicates and losses that applications see, and compares them with recorded runs on
Kafka.

The counts come from the applications' own reports and from reading the topic once at the end. No metric, log line or
admin request of the broker contributes to them.
"""

from collections import Counter, defaultdict
from typing import NamedTuple


class Report(NamedTuple):
    """An observation during a phase. The kind is `acked` or `read` with a value as its text, `error` or `stalled`."""

    phase: str
    kind: str
    application: str
    text: str


#: The counts of each phase, by names such as `java-producer lost`. A missing count is zero.
Counts = dict[str, dict[str, int]]


def count(reports: list[Report], partitions: list[list[str]]) -> Counts:
    """Returns the errors, stalls, duplicates and lost records of each application. `partitions` has the committed
    values of the topic, in their order. Each value begins with the name of its producer."""
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for phase, name in [*_failures(reports), *_of_producers(reports, partitions), *_of_consumers(reports, partitions)]:
        counts[phase][name] += 1
    return {phase: dict(sorted(counts[phase].items())) for phase in dict.fromkeys(one.phase for one in reports)}


def _failures(reports: list[Report]):
    names = {"error": "errors", "stalled": "stalled"}
    return [(one.phase, f"{one.application} {names[one.kind]}") for one in reports if one.kind in names]


def _first_phase(reports: list[Report]) -> dict[str, str]:
    """Returns the phase in which each value was first acknowledged or read. Other values get the last phase."""
    return defaultdict(lambda: reports[-1].phase, {one.text: one.phase for one in reversed(reports)})


def _of_producers(reports: list[Report], partitions: list[list[str]]):
    """Yields the acknowledged values that the topic lacks, and each further copy of a value."""
    stored = Counter(value for values in partitions for value in values)
    phases = _first_phase(reports)
    for one in reports:
        if one.kind == "acked" and one.text not in stored:
            yield one.phase, f"{one.application} lost"
    for value in (stored - Counter(set(stored))).elements():
        yield phases[value], f"{value.split()[0]} duplicates"


def _of_consumers(reports: list[Report], partitions: list[list[str]]):
    """Yields the values that a consumer has read more often than the topic has them, and those that it has skipped."""
    stored = Counter(value for values in partitions for value in values)
    phases = _first_phase(reports)
    read: dict[str, Counter[str]] = defaultdict(Counter)
    for one in reports:
        if one.kind == "read":
            read[one.application][one.text] += 1
            if read[one.application][one.text] > max(stored[one.text], 1):
                yield one.phase, f"{one.application} duplicates"
    for consumer, seen in read.items():
        for values in partitions:
            distinct = list(dict.fromkeys(values))
            last = max((index for index, value in enumerate(distinct) if value in seen), default=0)
            yield from ((phases[value], f"{consumer} lost") for value in distinct[:last] if value not in seen)


def worse_than(recorded: list[Counts], counts: Counts) -> list[str]:
    """Describes each count that exceeds the highest recorded one by more than the spread of the recorded ones.

    An application that has stalled in a recorded run keeps failing there. Its counts in that run would excuse any harm,
    so they are left out, and a stall is never accepted."""
    found = []
    for phase, named in counts.items():
        for name, number in named.items():
            stalled = f"{name.split()[0]} stalled"
            healthy = [run for run in recorded if not any(stalled in other for other in run.values())]
            kafka = [run[phase].get(name, 0) for run in healthy] or [0]
            if number > max(kafka) + (max(kafka) - min(kafka)):
                found.append(f"{phase}: {name}: {number}, but Kafka had {kafka}")
    return found
