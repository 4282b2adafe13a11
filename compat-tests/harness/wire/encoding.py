"""The field types and frames of Kafka's protocol, for the schemas and for tests of malformed bytes.

All other code writes a `Request` (connection.py). The lint refuses an import of this module without a `noqa`.
"""

import struct


class Writer:
    """Builds bytes. Every method returns the writer."""

    def __init__(self, data: bytes = b""):
        self.data = data

    def _pack(self, form: str, value: int) -> Writer:
        self.data += struct.pack(form, value)
        return self

    def i8(self, value: int) -> Writer:
        return self._pack(">b", value)

    def i16(self, value: int) -> Writer:
        return self._pack(">h", value)

    def i32(self, value: int) -> Writer:
        return self._pack(">i", value)

    def raw(self, value: bytes) -> Writer:
        self.data += value
        return self

    def string(self, value: str | None) -> Writer:
        """Writes a nullable string with a two-byte length."""
        return self.i16(-1) if value is None else self.i16(len(value.encode())).raw(value.encode())

    def uvarint(self, value: int) -> Writer:
        while value > 127:
            self.data += bytes([value & 127 | 128])
            value >>= 7
        self.data += bytes([value])
        return self

    def compact_string(self, value: str | None) -> Writer:
        return self.uvarint(0) if value is None else self.uvarint(len(value.encode()) + 1).raw(value.encode())

    def tags(self) -> Writer:
        """Writes an empty tag section."""
        return self.uvarint(0)


class Reader:
    """Parses bytes. Reading past the end is an error. `done` is true if everything was read."""

    def __init__(self, data: bytes):
        self.data, self.at = data, 0

    def take(self, count: int) -> bytes:
        if self.at + count > len(self.data):
            raise ValueError(f"needs {count} bytes at {self.at}, has {len(self.data)}: {self.data[:200].hex()}")
        self.at += count
        return self.data[self.at - count : self.at]

    def i8(self) -> int:
        return struct.unpack(">b", self.take(1))[0]

    def i16(self) -> int:
        return struct.unpack(">h", self.take(2))[0]

    def i32(self) -> int:
        return struct.unpack(">i", self.take(4))[0]

    def string(self) -> str | None:
        length = self.i16()
        return None if length < 0 else self.take(length).decode()

    def uvarint(self) -> int:
        value = shift = 0
        while True:
            byte = self.take(1)[0]
            value |= (byte & 127) << shift
            if byte < 128:
                return value
            shift += 7

    def tags(self) -> dict[int, bytes]:
        found = {}
        for _ in range(self.uvarint()):
            tag = self.uvarint()
            found[tag] = self.take(self.uvarint())
        return found

    @property
    def done(self) -> bool:
        return self.at == len(self.data)


def request_frame(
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
