"""An HTTP proxy in front of S3. It records all requests, and injects faults into chosen ones."""

import enum
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

from harness.ports import free_port
from harness.stores.server import exchange

_SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Too many requests.</Message></Error>"
#: The longest delay of a thread, in seconds, that a limited link makes up for.
_CATCH_UP = 0.5


class Fault(enum.Enum):
    """The treatment of a request."""

    #: The request waits for the end of the fault. Then the store gets it, also if the client has given up.
    HANG = enum.auto()
    #: The store gets the request at once. The response waits for the end of the fault.
    HOLD_RESPONSE = enum.auto()
    #: The connection is closed, and the store gets nothing.
    REFUSE = enum.auto()
    #: The response is 503 SlowDown.
    THROTTLE = enum.auto()
    #: The connection is closed in the middle of the response's body.
    CUT = enum.auto()
    #: A bit in the last byte of the response's body is inverted.
    CORRUPT = enum.auto()


@dataclass(frozen=True)
class Request:
    """A request to the store. `name` is the object, or empty for the whole bucket."""

    method: str
    name: str
    query: str
    range: str | None
    #: The names of all headers, in lower case.
    headers: frozenset[str] = field(compare=False, repr=False)

    @property
    def reads_records(self) -> bool:
        """True for a download from a segment."""
        return self.method == "GET" and self.name.endswith(".log")


@dataclass
class Trouble:
    """A persistent injected fault. `hit` has the requests that it has affected."""

    fault: Fault
    applies: Callable[[Request], bool]
    hit: list[Request] = field(default_factory=list)
    ended: threading.Event = field(default_factory=threading.Event)


class Proxy(ThreadingHTTPServer):
    """Passes requests unchanged to a port on loopback, so their signatures stay valid."""

    request_queue_size = 256

    def __init__(self, store_port: int, address: str = "127.0.0.1"):
        super().__init__((address, free_port()), _Handler)
        self.store_port, self.endpoint = store_port, f"http://{address}:{self.server_port}"
        #: The seconds that each request waits.
        self.delay = 0.0
        #: The bytes per second of all uploads together, or None for no limit.
        self.upload_rate: float | None = None
        self._link = threading.Lock()
        self._link_free_at = 0.0
        #: Chooses the requests in whose body a bit is inverted.
        self.corrupts_upload: Callable[[Request], bool] = lambda _: False
        #: The headers that the store does not get, in lower case. The signature must not cover them.
        self.dropped_headers: set[str] = set()
        #: The number of accepted connections.
        self.connections = 0
        #: All requests in the order of their arrival, and those that the store has answered.
        self.requests: list[Request] = []
        self.answered: list[Request] = []
        self.trouble: Trouble | None = None
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    @contextmanager
    def faulty(self, fault: Fault, applies: Callable[[Request], bool] = lambda _: True) -> Iterator[list[Request]]:
        """Injects a fault into the chosen requests. Yields the growing list of those that got it."""
        trouble = self.trouble = Trouble(fault, applies)
        try:
            yield trouble.hit
        finally:
            self.trouble = None
            trouble.ended.set()

    def pass_link(self, seconds: float) -> None:
        """Books the next free time on the link that all uploads share, and waits until its end.

        The link follows a schedule instead of adding up sleeps, so threads that wake late do not lower its rate."""
        with self._link:
            end = self._link_free_at = max(self._link_free_at, time.monotonic() - _CATCH_UP) + seconds
        time.sleep(max(0, end - time.monotonic()))

    def verify_request(self, *_) -> bool:
        self.connections += 1
        return True

    def __exit__(self, *_) -> None:
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: Proxy

    def handle(self) -> None:
        with suppress(ConnectionError):  # the broker has given up, or was killed
            super().handle()

    def _receive(self, size: int) -> bytes:
        if not (rate := self.server.upload_rate):
            return self.rfile.read(size)
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 << 10)
        body = bytearray()
        while piece := self.rfile.read(min(size - len(body), 64 << 10)):
            body += piece
            self.server.pass_link(len(piece) / rate)
        return bytes(body)

    def _serve(self) -> None:
        proxy, (path, _, query) = self.server, self.path.partition("?")
        size = int(self.headers.get("Content-Length", 0))
        if len(body := self._receive(size)) < size:
            raise ConnectionAbortedError
        name, headers = unquote(path)[1:].partition("/")[2], frozenset(map(str.lower, self.headers))
        request = Request(self.command, name, query, self.headers.get("Range"), headers)
        proxy.requests.append(request)
        trouble, fault = proxy.trouble, None
        if trouble and trouble.applies(request):
            fault = trouble.fault
            trouble.hit.append(request)
        time.sleep(proxy.delay)
        if fault is Fault.REFUSE:
            raise ConnectionAbortedError
        if fault is Fault.THROTTLE:
            return self._respond(503, [], _SLOW_DOWN, fault)
        if fault is Fault.HANG:
            trouble.ended.wait()
        if body and proxy.corrupts_upload(request):
            body = body[:-1] + bytes([body[-1] ^ 1])
        passed = {key: value for key, value in self.headers.items() if key.lower() not in proxy.dropped_headers}
        response = exchange(proxy.store_port, self.command, self.path, passed, body)
        proxy.answered.append(request)
        if fault is Fault.HOLD_RESPONSE:
            trouble.ended.wait()
        self._respond(*response, fault)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _serve

    def _respond(self, status: int, headers: list[tuple[str, str]], body: bytes, fault: Fault | None) -> None:
        kept = {key.lower(): value for key, value in headers if key.lower() != "transfer-encoding"}
        self.send_response_only(status)
        for key, value in ({"content-length": str(len(body))} | kept).items():
            self.send_header(key, value)
        self.end_headers()
        if fault is Fault.CUT:
            body, self.close_connection = body[: len(body) // 2], True
        if fault is Fault.CORRUPT and body:
            body = body[:-1] + bytes([body[-1] ^ 1])
        if self.command != "HEAD":
            self.wfile.write(body)
