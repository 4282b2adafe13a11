"""The expensive requests of `scripts/costs` stay within their limits, and clients that repeat them block no other
client."""

import itertools
import select
from contextlib import ExitStack

import pytest

from harness import settings
from harness.checks.metrics import get, parse, sample
from harness.costs import checked, state, table
from harness.costs.attack import Attack, Attacker
from harness.costs.measure import LOG, MEMORY, Cost, memory
from harness.costs.run import LAST, run, served_by
from harness.costs.shapes import SIZE, shapes
from harness.costs.state import ALLOWED, BROKER, DENIED, Client, StatefulBroker
from harness.ports import free_port
from harness.waiting import until
from harness.wire import raw, requests, slow_readers
from harness.wire.connection import Connection, Request

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka has none of these limits"),
    pytest.mark.heavy,
    pytest.mark.timeout(900),
]

MIB = 1 << 20
READERS, NON_READERS = 16, 4
#: Some expensive requests: the user, the API and the end of the shape's text.
EXPENSIVE = [
    (DENIED, "DescribeGroups", "empty"),
    (DENIED, "ListTransactions", r"2 × `\p{Any}`"),
    (ALLOWED, "Metadata", "usual"),
    (ALLOWED, "ListOffsets", "existing"),
    (ALLOWED, "Produce", "records with one id"),
    (ALLOWED, "DescribeConfigs", "existing"),
]


@pytest.fixture(scope="module")
def costs(tmp_path_factory) -> list[Cost]:
    """The results of a whole run of the tool."""
    return [cost for of_api in run(tmp_path_factory.mktemp("costs")) for cost in of_api]


@pytest.mark.explore
def test_stays_within_memory_and_log_for_each_request(costs):
    above = [cost for cost in costs if cost.failure or cost.memory > MEMORY or cost.log > LOG]
    assert not above, table.by_api(above)
    assert max(len(cost.shape.request.frame()) for cost in costs) <= 100_000


class Producer:
    """Writes numbered records on one connection, and never retries."""

    def __init__(self, connection: Connection):
        self.connection, self.values = connection, []
        assert connection.ask(*requests.create_topic(4, "victim", [[1]]))["Topics"][0]["ErrorCode"] == 0

    def write(self) -> None:
        value = b"record %d." % len(self.values)
        assert raw.produce_v8(self.connection, "victim", raw.build_batch([value])) == (0, len(self.values))
        self.values.append(value)

    def check(self, broker) -> None:
        """Reads all records back."""
        stored = raw.stored_batches(broker, "victim")
        assert len(stored) == len(self.values)
        assert all(value in batch.data for value, batch in zip(self.values, stored))


def attack(directory, readers: list[tuple], non_readers: list[tuple], divisor: int, rounds: int) -> None:
    """Produces until each reader has received `rounds` responses.
    Attackers have the form of EXPENSIVE, with an optional size."""
    with StatefulBroker(directory) as broker, Connection(broker) as connection:
        known, apis, producer = state.fill(broker, divisor), served_by(broker), Producer(connection)
        # The measured broker has these topics, too. Its worst Produce request may be for one of them.
        checked.create(connection)
        known.has_schemas = True

        def attackers(wanted: list[tuple], count: int, reads: bool) -> list[Attacker]:
            found = []
            for user, api, text, size in ((*each, SIZE)[:4] for each in wanted[:count]):
                matching = [one for one in shapes(api, apis[api][BROKER], known, size) if one.text.endswith(text)]
                assert matching, f"{api} has no request of at most {size} bytes whose description ends with {text!r}"
                found.append(Attacker(Client(user), matching[0].request, reads))
            return list(itertools.islice(itertools.cycle(found), count))

        with Attack(broker, attackers(readers, READERS, True) + attackers(non_readers, NON_READERS, False)) as running:
            while running.rounds < rounds or len(producer.values) < 10 * rounds:
                producer.write()
                assert get(broker.http_port, "/health/live") == (200, "live\n")
            producer.check(broker)
        assert broker.alive() and "panicked at" not in broker.log, broker.tail()


def test_loses_no_record_when_clients_repeat_requests(tmp_path):
    attack(tmp_path, EXPENSIVE, EXPENSIVE[-1:], divisor=20, rounds=1)


@pytest.mark.explore
def test_loses_no_record_when_clients_repeat_the_worst(tmp_path, costs):
    # Requests that destroy the state would leave no work for the others.
    usable = [cost for cost in costs if cost.client.listener == BROKER and cost.response]
    usable = [cost for cost in usable if cost.client.user == DENIED or cost.shape.request.api not in LAST]

    def worst(key) -> list[tuple]:
        """Returns the worst request of each API, the worst of all first."""
        by_api = {}
        for cost in sorted(usable, key=key, reverse=True):
            api = cost.shape.request.api
            by_api.setdefault(api, (cost.client.user, api, cost.shape.text, cost.shape.size))
        return list(by_api.values())

    readers = worst(lambda cost: cost.worker_ms)[:4] + worst(lambda cost: cost.cpu_ms)
    attack(tmp_path, readers, worst(lambda cost: cost.response), divisor=1, rounds=2)


@pytest.mark.long
def test_bounds_memory_when_clients_read_no_responses(new_broker):
    budget, count = 64 * MIB, 200
    port = free_port()
    broker = new_broker(slow_readers.properties(budget) | {"ottla.http.address": f"127.0.0.1:{port}"}).start()
    metric = lambda name: parse(get(port, "/metrics")[1])[sample(name)]
    large = slow_readers.large_request(broker)
    with ExitStack() as connections:
        # Each time the clients fill the budget, the broker needs a few seconds to disconnect them.
        connect = lambda: connections.enter_context(Connection(broker, 5 * settings.PATIENCE))
        producer, reader = Producer(connect()), connect()
        reader.send(large)
        size, before = len(reader.receive()), memory(broker)["VmRSS"]
        assert count * size > 6 * budget
        waiting = select.poll()
        for _ in range(count):
            silent = connect()
            slow_readers.send_unread(silent, large)
            waiting.register(silent.socket, select.POLLIN)

        def have_begun() -> bool:
            """True if each silent client has got the start of its response, or was disconnected."""
            producer.write()
            return len(waiting.poll(0)) == count

        metadata = connect()
        metadata.send(Request("Metadata", 12, {"Topics": None}))
        until("the responses to all silent clients", have_begun, 5 * settings.PATIENCE)
        assert len(metadata.response()["Topics"]) == len(large.body["Resources"]) + 1
        producer.check(broker)
        assert metric("ottla_slow_readers_closed_total") > 0 and metric("ottla_unsent_response_bytes") > 0
        assert "is not reading its responses" in broker.log
    until("free memory", lambda: metric("ottla_unsent_response_bytes") == 0)
    # Responses that are being built exceed the budget, and the allocator keeps some free memory for each thread.
    assert memory(broker)["VmHWM"] - before < 2.5 * budget
