"""Requests and connections: `Connection(broker).ask("Metadata", 12, {"Topics": None})["Brokers"]`."""

import socket
import ssl
import struct
from collections import deque, namedtuple
from typing import NamedTuple

from harness import settings
from harness.wire.encoding import Reader, request_frame  # noqa: TID251
from harness.wire.schema import messages

#: The address of a listener. `login` has librdkafka's settings for TLS and PLAIN, if the listener needs them.
Place = namedtuple("Place", "host port login", defaults=[None])
_UNSUPPORTED_VERSION = b"\0\x23"


class Request(NamedTuple):
    """A request with the names of Kafka's schemas. Missing fields get their default. Malformed bodies are bytes."""

    api: str
    version: int
    body: dict | bytes = {}

    def encoded(self) -> bytes:
        """Returns the bytes of the body."""
        return self.body if isinstance(self.body, bytes) else messages(self.api)[0].encode(self.version, self.body)

    def frame(self, correlation: int = 1, client_id: str | None = "wire") -> bytes:
        """Returns the length, the header and the body."""
        schema = messages(self.api)[0]
        header = 2 if self.version in schema.flexible else 1
        return request_frame(schema.key, self.version, correlation, self.encoded(), header=header, client=client_id)

    def response(self, frame: bytes, correlation: int) -> dict:
        """Decodes the response. Raises a ValueError for another correlation id, and for missing or extra bytes."""
        schema, reader, version = messages(self.api)[1], Reader(frame), self.version
        if reader.i32() != correlation:
            raise ValueError(f"the response to {self.api} version {version} has the wrong correlation id")
        if self.api == "ApiVersions":
            # All clients must be able to read this response. Its header has no tags, and a refusal has version 0.
            version = 0 if frame[4:6] == _UNSUPPORTED_VERSION else version
        elif version in schema.flexible:
            reader.tags()
        return schema.decode(version, reader)

    @property
    def has_response(self) -> bool:
        """True except for Produce with acks=0."""
        return self.api != "Produce" or isinstance(self.body, bytes) or self.body.get("Acks", 0) != 0


def _connect(address: tuple[str, int], timeout: float, source: str) -> socket.socket:
    """Opens a TCP connection. If the broker resets it at once, the first read reports that, and never this call.

    The reset races with the return of `connect`, so a test could otherwise see it in either place.
    """
    try:
        connected = socket.create_connection(address, timeout=timeout, source_address=(source, 0))
    except ConnectionResetError:
        # Closing a socket with unread data resets its peer.
        reset, peer = socket.socketpair()
        reset.send(b"unread")
        peer.close()
        return reset
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connected


class Connection:
    """A TCP connection to a broker or a Place. With a `login`, it uses TLS, SASL or both."""

    def __init__(
        self,
        broker,
        timeout: float = settings.PATIENCE,
        *,
        port: int | None = None,
        source: str = "",
        client_id: str | None = "wire",
    ):
        """`port` is another one of the broker's ports. `source` is the address that the broker sees."""
        address = (broker.host, port or broker.port)
        self.socket = _connect(address, timeout, source)
        self.client_id, self.correlation = client_id, 0
        self._waiting: deque[tuple[Request, int]] = deque()
        if login := getattr(broker, "login", None):
            self._authenticate(broker.host, login)

    def _start_tls(self, host: str, login: dict[str, str]) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(login["ssl.ca.location"])
        if "ssl.key.location" in login:
            context.load_cert_chain(login["ssl.certificate.location"], login["ssl.key.location"])
        self.socket = context.wrap_socket(self.socket, server_hostname=host)

    def _authenticate(self, host: str, login: dict[str, str]) -> None:
        if login.get("security.protocol") != "SASL_PLAINTEXT":
            self._start_tls(host, login)
        if "sasl.mechanism" in login:
            assert self.ask("SaslHandshake", 1, {"Mechanism": "PLAIN"})["ErrorCode"] == 0
            token = "\0".join(["", login["sasl.username"], login["sasl.password"]])
            assert self.ask("SaslAuthenticate", 0, {"AuthBytes": token.encode()})["ErrorCode"] == 0

    def ask(self, *request) -> dict:
        """Sends a request and returns its response. The arguments are those of `Request`."""
        self.send(Request(*request))
        return self.response()

    def send(self, *requests: Request) -> None:
        """Sends requests in one write, without waiting for responses."""
        frames = []
        for request in requests:
            self.correlation += 1
            frames.append(request.frame(self.correlation, self.client_id))
            if request.has_response:
                self._waiting.append((request, self.correlation))
        self.write(b"".join(frames))

    def response(self) -> dict:
        """Returns the response to the oldest request that still waits for one."""
        frame = self.receive()
        request, correlation = self._waiting.popleft()
        assert frame is not None, f"the broker closed the connection after {request.api} version {request.version}"
        return request.response(frame, correlation)

    def write(self, data: bytes) -> None:
        """Sends bytes. If the broker has closed the connection, only the next read notices it."""
        try:
            self.socket.sendall(data)
        except BrokenPipeError, ConnectionResetError:
            pass

    def receive(self) -> bytes | None:
        """Returns the next frame without its length, or None if the broker closed the connection."""
        size = self._exactly(4)
        return None if size is None else self._exactly(struct.unpack(">i", size)[0])

    def _exactly(self, count: int) -> bytes | None:
        data = b""
        while len(data) < count:
            try:
                piece = self.socket.recv(count - len(data))
            except ConnectionResetError:
                piece = b""
            if not piece:
                assert not data, f"the connection was closed in the middle of a frame, {len(data)} of {count} bytes"
                return None
            data += piece
        return data

    def closed(self) -> bool:
        """Waits until the broker closes the connection. Returns False if it sends something instead."""
        return self.receive() is None

    def close(self) -> None:
        self.socket.close()

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_) -> None:
        self.close()
