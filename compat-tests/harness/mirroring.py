"""Mirrors: the tool `kafka-cluster-mirrors`, and comparisons of two clusters that use only Kafka's requests.

    source, destination = mirroring.started(new_broker(mirroring.properties()), new_broker(mirroring.properties()))
    mirroring.filled(source, "orders", 10)
    mirror = Mirror(source, destination).create()
    mirroring.until_copied(source, destination, "orders")
    mirror.run("--stop", "--drain")

`Mirror` accepts brokers and clusters. The functions need the broker that leads the partition or coordinates the group.
"""

import json
import subprocess
from pathlib import Path

from harness import settings, tiering
from harness.ports import free_port
from harness.waiting import until
from harness.wire import markers, requests
from harness.wire.connection import Connection
from harness.wire.groups import NOT_READY, when_ready
from harness.wire.raw import Batch, batches, build_batch

POLICY_VIOLATION = 44
#: Exit codes of the tool.
ERROR, NEEDS_ATTENTION = 1, 3
#: Settings of a mirror that polls its source continuously.
QUICK = {"refresh.topics.interval.ms": "200", "refresh.offsets.interval.ms": "200", "fetch.wait.max.ms": "100"}
#: Settings of brokers with small internal topics.
SMALL = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "2"}


def properties() -> dict[str, str]:
    """Returns the settings of a single broker that has metrics, and accepts `tiering.History`."""
    return SMALL | markers.UNVERIFIED | {"ottla.http.address": f"127.0.0.1:{free_port()}"}


def started(*brokers) -> tuple:
    """Starts brokers side by side, and returns them."""
    for broker in brokers:
        broker.begin()
    for broker in brokers:
        broker.wait_started()
    return brokers


def write_properties(file: Path, values: dict[str, str]) -> str:
    """Writes a file for the tool, and returns its name."""
    file.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
    return str(file)


class Mirror:
    """One mirror of `destination`, as the tool shows it. Each command gets the further `options`."""

    def __init__(self, source, destination, name: str = "old", options: tuple[str, ...] = ()):
        self.source, self.destination, self.name, self.options = source, destination, name, options

    def command(self, *arguments: str) -> list[str]:
        """Returns the command line for an action."""
        tool = [str(settings.OTTLA_BIN), "kafka-cluster-mirrors", "--bootstrap-server", self.destination.bootstrap]
        return [*tool, *self.options, *arguments, *([] if "--list" in arguments else ["--mirror", self.name])]

    def attempt(self, *arguments: str) -> subprocess.CompletedProcess:
        """Runs an action that may fail."""
        return subprocess.run(self.command(*arguments), capture_output=True, text=True, timeout=settings.PATIENCE)

    def run(self, *arguments: str, code: int = 0) -> str:
        """Runs an action that must end with this exit code, and returns both outputs."""
        done = self.attempt(*arguments)
        assert done.returncode == code, f"{arguments} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def configure(self, action: str, config: dict[str, str] | None = None, code: int = 0) -> str:
        """Runs `--create` or `--alter`, and returns both outputs. `config` changes QUICK."""
        values = {"bootstrap.servers": self.source.bootstrap} | QUICK | (config or {})
        file = write_properties(self.destination.directory / f"mirror-{self.name}.properties", values)
        return self.run(action, "--mirror-config", file, code=code)

    def create(self, config: dict[str, str] | None = None, code: int = 0) -> Mirror:
        self.configure("--create", config, code)
        return self

    def describe(self) -> dict:
        """Returns the mirror from `--describe --json`. After an error of the tool, it has only that error."""
        done = self.attempt("--describe", "--json")
        if done.returncode == ERROR:
            return {"partitions": [], "groups": [], "errors": [done.stderr], "notes": []}
        [found] = json.loads(done.stdout)["mirrors"]
        return found

    def until_partition(self, topic: str, partition: int = 0, **fields) -> dict:
        """Waits until the tool shows a partition with these fields, and returns all its fields."""
        return self._until_row("partitions", {"topic": topic, "partition": partition} | fields)

    def until_group(self, group: str, state: str) -> None:
        self._until_row("groups", {"group": group, "state": state})

    def until_failed(self, topic: str, partition: int = 0) -> str:
        """Waits until a partition has failed, and returns the reason."""
        return self.until_partition(topic, partition, state="FAILED")["reason"]

    def _until_row(self, table: str, fields: dict) -> dict:
        rows = lambda: [row for row in self.describe()[table] if fields.items() <= row.items()]
        try:
            return until(str(fields), rows)[0]
        except AssertionError as error:
            raise AssertionError(f"{error}; the mirror: {self.describe()}") from None


