"""A minimal implementation of Kafka's protocol for the wire tests: sockets, frames and the needed field types."""

import socket
import ssl
import struct
from collections import namedtuple

from harness import settings

SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
#: The address of a listener. `login` has librdkafka's settings for TLS and PLAIN, if the listener needs them.
Place = namedtuple("Place", "host port login", defaults=[None])


class Writer:
    """Builds bytes. Every method returns the writer."""

    def __init__(self, data: bytes = b""):
        self.data = data

    def _pack(self, form: str, value: int) -> "Writer":
        self.data += struct.pack(form, value)
        return self

    def i8(self, value: int) -> "Writer":
        return self._pack(">b", value)

    def i16(self, value: int) -> "Writer":
        return self._pack(">h", value)

    def i32(self, value: int) -> "Writer":
        return self._pack(">i", value)

    def i64(self, value: int) -> "Writer":
        return self._pack(">q", value)

    def raw(self, value: bytes) -> "Writer":
        self.data += value
        return self

    def string(self, value: str | None) -> "Writer":
        """Writes a nullable string with a two-byte length."""
        return self.i16(-1) if value is None else self.i16(len(value.encode())).raw(value.encode())

    def bytes(self, value: bytes | None) -> "Writer":
        """Writes nullable bytes with a four-byte length."""
        return self.i32(-1) if value is None else self.i32(len(value)).raw(value)

    def uvarint(self, value: int) -> "Writer":
        while value > 127:
            self.data += bytes([value & 127 | 128])
            value >>= 7
        self.data += bytes([value])
        return self

    def compact_string(self, value: str | None) -> "Writer":
        return self.uvarint(0) if value is None else self.uvarint(len(value.encode()) + 1).raw(value.encode())

    def tags(self) -> "Writer":
        """Writes an empty tag section."""
        return self.uvarint(0)


class Reader:
    """Parses bytes. Reading past the end is an error. `done` is true if everything was read."""

    def __init__(self, data: bytes):
        self.data, self.at = data, 0

    def take(self, count: int) -> bytes:
        assert self.at + count <= len(self.data), (
            f"needs {count} bytes at {self.at}, has {len(self.data)}: {self.data[:200].hex()}"
        )
        self.at += count
        return self.data[self.at - count : self.at]

    def i8(self) -> int:
        return struct.unpack(">b", self.take(1))[0]

    def i16(self) -> int:
        return struct.unpack(">h", self.take(2))[0]

    def i32(self) -> int:
        return struct.unpack(">i", self.take(4))[0]

    def i64(self) -> int:
        return struct.unpack(">q", self.take(8))[0]

    def string(self) -> str | None:
        length = self.i16()
        return None if length < 0 else self.take(length).decode()

    def bytes(self) -> bytes | None:
        length = self.i32()
        return None if length < 0 else self.take(length)

    def uvarint(self) -> int:
        value = shift = 0
        while True:
            byte = self.take(1)[0]
            value |= (byte & 127) << shift
            if byte < 128:
                return value
            shift += 7

    def compact_string(self) -> str | None:
        length = self.uvarint()
        return None if length == 0 else self.take(length - 1).decode()

    def compact_count(self) -> int:
        """Reads the length of a compact array."""
        return self.uvarint() - 1

    def tags(self) -> dict[int, bytes]:
        found = {}
        for _ in range(self.uvarint()):
            tag = self.uvarint()
            found[tag] = self.take(self.uvarint())
        return found

    @property
    def done(self) -> bool:
        return self.at == len(self.data)


def request(
    key: int, version: int, correlation: int, body: bytes = b"", *, header: int = 1, client: str | None = "wire"
) -> bytes:
    """Returns a request with its length. Header version 2 has an empty tag section."""
    head = Writer().i16(key).i16(version).i32(correlation).string(client)
    if header == 2:
        head.tags()
    return frame(head.data + body)


def frame(payload: bytes) -> bytes:
    """Returns the payload after its length."""
    return struct.pack(">i", len(payload)) + payload


class Connection:
    """A TCP connection to a broker or a Place. With a `login`, it uses TLS and authenticates."""

    def __init__(self, broker, timeout: float = settings.PATIENCE, *, port: int | None = None, source: str = ""):
        """`port` is another one of the broker's ports. `source` is the address that the broker sees."""
        address = (broker.host, port or broker.port)
        self.socket = socket.create_connection(address, timeout=timeout, source_address=(source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.correlation = 0
        if login := getattr(broker, "login", None):
            self._log_in(broker.host, login)

    def _log_in(self, host: str, login: dict[str, str]) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(login["ssl.ca.location"])
        if "ssl.key.location" in login:
            context.load_cert_chain(login["ssl.certificate.location"], login["ssl.key.location"])
        self.socket = context.wrap_socket(self.socket, server_hostname=host)
        if "sasl.mechanism" in login:
            assert self.call(SASL_HANDSHAKE, 1, Writer().string("PLAIN").data).i16() == 0
            token = "\0".join(["", login["sasl.username"], login["sasl.password"]])
            assert self.call(SASL_AUTHENTICATE, 0, Writer().bytes(token.encode()).data).i16() == 0

    def send(self, data: bytes) -> None:
        """Sends bytes. If the broker has closed the connection, only the next read notices it."""
        try:
            self.socket.sendall(data)
        except (BrokenPipeError, ConnectionResetError):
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

    def call(self, key: int, version: int, body: bytes = b"", *, header: int = 1, response_header: int = 0) -> Reader:
        """Sends a request, waits for the response, checks the correlation id, and returns a reader of the body."""
        self.correlation += 1
        self.send(request(key, version, self.correlation, body, header=header))
        answer = self.receive()
        assert answer is not None, f"the broker closed the connection after API {key} version {version}"
        reader = Reader(answer)
        assert reader.i32() == self.correlation
        if response_header == 1:
            reader.tags()
        return reader

    def closed(self) -> bool:
        """Waits until the broker closes the connection. Returns False if it sends something instead."""
        return self.receive() is None

    def silent(self) -> bool:
        """True if nothing arrived before the response to a request that is sent now."""
        return self.call(18, 0) is not None

    def close(self) -> None:
        self.socket.close()

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, *_) -> None:
        self.close()
