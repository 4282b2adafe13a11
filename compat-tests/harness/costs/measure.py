"""Measures what one request costs the broker's process, from the files in /proc."""

import contextlib
import os
import re
from dataclasses import dataclass
from pathlib import Path

from harness.costs import state
from harness.costs.shapes import Shape
from harness.costs.values import Known
from harness.nodes.sasl import SaslBroker
from harness.wire.connection import Connection
from harness.wire.requests import API_VERSIONS

#: The limits for one request. The response does not count as memory.
THREAD_MS, MEMORY, LOG = 20, 64_000_000, 16_000
#: The broker is killed if a response takes more seconds.
_PATIENCE = 5


@dataclass
class Cost:
    """The cost of one request. Sizes are in bytes."""

    shape: str
    cpu_ms: float = 0
    #: The time of the busiest thread. No worker was kept for longer.
    thread_ms: float = 0
    memory: int = 0
    response: int = 0
    log: int = 0
    #: Says why the broker had to start again.
    failure: str = ""

    @property
    def shares(self) -> tuple[float, float, float]:
        """Returns time, memory and log as shares of their limits."""
        return self.thread_ms / THREAD_MS, (self.memory - self.response) / MEMORY, self.log / LOG

    @property
    def badness(self) -> float:
        """Returns a number that is above 1 if the request is above a limit."""
        return float("inf") if self.failure else max(self.shares)


class Meter:
    """Sends requests one at a time. Starts the broker again if it ends or hangs."""

    def __init__(self, broker: SaslBroker, known: Known):
        self.broker, self.known = broker, known
        self._connections: dict[str, Connection] = {}
        self._buffer = bytearray(1 << 20)

    def measure(self, user: str, shape: Shape) -> Cost:
        if user not in self._connections:
            self._connections[user] = state.log_in(self.broker, user)
            self._connections[user].socket.settimeout(_PATIENCE)
        connection, cost, frame = self._connections[user], Cost(shape.text), shape.request.frame()
        self._file("clear_refs").write_text("5")
        memory, log, before = self._peak(), self.broker.log_file.stat().st_size, self._times()
        try:
            cost.response = self._exchange(connection, frame)
            # The next response comes after the broker has cleaned up.
            self._exchange(connection, API_VERSIONS.frame())
        except TimeoutError:
            cost.failure = f"no response in {_PATIENCE} s"
        except ConnectionError:
            self._connections.pop(user).close()
            cost.failure = "" if self._answers() else "the broker ended"
        spent = [(time - before.get(thread, 0)) / 1e6 for thread, time in self._times().items()]
        cost.cpu_ms, cost.thread_ms = sum(spent), max(spent, default=0)
        cost.memory = max(self._peak() - memory, 0)
        cost.log = self.broker.log_file.stat().st_size - log
        if cost.failure:
            self._restart()
        return cost

    def _exchange(self, connection: Connection, frame: bytes) -> int:
        """Sends a frame, drops the response, and returns its size."""
        connection.write(frame)
        head = b""
        while len(head) < 4:
            head += self._buffer[: self._receive(connection, 4 - len(head))]
        size = left = int.from_bytes(head)
        while left:
            left -= self._receive(connection, min(left, len(self._buffer)))
        return size

    def _receive(self, connection: Connection, most: int) -> int:
        if count := connection.socket.recv_into(self._buffer, most):
            return count
        raise ConnectionResetError

    def _answers(self) -> bool:
        with contextlib.suppress(OSError, AssertionError), Connection(self.broker) as connection:
            return bool(connection.ask(*API_VERSIONS))
        return False

    def _restart(self) -> None:
        while self._connections:
            self._connections.popitem()[1].close()
        self.broker.kill()
        self.broker.log_file.write_text("")
        self.broker.start()
        with Connection(self.broker) as connection:
            state.wait_for_coordinators(connection, self.known)

    def _file(self, name: str) -> Path:
        return Path(f"/proc/{self.broker.pid}/{name}")

    def _peak(self) -> int:
        found = re.search(r"VmHWM:\s*(\d+)", self._file("status").read_text())
        return int(found[1]) * 1024 if found else 0

    def _times(self) -> dict[str, int]:
        """Returns the nanoseconds that each thread has run."""
        times, tasks = {}, self._file("task")
        for thread in os.listdir(tasks):
            with contextlib.suppress(OSError, IndexError), open(f"{tasks}/{thread}/schedstat", "rb", 0) as file:
                times[thread] = int(file.read(100).split()[0])
        return times
