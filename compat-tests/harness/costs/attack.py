"""Connections that send expensive requests in a loop."""

import contextlib
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from harness.costs.probe import Response
from harness.costs.state import Client, StatefulBroker
from harness.wire.connection import Connection, Request


class Attacker(NamedTuple):
    """One connection. If it does not read, it sends as fast as the broker accepts its bytes."""

    client: Client
    request: Request
    reads: bool = True


class Attack:
    """Runs attackers until the end of a `with` block. An attacker connects again when the broker disconnects it."""

    def __init__(self, broker: StatefulBroker, attackers: list[Attacker]):
        self._broker, self._attackers = broker, attackers
        self._responses = {number: 0 for number, attacker in enumerate(attackers) if attacker.reads}
        self._connections: list[Connection] = []
        self._ended = threading.Event()
        self._threads = ThreadPoolExecutor(len(attackers))

    def __enter__(self) -> Attack:
        self._loops = [self._threads.submit(self._loop, *each) for each in enumerate(self._attackers)]
        return self

    @property
    def rounds(self) -> int:
        """Returns the number of responses that every reading attacker has got. Raises an attacker's error."""
        for loop in self._loops:
            if loop.done():
                loop.result()
        return min(self._responses.values())

    def _loop(self, number: int, attacker: Attacker) -> None:
        frame = attacker.request.frame()
        while not self._ended.is_set():
            with self._broker.authenticate(attacker.client) as connection, contextlib.suppress(ConnectionError):
                self._connections.append(connection)
                if not attacker.reads:
                    connection.socket.settimeout(None)
                while not self._ended.is_set():
                    connection.socket.sendall(frame)
                    if attacker.reads:
                        Response(connection).read_all()
                        self._responses[number] += 1

    def __exit__(self, *_) -> None:
        self._ended.set()
        for connection in self._connections:
            with contextlib.suppress(OSError):
                connection.socket.shutdown(socket.SHUT_RDWR)
        self._threads.shutdown()
