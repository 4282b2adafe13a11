"""Runs a conversation with one broker."""

import re
import struct
import time
from collections import deque
from collections.abc import Callable

from harness import settings
from harness.checks import metrics
from harness.converse import batches
from harness.converse.mask import Mask
from harness.converse.steps import Step
from harness.wire.connection import Connection, Request

#: Requests that may change the metadata. Kafka responds before its brokers have the change.
CHANGES = {
    "CreateTopics",
    "DeleteTopics",
    "CreatePartitions",
    "AlterConfigs",
    "IncrementalAlterConfigs",
    "AlterPartitionReassignments",
    "ElectLeaders",
    "Metadata",
    "FindCoordinator",
}
#: Requests that may end a transaction. Both brokers respond before its partitions have their markers.
ENDS = {"EndTxn", "InitProducerId"}
#: Maximum time until a response, in seconds. A missing response also counts as a difference.
PATIENCE = settings.PATIENCE / 4
#: Counts each partition of a Fetch when the broker first reads it.
FETCHES = metrics.sample("kafka_server_brokertopicmetrics_totalfetchrequests_total")


class Talk:
    """One conversation with its connections and responses."""

    def __init__(self, broker, prefix: str, settle: Callable[[set[str]], None]):
        self.broker, self.prefix, self.settle = broker, prefix, settle
        self.mask = Mask(broker, prefix)
        self.lines: dict[int, Connection] = {}
        self.waiting: dict[int, deque[tuple[Step, int]]] = {}
        self.answers: dict[int, dict | str] = {}
        self.unsettled: set[str] = set()  # APIs out of CHANGES and ENDS

    def hold(self, steps: list[Step]) -> list:
        """Sends all steps and returns their masked responses in the same order."""
        try:
            for step in steps:
                self.take(step)
            for connection in list(self.waiting):
                self._await(connection)
            return [self.mask.answer(step, self.answers.get(step.number)) for step in steps]
        finally:
            for line in self.lines.values():
                line.close()

    def take(self, step: Step) -> None:
        """Sends a step, and waits for its response unless the step is pipelined."""
        deadline = time.monotonic() + PATIENCE / 3
        if step.pipelined and step.api == "Fetch" and self.broker.target == "ottla":
            return self._begin_fetch(step, deadline)
        while True:
            self._send(step)
            if step.pipelined:
                return
            self._await(step.connection, step.number)
            answer = self.answers[step.number]
            if not step.until or _holds(answer, step.until) or time.monotonic() > deadline:
                return
            time.sleep(0.005)

    # ---- sending

    def _begin_fetch(self, step: Step, deadline: float) -> None:
        """Sends a Fetch and waits until the broker has begun it. The next steps use other connections and could
        overtake it, but a topic that is deleted before a Fetch causes another error than one deleted during it."""
        before = metrics.of(self.broker)[FETCHES]
        self._send(step)
        while metrics.of(self.broker)[FETCHES] == before and time.monotonic() < deadline:
            time.sleep(0.005)

    def _send(self, step: Step) -> None:
        body = self._resolved(step.body)
        if self.unsettled:
            self.settle(self.unsettled)
            self.unsettled = set()
        request = Request(step.api, step.version, body)
        data = request.encoded()
        data = data[: step.stretch] if step.stretch < 0 else data + b"\0" * step.stretch
        line = self.lines.get(step.connection)
        if line is None:
            line = self.lines[step.connection] = Connection(self.broker, PATIENCE)
        line.correlation += 1
        line.write(request._replace(body=data).frame(line.correlation, f"client{step.connection}"))
        if not request.has_response:
            self.answers[step.number] = "no response expected"
        else:
            self.waiting.setdefault(step.connection, deque()).append((step, line.correlation))

    def _resolved(self, value):
        """Replaces references by the values of this broker."""
        if isinstance(value, dict):
            resolved = {key: self._resolved(item) for key, item in value.items()}
            resolved = {key: item for key, item in resolved.items() if item is not None or value[key] is None}
            return batches.build(resolved) if "values" in resolved else resolved
        if isinstance(value, list):
            items = [self._resolved(item) for item in value]
            return b"".join(items) if items and isinstance(items[0], bytes) else items
        if not isinstance(value, str):
            return value
        if value.startswith("$"):
            return self._reference(value[1:])
        return value.replace("~", self.prefix)

    def _reference(self, text: str):
        """Returns the value of a reference. None, which means the field's default, if no response has it."""
        if text == "data":
            return str(self.broker.data)
        if text == "cluster":
            return self.broker.cluster_id
        if text.startswith("topic "):
            back, _, name = text.removeprefix("topic ").rpartition(" ")
            return self.mask.topic_id(name.replace("~", self.prefix), int(back or 0))
        number, *path = text.split(".")
        waited = next(
            (c for c, queue in self.waiting.items() if any(step.number == int(number) for step, _ in queue)), None
        )
        if waited is not None:
            self._await(waited, int(number))
        found = self.answers.get(int(number))
        for word in path:
            try:
                found = found[int(word)] if isinstance(found, list) else found.get(word)
            except IndexError, AttributeError:
                return None
        return found

    # ---- responses

    def _await(self, connection: int, number: int | None = None) -> None:
        """Reads the responses of a connection, up to that of a step or all of them."""
        queue = self.waiting.get(connection, deque())
        while queue:
            step, correlation = queue.popleft()
            self.answers[step.number] = self._answer(step, correlation)
            self.mask.learn(self.answers[step.number])
            if step.api != "Metadata" or step.body.get("AllowAutoTopicCreation", True):
                self.unsettled |= {step.api} & (CHANGES | ENDS)
            if step.number == number:
                return

    def _answer(self, step: Step, correlation: int) -> dict | str:
        line = self.lines.get(step.connection)
        if line is None:
            return "closed"
        try:
            frame = line.receive()
        except TimeoutError:
            self.lines.pop(step.connection).close()
            return "no answer"
        if frame is None:
            self.lines.pop(step.connection).close()
            return "closed"
        try:
            return Request(step.api, step.version).response(frame, correlation)
        except (ValueError, struct.error) as error:
            return f"malformed response: {error}: {frame.hex()}"


def _holds(answer: dict | str, condition: str) -> bool:
    name, _, value = condition.partition("=")
    found = re.search(rf"'{name.rstrip('!')}': {re.escape(value)}(?!\w)", str(answer))
    return not isinstance(answer, dict) or (found is None) == name.endswith("!")
