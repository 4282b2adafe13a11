"""The history of a share group as its clients saw it, and the rules that it must satisfy.

Each value is produced only once. Times are those of `time.monotonic`, which all processes of a machine share. This
module uses no files, sockets or clock.
"""

from dataclasses import dataclass, field

from harness.checks.history import Anomaly

ACCEPT, RELEASE, REJECT = "accept", "release", "reject"


@dataclass
class Delivery:
    """One delivery of a record to a consumer."""

    value: str
    #: The broker's delivery count.
    count: int
    #: The acknowledgement that the consumer has sent, or was about to send. None if it sent none.
    answer: str | None
    #: The fetch began at this time or later.
    began: float
    arrived: float
    #: The time at which the broker had confirmed the acknowledgement. An unconfirmed one may still have taken effect.
    confirmed: float | None = None


@dataclass
class History:
    """The values whose producer got an acknowledgement, all deliveries, and the values of the dead letters."""

    produced: set[str] = field(default_factory=set)
    deliveries: list[Delivery] = field(default_factory=list)
    dead_letters: set[str] = field(default_factory=set)

    def unfinished(self) -> set[str]:
        """Returns the produced values that no consumer has accepted, and that have no dead letter."""
        return self.produced - {one.value for one in self.deliveries if one.answer == ACCEPT} - self.dead_letters

    def anomalies(self) -> list[Anomaly]:
        """Checks the history after the consumers have had time for all records."""
        finished: dict[str, float] = {}
        for one in self.deliveries:
            if one.answer in (ACCEPT, REJECT) and one.confirmed is not None:
                finished[one.value] = min(one.confirmed, finished.get(one.value, one.confirmed))
        returned = [
            Anomaly("returned", None, f"{one} began after the confirmation at {finished[one.value]}")
            for one in self.deliveries
            if one.began > finished.get(one.value, one.began)
        ]
        text = "was not accepted, and has no dead letter"
        return returned + [Anomaly("skipped", None, f"{value!r} {text}") for value in sorted(self.unfinished())]
