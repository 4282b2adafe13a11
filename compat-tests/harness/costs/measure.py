"""Measures what one request costs the broker's process. Nothing here relies on the broker's own metrics."""

import re
import time
from dataclasses import dataclass
from pathlib import Path

from harness.costs import state
from harness.costs.probe import Probe, Response
from harness.costs.shapes import Shape
from harness.costs.special import preparation
from harness.costs.values import Known
from harness.wire.connection import Connection

#: The limits for one request. The response counts as memory, so that a response with repetitions is no excuse.
WORKER_MS, MEMORY, LOG = 20, 64_000_000, 16_000
#: The limit for the audit log, which must name each change of a request. Its lines do not count for LOG.
AUDIT_LOG = 2_000_000
#: The probe needs a single worker. With a fixed threshold, glibc's allocator returns most free memory at once.
ENVIRONMENT = ("TOKIO_WORKER_THREADS=1", "MALLOC_TRIM_THRESHOLD_=131072")
#: The broker is restarted when it has grown by more than this many bytes. A request could reuse them unnoticed, so they
#: count toward its cost.
_KEPT = 12_000_000
#: The maximum number of repetitions of a request whose result may be noise.
_REPETITIONS = 2
#: Seconds after which the rate limit of the log has forgotten earlier requests.
_LOG_WINDOW = 0.1


@dataclass
class Cost:
    """The cost of one request. Sizes are in bytes."""

    shape: Shape
    client: state.Client
    #: The longest time in which the only worker served no other client.
    worker_ms: float = 0
    cpu_ms: float = 0
    memory: int = 0
    response: int = 0
    log: int = 0
    #: The reason why the broker had to be restarted.
    failure: str = ""

    @property
    def badness(self) -> float:
        """Returns a number that is above 1 if the request is above a limit."""
        return float("inf") if self.failure else max(self.worker_ms / WORKER_MS, self.memory / MEMORY, self.log / LOG)


class Meter:
    """Sends requests one at a time. Restarts the broker if it exits, hangs or retains memory."""

    response = Response

    def __init__(self, broker: state.StatefulBroker, known: Known):
        self.broker, self.known = broker, known
        self._connections: dict[state.Client, Connection] = {}
        self._probe = Probe(broker)
        # The creation of the state has left free memory behind.
        self._restart()

    def measure(self, client: state.Client, shape: Shape) -> Cost:
        """Repeats a request whose probe may have waited for a processor, or whose log lines may have been left out."""
        cost = self._once(client, shape)
        for _ in range(_REPETITIONS):
            if cost.failure or not WORKER_MS < cost.worker_ms < 5 * WORKER_MS:
                break
            again = self._once(client, shape)
            cost.failure = again.failure
            # A repetition proves nothing if the first request has already done the work.
            if again.cpu_ms < 0.75 * cost.cpu_ms:
                break
            cost.worker_ms = min(cost.worker_ms, again.worker_ms)
        if not cost.failure and LOG / 2 < cost.log <= LOG:
            time.sleep(_LOG_WINDOW)
            again = self._once(client, shape)
            cost.log, cost.failure = max(cost.log, again.log), again.failure
        return cost

    def prepare(self, client: state.Client, shape: Shape) -> bytes:
        """Connects the client, and returns the bytes of its request."""
        if client not in self._connections:
            self._connections[client] = self.broker.authenticate(client)
        for request in preparation(shape.request.api, self.known):
            self._connections[client].ask(*request)
        return shape.request.frame()

    def _once(self, client: state.Client, shape: Shape) -> Cost:
        cost, frame = Cost(shape, client), self.prepare(client, shape)
        Path(f"/proc/{self.broker.pid}/clear_refs").write_text("5")  # resets VmHWM
        before, log, cpu = memory(self.broker), self.broker.log_file.stat().st_size, self._cpu_ms()
        try:
            try:
                cost.response = self._probe.exchange(self._connections[client], frame, self.response)
            except ConnectionError:
                self._connections.pop(client).close()
            self._probe.settle()
            after = memory(self.broker)
            cost.cpu_ms = self._cpu_ms() - cpu
            cost.memory = after["VmHWM"] - before["VmRSS"] + max(before["RssAnon"] - self._at_start, 0)
        except TimeoutError:
            cost.failure = "no response"
        except OSError, KeyError:
            cost.failure = "the broker ended"
        # Without CPU time, a wait of the probe comes from other processes on the machine.
        cost.worker_ms = min(self._probe.longest * 1000, cost.cpu_ms)
        with self.broker.log_file.open("rb") as file:
            file.seek(log)
            written = file.read()
        audit = sum(len(line) for line in written.splitlines(keepends=True) if line.endswith(b"(ottla.audit)\n"))
        if audit > AUDIT_LOG:
            cost.failure = "too many lines in the audit log"
        cost.log, cost.failure = len(written) - audit, "a panic" if b"panicked at" in written else cost.failure
        if cost.failure or after["RssAnon"] - self._at_start > _KEPT:
            self._restart()
        return cost

    def _restart(self) -> None:
        self.close()
        self.broker.kill()
        self.broker.log_file.write_text("")
        self.broker.start()
        self._wait_until_loaded()
        self._probe = Probe(self.broker)
        self._probe.settle()
        self._at_start = memory(self.broker)["RssAnon"]

    def _wait_until_loaded(self) -> None:
        state.wait_until_loaded(self.broker, self.known)

    def close(self) -> None:
        while self._connections:
            self._connections.popitem()[1].close()
        self._probe.connection.close()

    def _cpu_ms(self) -> float:
        # This is the id of the process's CPU clock, as clock_getcpuclockid(3) returns it.
        return time.clock_gettime(~self.broker.pid << 3 | 2) * 1000


def memory(broker) -> dict[str, int]:
    """Returns the sizes of /proc/PID/status in bytes. VmHWM is the peak of VmRSS."""
    found = re.findall(r"(VmHWM|VmRSS|RssAnon):\s*(\d+) kB", Path(f"/proc/{broker.pid}/status").read_text())
    return {name: int(size) * 1024 for name, size in found}
