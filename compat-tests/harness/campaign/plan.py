"""The options of a campaign, and the rounds that follow from them. This module uses no files, sockets or clock."""

import itertools
import operator
import random
from collections.abc import Iterator
from dataclasses import dataclass, fields
from functools import cached_property, reduce

from harness import settings
from harness.campaign.failure import Failure, Form, Loss, Needs
from harness.campaign.failures import BY_NAME, FAMILIES
from harness.nodes.cluster import parse_layout

_POWER_CUTS = {failure.name for failure in FAMILIES["disk"]}


class Impossible(ValueError):
    """The options of a plan are incompatible. The message gives the reason."""


@dataclass(frozen=True)
class Plan:
    """A campaign. `command.py` explains each field as an option. The seed decides the failures, their severity and the
    workload, but not the timing."""

    #: Names of families and of single failures, separated by commas.
    failures: str
    seed: int = 1
    rounds: int | None = None
    cuts: int | None = None
    in_order: bool = False
    overlap: float = 0.5
    seconds: float | None = None
    victim: str | None = None
    rest: float = 0
    budget: float | None = None
    target: str = settings.TARGET
    nodes: str = "3"
    quorum: str = "static"
    hosts: str = "ipv4"
    tls: bool = False
    default_clients: bool = False
    fs: str = "ext4"
    fsync: str = "alone"
    tiered: bool = False
    width: int = 54
    aim: str = "mixed"

    def command(self) -> str:
        """Returns the command line that repeats the campaign."""
        words = ["scripts/chaos"]
        for one in fields(self):
            value = getattr(self, one.name)
            default = {"seed": None, "target": "ottla"}.get(one.name, one.default)
            if value != default:
                words += [f"--{one.name.replace('_', '-')}", *([] if value is True else [str(value)])]
        return " ".join(words)

    @cached_property
    def requested(self) -> list[Failure]:
        """Returns the failures that the names stand for, including those that this plan makes impossible."""
        known = FAMILIES | {name: [failure] for name, failure in BY_NAME.items()}
        names = self.failures.split(",")
        if unknown := [name for name in names if name not in known]:
            raise Impossible(f"{unknown[0]!r} is neither a family ({', '.join(FAMILIES)}) nor a failure: see --list")
        return [failure for name in names for failure in known[name]]

    @cached_property
    def deck(self) -> list[Failure]:
        """Returns the failures of the campaign. A family leaves out those that this plan makes impossible."""
        return [failure for failure in self.requested if not self._obstacle(failure)]

    def validate(self) -> None:
        """Raises Impossible unless the options are compatible."""
        try:
            parse_layout(self.nodes)
        except ValueError as error:
            raise Impossible(str(error)) from None
        deck = self.deck
        for name in self.failures.split(","):
            members = FAMILIES.get(name) or [BY_NAME[name]]
            # Borrowed failures alone do not make a family.
            if all(self._obstacle(one) for one in members if BY_NAME[one.name].family == members[0].family):
                raise Impossible(f"{name} {self._obstacle(members[0])}")
        if self.cuts and not any(failure.name in _POWER_CUTS for failure in deck):
            raise Impossible("--cuts counts power cuts, so it needs failures of the family disk")
        if self.tiered and not all(failure.family == "disk" for failure in deck):
            raise Impossible("--tiered needs only failures of the family disk, and the family bucket has its own store")
        if self.target == "mixed" and "+" not in self.nodes:
            raise Impossible("--target mixed needs separate controllers, as with --nodes 3+3")
        if self.width < 6:
            raise Impossible("--width needs at least 6 partitions")

    def _obstacle(self, failure: Failure) -> str | None:
        if self.has_standby and failure.form is Form.SEQUENCE and not failure.needs.standby:
            return "has steps of its own, so it cannot interrupt the steps of a mirror's switch"
        if self.target.startswith("kafka") and not failure.hits_kafka:
            return "cannot hit a node of Kafka"
        return next(filter(None, (obstacle(self) for obstacle in failure.obstacles)), None)

    @property
    def has_standby(self) -> bool:
        return any(failure.needs.standby for failure in self.requested)

    @property
    def is_dynamic(self) -> bool:
        """True if the quorum is dynamic. A restore of several nodes from the bucket always creates such a quorum."""
        restores = self.nodes != "1" and any(failure.needs.bucket for failure in self.requested)
        return self.quorum == "dynamic" or restores

    @property
    def is_control(self) -> bool:
        """True if the campaign must lose records, because a single node that never syncs loses power."""
        return self.nodes == "1" and self.fsync == "never" and self.needs.disks

    @cached_property
    def needs(self) -> Needs:
        """Returns the needs of all failures. Of two families that set the same property, the later in FAMILIES wins."""
        ordered = sorted(self.deck, key=lambda failure: list(FAMILIES).index(failure.family))
        return reduce(operator.or_, (failure.needs for failure in ordered))

    def permitted_loss(self, failure: Failure) -> Loss:
        """Returns the loss that a failure may cause on this plan's cluster."""
        is_synced = self.nodes == "1" or self.fsync == "always"
        return Loss.NONE if failure.loss is Loss.UNSYNCED and is_synced else failure.loss

    def schedule(self) -> Iterator[list[Failure]]:
        """Yields the rounds: a failure, followed by the conditions of other families that last while it happens.

        The failures come from a deck that is shuffled whenever it is empty, so each one has its turn. With a mirror,
        the rounds are its cutovers, and the other failures interrupt their steps."""
        dice = random.Random(self.seed)
        deck = [failure for failure in self.deck if failure.needs.standby == self.has_standby]
        decks = (deck if self.in_order else dice.sample(deck, len(deck)) for _ in itertools.count())
        rounds = self.rounds or (None if self.cuts else len(deck))
        for failure in itertools.islice(itertools.chain.from_iterable(decks), rounds):
            overlaps = failure.overlaps and dice.random() < self.overlap
            yield [failure, *(self._conditions(failure.family, dice) if overlaps else [])]

    def _conditions(self, but: str, dice: random.Random) -> Iterator[Failure]:
        """Yields a condition of each other family. The network comes last, because it may stall the others' writes."""
        for family in reversed(FAMILIES):
            lasting = [failure for failure in self.deck if failure.family == family and failure.form is Form.CONDITION]
            if lasting and family != but:
                yield dice.choice(lasting)
