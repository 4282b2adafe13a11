"""Connections that never authenticate. They send one byte per second, or announce much more than they send."""

import itertools
import resource
import socket
import ssl
import struct
import threading
import time
from dataclasses import dataclass

from harness import settings

#: The length of a frame that is just within the default limit.
_HUGE = struct.pack(">i", 100_000_000)
#: The start of a TLS record with a long ClientHello.
_HELLO = bytes([22, 3, 1, 0x3F, 0xFF, 1, 0, 0x3F, 0xFB])


@dataclass(frozen=True)
class Opening:
    """The first bytes of a connection. `tls` encrypts them."""

    port: int
    data: bytes
    tls: ssl.SSLContext | None = None

    def connect(self) -> socket.socket:
        """Connects and sends the bytes. The broker may close the connection at once."""
        opened = socket.create_connection(("127.0.0.1", self.port), timeout=settings.PATIENCE)
        try:
            if self.tls:
                opened = self.tls.wrap_socket(opened)
            opened.sendall(self.data)
        except OSError:
            pass
        opened.setblocking(False)
        return opened


def slow_requests(port: int, tls: ssl.SSLContext | None = None) -> list[Opening]:
    """Returns the starts of small and of huge requests."""
    small = struct.pack(">i", 40) + b"\0\x12\0\0"
    return [
        Opening(port, data, tls)
        for data in (_HUGE, _HUGE + bytes(20_000), struct.pack(">i", 100_000) + bytes(1000), small)
    ]


def slow_handshakes(port: int) -> list[Opening]:
    """Returns the starts of TLS handshakes, nothing, and a request without TLS."""
    in_two_records = bytes([22, 3, 1, 0, 4]) + _HELLO[5:] + bytes([22, 3, 1, 0x3F, 0xFB])
    return [Opening(port, data) for data in (_HELLO[:3], _HELLO + bytes(9000), in_two_records, b"", _HUGE)]


class Attack:
    """Holds connections that send one byte per second. Replaces those that the broker closes."""

    def __init__(self, openings: list[Opening], count: int = 2000):
        self.openings = list(itertools.islice(itertools.cycle(openings), count))
        self.sockets: list[socket.socket] = []
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._send)

    def __enter__(self) -> Attack:
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 8192)), hard))
        for opening in self.openings:
            self.sockets.append(opening.connect())
        self._thread.start()
        return self

    def _send(self) -> None:
        due, count = time.monotonic(), len(self.openings)
        for number in itertools.cycle(range(count)):
            # Evenly spread, also after a delay.
            # A burst would take the processors from the clients that a test measures.
            due = max(due + 1 / count, time.monotonic())
            if self._end.wait(due - time.monotonic()):
                return
            try:
                self.sockets[number].send(b"\0")
            except BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError:
                pass
            except OSError:
                self.sockets[number].close()
                self.sockets[number] = self.openings[number].connect()

    def __exit__(self, *_) -> None:
        self._end.set()
        self._thread.join()
        for opened in self.sockets:
            opened.close()
