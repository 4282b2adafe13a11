"""Runs conversations with two brokers, finds differences, and finds the shortest conversation that shows them."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from harness.converse.steps import Step
from harness.converse.talk import CHANGES
from harness.converse.target import Target

#: Kinds of differences that docs/differences.md explains.
KNOWN = re.compile(
    r"^Fetch ErrorCode: -1 / 0$|^Produce .*\.ErrorCode: -1 / |^Metadata Brokers: 0 elements / |"
    r"^IncrementalAlterConfigs .*\.ErrorMessage: Can't "
)
#: Maximum time to look for a shorter conversation, in seconds.
SHRINKING = 15
#: Maximum number of times that Kafka gets a conversation again.
REPEATS = 5


@dataclass
class Difference:
    """A step with different responses from the two brokers."""

    step: Step
    answers: tuple
    #: The path of each difference and both values.
    places: list[tuple[str, object, object]]

    def kind(self) -> str:
        """Returns the first place without indexes. Differences with the same cause usually have the same kind."""
        where, *values = self.places[0]
        return f"{self.step.api} {re.sub('[0-9]+]', ']', where)}: {' / '.join(map(_short, values))}"


def _short(value) -> str:
    text = f"{len(value)} elements" if isinstance(value, list) else str(value)
    return text if len(text) < 70 else text[:70] + "…"


class Pair:
    """Two brokers that get the same requests."""

    def __init__(self, targets: list[Target]):
        self.targets = targets
        self.threads = ThreadPoolExecutor(2)

    def hear(self, steps: list[Step]) -> list[list]:
        """Runs a conversation with both brokers and returns their responses."""
        return list(self.threads.map(lambda target: target.hold(steps), self.targets))

    def differ(self, steps: list[Step]) -> tuple[list[list], list[Difference]]:
        """Runs a conversation with both brokers. Returns their responses and the differences.

        A few of Kafka's responses do not yet reflect a change that is still in flight.
        Kafka therefore gets such a conversation several times, until it responds like the other broker.
        """
        left, right = self.hear(steps)
        repeats = REPEATS if changes_in_flight(steps) else 0
        while (found := compare(steps, left, right)) and repeats:
            left, repeats = self.targets[0].hold(steps), repeats - 1
        return [left, right], found

    def shrink(self, steps: list[Step], found: Difference) -> tuple[list[Step], Difference]:
        """Leaves out steps as long as the conversation still shows a difference of this kind."""
        size, deadline = len(steps), time.monotonic() + SHRINKING
        while size := size // 2:
            start = 0
            while start < len(steps) and time.monotonic() < deadline:
                fewer = [s for i, s in enumerate(steps) if not start <= i < start + size or s is found.step]
                same = [d for d in self.differ(fewer)[1] if d.step is found.step and d.kind() == found.kind()]
                if len(fewer) < len(steps) and same:
                    steps, found = fewer, same[0]
                else:
                    start += size
        return steps, found


def changes_in_flight(steps: list[Step]) -> bool:
    """True if a request follows a change of the metadata without waiting for its response, or a Fetch waits for a
    change."""
    return any(step.pipelined and step.api in CHANGES | {"Fetch"} for step in steps)


def compare(steps: list[Step], left: list, right: list) -> list[Difference]:
    """Returns the steps with different responses. Stops at the first step without a response from Kafka (`left`),
    because that is a bug in Kafka, and at a known difference, because later responses may depend on it."""
    found = []
    for step, *answers in zip(steps, left, right):
        if answers[0] == "no answer":
            break
        one = Difference(step, tuple(answers), differences(*answers))
        if one.places and KNOWN.search(one.kind()):
            break
        if one.places:
            found.append(one)
    return found


def differences(left, right, path: str = "") -> list[tuple[str, object, object]]:
    """Returns the path and both values of each difference between two responses."""
    if type(left) is type(right) is dict:
        names = [*left, *(name for name in right if name not in left)]
        pairs = [(left.get(name, "absent"), right.get(name, "absent"), f"{path}.{name}".lstrip(".")) for name in names]
    elif type(left) is type(right) is list and len(left) == len(right):
        pairs = [(one, other, f"{path}[{i}]") for i, (one, other) in enumerate(zip(left, right))]
    else:
        return [] if left == right and type(left) is type(right) else [(path, left, right)]
    return [place for pair in pairs for place in differences(*pair)]
