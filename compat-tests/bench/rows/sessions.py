"""Benchmarks of a fetch session with many idle partitions."""

import time

from bench.run import Run, Single
from harness.wire import raw, requests
from harness.wire.connection import Connection, Request

_BUSY = "busy"
#: The seconds between a fetch and its record. The fetch then waits, as a consumer's does.
_PAUSE = 0.003


class _Session:
    """A consumer's session with one busy partition, which it reads from an offset."""

    def __init__(self, node: Single, offset: int, idle: dict[str, range]):
        self._connection = Connection(node.broker)
        self._id = 0
        self._epoch = 0
        self._send({topic: dict.fromkeys(partitions, 0) for topic, partitions in idle.items()}, offset, wait_ms=0)
        self._id = self._connection.response()["SessionId"]
        assert self._id, "the broker has not created a session"

    def _send(self, idle: dict[str, dict[int, int]], offset: int, wait_ms: int) -> None:
        wanted = lambda index, at: {"Partition": index, "FetchOffset": at, "PartitionMaxBytes": 1 << 20}
        topics = [
            {"Topic": topic, "Partitions": [wanted(*place) for place in places.items()]}
            for topic, places in (idle | {_BUSY: {0: offset}}).items()
        ]
        session = {"SessionId": self._id, "SessionEpoch": self._epoch}
        body = {"MaxWaitMs": wait_ms, "MinBytes": 1, "MaxBytes": 50 << 20, "Topics": topics}
        self._connection.send(Request("Fetch", 11, body | session))
        self._epoch += 1

    def ask(self, offset: int) -> None:
        self._send({}, offset, wait_ms=10_000)

    def expect_record(self) -> None:
        assert requests.only_partition(self._connection.response(), _BUSY)["Records"], "the fetch got no record"


def idle_partitions(run: Run) -> None:
    """Measures the CPU time of a fetch that waits for one record. The time of the record's Produce is subtracted."""
    if run.is_kafka:
        # Kafka needs over a minute to create the partitions, and the row compares Ottla with itself.
        return
    # A request creates at most 10,000 metadata records, so there are two topics.
    each = run.scaled(5000)
    idle = {f"idle-{number}": range(each) for number in range(2)}
    with run.single() as node:
        node.load("partitions", topic=_BUSY, partitions=1)
        for topic in idle:
            # The last partition gets a record, and stays out of the session.
            node.load("partitions", topic=topic, partitions=each + 1)
        rounds = run.scaled(500)
        # The first fetch of a partition costs more than later ones.
        _cpu_per_record(node, idle, rounds=10)
        produce = _cpu_per_record(node, None, rounds)
        alone, crowded = (_cpu_per_record(node, partitions, rounds) - produce for partitions in ({}, idle))
        run.record("fetch without idle partitions: CPU, us", alone * 1e6)
        name = f"fetch with {2 * each} idle partitions in its session"
        run.record(f"{name}: CPU, us", crowded * 1e6)
        run.record(f"{name}: CPU, times that without", crowded / alone)


def _cpu_per_record(node: Single, idle: dict[str, range] | None, rounds: int) -> float:
    """Returns the CPU seconds for a record and its fetch. With None for the idle partitions, nothing is fetched."""
    batch = raw.build_batch([bytes(100)])
    with Connection(node.broker) as producer:

        def append() -> int:
            error, offset = raw.produce_v8(producer, _BUSY, batch, acks=1)
            assert error == 0, f"the broker has refused a record with error {error}"
            return offset + 1

        end = append()
        session = None if idle is None else _Session(node, end, idle)
        before = node.cpu()
        for _ in range(rounds):
            if session:
                session.ask(end)
            time.sleep(_PAUSE)
            end = append()
            if session:
                session.expect_record()
        return (node.cpu() - before) / rounds
