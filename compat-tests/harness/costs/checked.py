"""Batches for topics with schema validation. The broker runs no registry, but loads the schemas."""

import json
from collections.abc import Iterator

import zstandard

from harness.costs.bombs import MIB
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.raw import build_batch, resealed, varint

IDS, PAYLOADS = "checked-ids", "checked-payloads"
ROWS = {IDS: "Produce, ids checked", PAYLOADS: "Produce, payloads checked"}
_CONFIGS = {IDS: "confluent.value.schema.validation", PAYLOADS: "ottla.value.payload.validation"}
_WIDE = {"type": "record", "name": "Wide", "fields": [{"name": f"f{at}", "type": "int"} for at in range(20_000)]}
#: The formats and texts of the schemas, by id.
_SCHEMAS = {
    1: ("AVRO", '{"type": "array", "items": "null"}'),
    2: ("AVRO", '{"type": "array", "items": "int"}'),
    3: ("PROTOBUF", 'syntax = "proto3"; message M { repeated M inner = 1; }'),
    4: ("JSON", '{"items": {"anyOf": [{"type": "string"}, {"minimum": 0}]}}'),
    5: ("AVRO", json.dumps(_WIDE)),
}
#: The most bytes of a payload, so that a run stays short.
_PAYLOAD = 4 * MIB


def create(connection: Connection) -> None:
    """Creates both topics, and stores their schemas as another registry does."""
    topics = {name: {key: "true"} for name, key in _CONFIGS.items()} | {"_schemas": {"cleanup.policy": "compact"}}
    for name, config in topics.items():
        assert connection.ask(*requests.create_topic(4, name, [[1]], config))["Topics"][0]["ErrorCode"] == 0
    for name in ROWS:
        for number, (kind, text) in _SCHEMAS.items():
            key = json.dumps({"keytype": "SCHEMA", "subject": f"{name}-value", "version": number, "magic": 1})
            value = json.dumps({"id": number, "schemaType": kind, "schema": text}, separators=(",", ":"))
            written = connection.ask(*requests.produce(8, "_schemas", zstd_batch([value.encode()], key.encode())))
            assert requests.only_partition(written, "_schemas")["ErrorCode"] == 0


def checked(size: int) -> Iterator[tuple[str, str, Request]]:
    """Yields topic, description and request. A batch is valid unless its description says "invalid"."""
    count, items = (size - 200) // 16, min(_PAYLOAD, size * 1000)
    framed = lambda number, payload=b"": b"\0" + number.to_bytes(4) + payload
    batches = [
        (IDS, f"{count} records with one id", build_batch([framed(1)] * count)),
        (IDS, f"{count} invalid records with different ids", build_batch([framed(9 + at) for at in range(count)])),
        (IDS, f"{2 * count} invalid records without an id", zstd_batch([b""] * 2 * count)),
        (PAYLOADS, f"{count} arrays of 1000 nulls", build_batch([framed(1, varint(1000) + b"\0")] * count)),
        (PAYLOADS, f"{items} numbers in Avro", zstd_batch([framed(2, varint(items) + bytes(items + 1))])),
        (PAYLOADS, f"{items // 2} messages in Protobuf", zstd_batch([framed(3, b"\0" + b"\x0a\0" * (items // 2))])),
        (PAYLOADS, f"{count // 8} arrays in JSON", zstd_batch([framed(4, b"[" + b"1," * 200 + b"1]")] * (count // 8))),
        (PAYLOADS, "a record with 20,000 fields", zstd_batch([framed(5, bytes(len(_WIDE["fields"])))])),
    ]
    for topic, text, batch in batches:
        yield topic, text, requests.produce(8, topic, batch, Acks=1)


def zstd_batch(values: list[bytes], key: bytes | None = None) -> bytes:
    """Returns a compressed batch."""
    batch = build_batch(values, attributes=4, key=key)
    return resealed(batch[:61] + zstandard.compress(batch[61:]))
