"""Sends every request shape (see `shapes.py`) of every API to the broker's listener and the controller's."""

from collections.abc import Iterator
from functools import cache
from operator import attrgetter
from pathlib import Path

from harness.costs import checked, state
from harness.costs.measure import ENVIRONMENT, WORKER_MS, Cost, Meter
from harness.costs.shapes import SIZE, Shape, served, shapes
from harness.costs.special import envelope
from harness.costs.state import ALLOWED, BROKER, CONTROLLER, DENIED, Client
from harness.wire.connection import Connection
from harness.wire.schema import messages

#: APIs that destroy state, or add much of it. They run last, and none needs what an earlier one destroys.
LAST = [
    "EndTxn",
    "WriteTxnMarkers",
    "InitProducerId",
    "ConsumerGroupHeartbeat",
    "StreamsGroupHeartbeat",
    "ShareGroupHeartbeat",
    "DeleteShareGroupOffsets",
    "DeleteShareGroupState",
    "JoinGroup",
    "LeaveGroup",
    "OffsetDelete",
    "DeleteGroups",
    "DeleteRecords",
    "AlterUserScramCredentials",
    "CreateDelegationToken",
    "DeleteAcls",
    "CreateAcls",
    "CreateTopics",
    "Metadata",
    "AssignReplicasToDirs",
    "DeleteTopics",
]
#: A broker may treat a request differently depending on its size, so a long request is also sent in these sizes. Each
#: is just below a power of two.
_SMALLER = (16_000, 8_000, 4_000, 2_000, 1_000)


def run(directory: Path, chosen: list[str] | None = None, memory: int = 2_000_000_000) -> Iterator[list[Cost]]:
    """Yields the costs of each API. The broker ends if it needs more than `memory` bytes."""
    broker = state.StatefulBroker(directory)
    broker.prefix = ("prlimit", f"--data={memory}", "--core=0", "env", *ENVIRONMENT)
    with broker:
        apis = served_by(broker)
        if unknown := set(chosen or []) - set(apis):
            raise SystemExit(f"The broker does not serve {', '.join(sorted(unknown))}")
        known = state.fill(broker)
        with Connection(broker) as connection:
            checked.create(connection)
        known.has_schemas = True
        meter = Meter(broker, known)
        for api in sorted(chosen or apis, key=_order):
            yield _of_api(meter, api, apis[api])
        meter.close()


def served_by(broker: state.StatefulBroker) -> dict[str, dict[str, range]]:
    """Returns the versions of each API, by listener. The broker's listener comes first."""
    apis = {}
    for listener in (BROKER, CONTROLLER):
        with broker.authenticate(Client(ALLOWED, listener)) as connection:
            for api, versions in served(connection).items():
                apis.setdefault(api, {})[listener] = versions
    return apis


def _order(api: str) -> tuple:
    """Sorts APIs that only read before the others."""
    reads = api.startswith(("Describe", "List", "OffsetFetch"))
    return LAST.index(api) if api in LAST else -1, not reads, api


def _of_api(meter: Meter, api: str, listeners: dict[str, range]) -> list[Cost]:
    listener, versions = next(iter(listeners.items()))
    build = cache(lambda size, _: shapes(api, versions, meter.known, size))
    # Each start of the broker changes its epoch.
    has_epoch = any(each.name == "BrokerEpoch" for each in messages(api)[0].fields)
    built = lambda size: build(size, has_epoch and meter.broker.starts)
    costs = []
    for user in (DENIED, ALLOWED):
        own = []
        for index in range(len(built(SIZE))):
            own += _of_shape(meter, Client(user, listener), (built(size)[index] for size in (SIZE, *_SMALLER)))
        costs += own + (_again_on_controller(meter, user, own) if len(listeners) > 1 else [])
    return costs


def _of_shape(meter: Meter, client: Client, sizes: Iterator[Shape]) -> list[Cost]:
    """Measures ever smaller sizes of a shape, until one either blocks the worker thread or is too cheap to do so."""
    costs = []
    for shape in sizes:
        if not costs or len(shape.request.body) < len(costs[-1].shape.request.body):
            costs.append(cost := meter.measure(client, shape))
            if not cost.worker_ms <= WORKER_MS < cost.cpu_ms:
                break
    return costs


def _again_on_controller(meter: Meter, user: str, costs: list[Cost]) -> list[Cost]:
    """Sends the usual and the worst requests to the controller. The worst ones also come in an Envelope."""
    usual = [cost.shape for cost in costs if cost.shape.text.endswith("usual")]
    worst = dict.fromkeys(max(costs, key=attrgetter(key)).shape for key in ("cpu_ms", "worker_ms", "log"))
    again = [meter.measure(Client(user, CONTROLLER), shape) for shape in (*usual, *worst)]
    wrapped = [Shape(f"{one.request.api} of `{user}`, {one.text}", envelope(one.request, user)) for one in worst]
    # The sender of an Envelope has all permissions, like a broker.
    return again + [meter.measure(Client(ALLOWED, CONTROLLER), shape) for shape in wrapped]
