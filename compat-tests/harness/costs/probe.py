"""Measures from outside how long a request blocks a broker's only worker thread, during which no client gets a
response."""

import contextlib
import os
import select
import socket
import time

from harness.nodes.broker import Broker
from harness.wire.connection import Connection
from harness.wire.requests import API_VERSIONS

_QUESTION = API_VERSIONS.frame()
#: Seconds between two probe requests. Without a pause, the probe would take the processors from the request.
_PAUSE = 0.001
#: The longest wait in seconds for work that continues after a response.
_AFTERMATH = 2
_BUFFER = bytearray(1 << 18)


class Response:
    """Reads a response in pieces, and drops them."""

    def __init__(self, connection: Connection):
        self._socket, self._head, self._read = connection.socket, b"", 0

    @property
    def size(self) -> int:
        return int.from_bytes(self._head)

    @property
    def is_complete(self) -> bool:
        return len(self._head) == 4 and self._read == self.size

    def read_piece(self) -> None:
        """Waits for some bytes. Raises a ConnectionError if the broker has closed the connection."""
        if len(self._head) < 4:
            self._head += (piece := self._socket.recv(4 - len(self._head)))
            count = len(piece)
        else:
            count = self._socket.recv_into(_BUFFER, min(self.size - self._read, len(_BUFFER)), socket.MSG_TRUNC)
            self._read += count
        if not count:
            raise ConnectionResetError

    def read_all(self) -> None:
        while not self.is_complete:
            self.read_piece()


class Probe:
    """Sends ApiVersions on its own connection. It needs no thread, so the GIL cannot delay it."""

    def __init__(self, broker: Broker):
        self.connection, self._tasks = Connection(broker), f"/proc/{broker.pid}/task"
        #: The longest time between two responses since `exchange` began, in seconds.
        self.longest = 0.0
        self._last = time.monotonic()

    def exchange(self, connection: Connection, frame: bytes, kind: type = Response) -> int:
        """Sends a request on another connection, and probes until its response is complete. Returns its size."""
        response, arrival = kind(connection), select.poll()
        arrival.register(connection.socket, select.POLLIN)
        self.longest, self._last = 0, time.monotonic()
        connection.write(frame)
        deadline = self._last + connection.socket.gettimeout()
        while not response.is_complete:
            if not arrival.poll(_PAUSE * 1000):
                self._ask()
            else:
                response.read_piece()
                if time.monotonic() - self._last > _PAUSE:
                    self._ask()
            if self._last > deadline:
                raise TimeoutError
        return response.size

    def settle(self) -> None:
        """Probes until no thread of the broker runs. A request may leave work behind, such as transaction markers."""
        deadline = time.monotonic() + _AFTERMATH
        self._ask()
        while self._is_busy() and self._last < deadline:
            time.sleep(_PAUSE)
            self._ask()

    def _ask(self) -> None:
        self.connection.write(_QUESTION)
        Response(self.connection).read_all()
        now = time.monotonic()
        self.longest, self._last = max(self.longest, now - self._last), now

    def _is_busy(self) -> bool:
        for thread in os.listdir(self._tasks):
            with contextlib.suppress(OSError), open(f"{self._tasks}/{thread}/stat", "rb", 0) as file:
                if b") R " in file.read(64):
                    return True
        return False
