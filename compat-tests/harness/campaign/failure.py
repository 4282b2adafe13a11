"""The interface between the runner and the failures. Each file in `failures/` defines one family of failures with
it."""

import enum
import random
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from harness.nodes.cluster import Cluster, Node
from harness.nodes.network import Network

if TYPE_CHECKING:
    from harness.campaign.plan import Plan
    from harness.campaign.site import Site

#: The ways to choose the node that a failure hits. `any` prefers the active controller and brokers, and `next` takes
#: the brokers in turn.
ROLES = ("any", "leader", "coordinator", "controller", "voter", "first-broker", "next")


class Form(enum.Enum):
    """The work that is left for the runner when `Failure.inject` returns."""

    #: All nodes still run, and the failure lasts until the runner ends it. Another failure can happen meanwhile.
    CONDITION = enum.auto()
    #: Nodes are stopped, paused or starting. The runner ends the failure, and starts the stopped nodes.
    OUTAGE = enum.auto()
    #: The failure has run its own steps, and is over.
    SEQUENCE = enum.auto()


class Loss(enum.Enum):
    """The acknowledged data that a failure may lose without breaking a guarantee of docs/durability.md."""

    NONE = enum.auto()
    #: Records that are on no disk, and committed offsets. This applies only to clusters of several nodes that do not
    #: sync every write.
    UNSYNCED = enum.auto()
    #: Everything that has not been uploaded to object storage.
    UNCOPIED = enum.auto()


class Extension:
    """The state that a family keeps across rounds. The runner creates it when the nodes run, and calls its hooks."""

    def __init__(self, site: Site):
        self.site = site

    def before_round(self) -> None:
        """Prepares the cluster for the next failure."""

    def after_round(self) -> None:
        """Runs when the nodes are back, before the observations of a round."""

    def last_round(self) -> Failure | None:
        """Returns a failure that must end the campaign."""
        return None

    def report(self) -> list[str]:
        """Returns more lines for the campaign's report."""
        return []

    def close(self) -> None:
        """Ends the extension's threads."""


@dataclass(frozen=True)
class Needs:
    """What a failure requires of the test environment. A site provides only what one of its failures needs."""

    #: Each node has its own host. This needs root.
    hosts: bool = False
    #: Each node has its own file system. This needs root.
    disks: bool = False
    #: The topics are tiered to an S3 server behind a proxy.
    bucket: bool = False
    #: A second cluster mirrors the first.
    standby: bool = False
    #: The nodes keep their default timeouts, librdkafka's clients join the workload, and outages are measured.
    timed: bool = False
    #: Clients close an unresponsive connection after a few seconds, and the balancer moves replicas during the
    #: failures.
    unreliable_network: bool = False
    #: One node does not compact, so the replicas of a compacted log have different bytes.
    uneven_compaction: bool = False
    properties: dict[str, str | None] = field(default_factory=dict)
    extensions: tuple[type[Extension], ...] = ()

    def __or__(self, other: Needs) -> Needs:
        """Returns the needs of both. If they set the same property, `other` wins."""
        flags = {name: mine or getattr(other, name) for name, mine in vars(self).items() if isinstance(mine, bool)}
        extensions = tuple(dict.fromkeys(self.extensions + other.extensions))
        return Needs(**flags, properties=self.properties | other.properties, extensions=extensions)


@dataclass
class Scene:
    """The context of one injected failure. `other` is a second node, for failures that need one."""

    cluster: Cluster
    dice: random.Random
    victim: Node
    other: Node
    #: None in the benchmarks, which inject network failures into a plain cluster.
    site: Site | None = None
    #: The id of the active controller when the victim was chosen.
    active: int | None = None
    #: True if failures of other families are in effect.
    overlapped: bool = False
    #: Closing this stack ends the failure.
    undo: ExitStack = field(default_factory=ExitStack)
    #: The failure's own measurements in seconds.
    times: dict[str, float] = field(default_factory=dict)

    @property
    def net(self) -> Network:
        return self.cluster.network

    @property
    def host(self) -> int:
        return self.victim.machine

    @property
    def hits_controller(self) -> bool:
        return self.victim.number == self.active


@dataclass(frozen=True)
class Failure:
    """A kind of failure. `inject` may return details for the report."""

    name: str
    inject: Callable[[Scene], str | None]
    family: str
    form: Form
    needs: Needs
    loss: Loss = Loss.NONE
    #: The victim, as one of ROLES. None if the failure hits no single node.
    role: str | None = "any"
    #: The shortest and the longest usual duration in seconds, unless the failure is a sequence.
    seconds: tuple[float, float] = (0, 0)
    #: True if the failure leaves a connected majority, so that each partition must get a leader while it lasts.
    single: bool = False
    #: False if the failure must not even cause an election of the controllers.
    may_elect: bool = True
    #: False if the failure would cause anomalies when it hits a Kafka node.
    hits_kafka: bool = True
    #: False if the failure's steps need a cluster without other failures, as the commands of an operator do.
    overlaps: bool = True
    #: Functions that each return a reason if the failure is impossible in a plan.
    obstacles: tuple[Callable[[Plan], str | None], ...] = ()


def unless_several_nodes(plan: Plan) -> str | None:
    return "needs at least three nodes" if plan.nodes in ("1", "2") else None


def unless_combined(plan: Plan) -> str | None:
    return "needs nodes with both roles, such as --nodes 3" if "+" in plan.nodes else None


def unless_static(plan: Plan) -> str | None:
    return "needs a static quorum, which a bucket with several nodes rules out" if plan.is_dynamic else None


def unless_ottla(plan: Plan) -> str | None:
    return None if plan.target == "ottla" else "needs --target ottla"