# ---- records


def filled(broker, topic: str, count: int = 10, config: dict[str, str] | None = None, partitions: int = 1) -> str:
    """Creates a topic on a single broker, with `count` records of `tiering.fill` in each partition."""
    made = tiering.try_create(broker, topic, config or {}, [[1]] * partitions)
    assert made["ErrorCode"] == 0, made
    for partition in range(partitions):
        tiering.fill(broker, topic, count, partition)
    return topic


def write(leader, topic: str, value: bytes | None = b"new", **header) -> tuple[int, int]:
    """Writes a record to partition 0. Returns the error code and the offset. `header` is for `build_batch`."""
    found = tiering.append(leader, topic, build_batch([value], **header))
    return found["ErrorCode"], found["BaseOffset"]


def bounds(leader, topic: str, partition: int = 0) -> tuple[int, int] | None:
    """Returns the log start and the high watermark, or None after an error. Kafka 2.1 knows the request."""
    with Connection(leader) as connection:
        asked = [requests.list_offsets(4, topic, which, partition) for which in (tiering.EARLIEST, tiering.LATEST)]
        start, end = (requests.only_partition(connection.ask(*one), topic, partition) for one in asked)
    return None if start["ErrorCode"] or end["ErrorCode"] else (start["Offset"], end["Offset"])


def log_of(leader, topic: str, partition: int = 0) -> list[Batch]:
    """Returns all batches below the high watermark, also those of open transactions."""
    at, end = until(f"the leader of {topic}-{partition}", lambda: bounds(leader, topic, partition))
    found = []
    with Connection(leader) as connection:
        while at < end:
            request = requests.fetch(10, topic, at, partition, MaxWaitMs=100)
            records = lambda: requests.only_partition(connection.ask(*request), topic, partition)["Records"]
            found += batches(until(f"records of {topic}-{partition} at {at}", records))
            at = found[-1].base_offset + found[-1].last_offset_delta + 1
    return found


def until_copied(source, destination, topic: str, partition: int = 0) -> list[Batch]:
    """Waits until a partition has the source's start and end. Checks that all bytes are equal, and returns them."""
    wanted = until(f"the source of {topic}-{partition}", lambda: bounds(source, topic, partition))
    seen = lambda: bounds(destination, topic, partition)
    try:
        until(f"the offsets {wanted} in the copy of {topic}-{partition}", lambda: seen() == wanted)
    except AssertionError as error:
        raise AssertionError(f"{error}; the copy has {seen()}") from None
    copy = log_of(destination, topic, partition)
    assert copy == log_of(source, topic, partition), f"the batches of {topic}-{partition} differ"
    return copy


def producer_id(broker) -> int:
    """Returns a new id for an idempotent producer."""
    with Connection(broker) as connection:
        found = when_ready(lambda: connection.ask("InitProducerId", 1, {"TransactionalId": None}))
    assert found["ErrorCode"] == 0, found
    return found["ProducerId"]


# ---- groups


def commit(broker, group: str, topic: str, offset: int, metadata: str = "") -> None:
    """Commits an offset of partition 0 from outside the group."""
    request = requests.offset_commit(6, group, topic, offset, metadata=metadata)
    with Connection(broker) as connection:
        when_ready(lambda: connection.ask("FindCoordinator", 0, {"Key": group}))
        found = when_ready(lambda: requests.only_partition(connection.ask(*request), topic))
    assert found["ErrorCode"] == 0, found


def committed(broker, group: str, topic: str) -> tuple[int, str] | None:
    """Returns the offset of partition 0 with its metadata. None without a coordinator, which this does not create."""
    with Connection(broker) as connection:
        response = connection.ask(*requests.offset_fetch(5, group, topic))
    if response["ErrorCode"] in NOT_READY:
        return None
    found = requests.only_partition(response, topic)
    return found["CommittedOffset"], found["Metadata"]


def until_committed(broker, group: str, topic: str, offset: int, metadata: str = "") -> None:
    """Waits until the group has exactly this offset in partition 0."""
    try:
        until(f"offset {offset} of {group}", lambda: committed(broker, group, topic) == (offset, metadata))
    except AssertionError as error:
        raise AssertionError(f"{error}; the group has {committed(broker, group, topic)}") from None
