"""Kafka's message schemas: encodes and decodes every request and response in every version.

The schemas are JSON files in Kafka's own jar, which `compat-tests/setup` downloads. A message is a dict by field name.
Missing fields of a request get the schema's default. A name that the schema lacks in every version is an error.
"""

import base64
import json
import re
import struct
import zipfile
from dataclasses import dataclass, field
from functools import cache

from harness import settings
from harness.wire.encoding import Reader, Writer  # noqa: TID251

_JAR = settings.CACHE / "kafka" / settings.KAFKA_BROKER_VERSION / f"kafka-clients-{settings.KAFKA_BROKER_VERSION}.jar"
_FIXED = {"int8": ">b", "int16": ">h", "uint16": ">H", "int32": ">i", "uint32": ">I", "int64": ">q", "float64": ">d"}
NO_ID = "AAAAAAAAAAAAAAAAAAAAAA"


@dataclass(frozen=True)
class Versions:
    """A range of versions. The schemas write it as `3`, `2+`, `0-4` or `none`."""

    first: int
    last: int

    @classmethod
    def parse(cls, text: str | None) -> Versions:
        if text is None or text == "none":
            return cls(1, 0)
        first, _, last = text.partition("-")
        return cls(int(first.rstrip("+")), int(last) if last else 32767 if text.endswith("+") else int(first))

    def __contains__(self, version: int) -> bool:
        return self.first <= version <= self.last


@dataclass(frozen=True)
class Field:
    """A field of a message, for all versions."""

    name: str
    kind: str
    versions: Versions
    nullable: Versions
    tagged: Versions
    tag: int
    default: object
    entity: str | None
    fields: tuple[Field, ...] = field(repr=False)

    @property
    def is_array(self) -> bool:
        return self.kind.startswith("[]")

    @property
    def item(self) -> str:
        """Returns the type of an array's elements, or the type itself."""
        return self.kind.removeprefix("[]")


@dataclass(frozen=True)
class Message:
    """A request or a response."""

    name: str
    key: int
    valid: Versions
    flexible: Versions
    fields: tuple[Field, ...] = field(repr=False)

    def encode(self, version: int, body: dict) -> bytes:
        """Encodes a body. `_tags` of a struct has more tagged fields, which need not be in the schema."""
        out = Writer()
        _write_struct(out, self.fields, version, version in self.flexible, body)
        return out.data

    def decode(self, version: int, reader: Reader) -> dict:
        """Decodes a body. Bytes after its end are an error, as they are for a client."""
        body = _read_struct(reader, self.fields, version, version in self.flexible)
        if not reader.done:
            raise ValueError(f"{self.name} version {version}: {len(reader.data) - reader.at} bytes are left over")
        return body


@cache
def messages(api: str) -> tuple[Message, Message]:
    """Returns the request and the response of an API by its name in Kafka, for example `Fetch`."""
    return message(f"{api}Request"), message(f"{api}Response")


@cache
def message(name: str) -> Message:
    """Returns any message by its name in Kafka, for example `ConsumerProtocolAssignment`."""
    return _load(_jar().read(f"common/message/{name}.json").decode())


@cache
def api_names() -> dict[int, str]:
    """Returns the name of each API by its key."""
    names = filter(None, (re.fullmatch(r"common/message/(\w+)Request\.json", path) for path in _jar().namelist()))
    return {int(re.search(rb'"apiKey":\s*(\d+)', _jar().read(name[0]))[1]): name[1] for name in names}


@cache
def _jar() -> zipfile.ZipFile:
    return zipfile.ZipFile(_JAR)


def _load(text: str) -> Message:
    raw = json.loads(re.sub(r"^\s*//.*$", "", text, flags=re.M))
    shared = {struct["name"]: struct["fields"] for struct in raw.get("commonStructs", [])}
    valid = Versions.parse(raw["validVersions"])
    if raw.get("latestVersionUnstable"):
        valid = Versions(valid.first, valid.last - 1)
    return Message(
        raw["name"],
        raw.get("apiKey", -1),
        valid,
        Versions.parse(raw.get("flexibleVersions")),
        _fields(raw["fields"], shared),
    )


def _fields(raw: list[dict], shared: dict[str, list]) -> tuple[Field, ...]:
    return tuple(
        Field(
            one["name"],
            one["type"],
            Versions.parse(one["versions"]),
            Versions.parse(one.get("nullableVersions")),
            Versions.parse(one.get("taggedVersions")),
            one.get("tag", -1),
            one.get("default"),
            one.get("entityType"),
            _fields(one.get("fields") or shared.get(one["type"].removeprefix("[]"), []), shared),
        )
        for one in raw
    )


# ---- encoding


def _write_struct(out: Writer, fields: tuple[Field, ...], version: int, flexible: bool, body: dict) -> None:
    if unknown := body.keys() - {each.name for each in fields} - {"_tags"}:
        raise KeyError(f"{sorted(unknown)} are not among the fields {[each.name for each in fields]}")
    tagged = {}
    for each in fields:
        if version not in each.versions:
            continue
        if version not in each.tagged:
            _write(out, each, version, flexible, body[each.name] if each.name in body else default(each))
        elif each.name in body:
            value = Writer()
            _write(value, each, version, flexible, body[each.name])
            tagged[each.tag] = value.data
    if flexible:
        tagged |= {int(tag): data.encode("latin-1") for tag, data in body.get("_tags", {}).items()}
        out.uvarint(len(tagged))
        for tag, data in sorted(tagged.items()):
            out.uvarint(tag).uvarint(len(data)).raw(data)


def default(each: Field):
    """Returns the default value of a field."""
    if each.default == "null":
        return None
    if each.is_array:
        return []
    if each.fields:
        return {}
    if each.kind in ("string", "bytes", "records"):
        return each.default or ""
    if each.kind == "uuid":
        return NO_ID
    if each.kind == "bool":
        return str(each.default).lower() == "true"
    if each.kind == "float64":
        return float(each.default or 0)
    return int(str(each.default or 0), 0)


def _write(out: Writer, each: Field, version: int, flexible: bool, value) -> None:
    if each.is_array:
        _write_length(out, each, flexible, value, ">i")
        for item in value or []:
            _write_item(out, each, version, flexible, item)
    else:
        _write_item(out, each, version, flexible, value)


def _write_item(out: Writer, each: Field, version: int, flexible: bool, value) -> None:
    kind = each.item
    if kind in _FIXED:
        out.raw(struct.pack(_FIXED[kind], value))
    elif kind == "bool":
        out.i8(int(value))
    elif kind == "uuid":
        out.raw(base64.urlsafe_b64decode(value + "=="))
    elif kind in ("string", "bytes", "records"):
        form = "utf-8" if kind == "string" else "latin-1"
        data = value.encode(form, "surrogateescape") if isinstance(value, str) else value  # see steps.py
        _write_length(out, each, flexible, data, ">h" if kind == "string" else ">i")
        out.raw(data or b"")
    else:
        if not each.is_array and version in each.nullable:
            out.i8(-1 if value is None else 1)
        if value is not None:
            _write_struct(out, each.fields, version, flexible, value)


def _write_length(out: Writer, each: Field, flexible: bool, value, form: str) -> None:
    if flexible:
        out.uvarint(0 if value is None else len(value) + 1)
    else:
        out.raw(struct.pack(form, -1 if value is None else len(value)))


# ---- decoding


def _read_struct(reader: Reader, fields: tuple[Field, ...], version: int, flexible: bool) -> dict:
    here = [each for each in fields if version in each.versions]
    body = {each.name: _read(reader, each, version, flexible) for each in here if version not in each.tagged}
    if flexible:
        by_tag = {each.tag: each for each in here if version in each.tagged}
        for tag, data in reader.tags().items():
            each = by_tag.get(tag)
            body[each.name if each else f"tag {tag}"] = _read(Reader(data), each, version, flexible) if each else data
    return body


def _read(reader: Reader, each: Field, version: int, flexible: bool):
    if not each.is_array:
        return _read_item(reader, each, version, flexible)
    count = _read_length(reader, flexible, ">i")
    return None if count < 0 else [_read_item(reader, each, version, flexible) for _ in range(count)]


def _read_item(reader: Reader, each: Field, version: int, flexible: bool):
    kind = each.item
    if kind in _FIXED:
        return struct.unpack(_FIXED[kind], reader.take(struct.calcsize(_FIXED[kind])))[0]
    if kind == "bool":
        return reader.i8() != 0
    if kind == "uuid":
        return base64.urlsafe_b64encode(reader.take(16)).decode().rstrip("=")
    if kind in ("string", "bytes", "records"):
        length = _read_length(reader, flexible, ">h" if kind == "string" else ">i")
        data = None if length < 0 else reader.take(length)
        return data.decode() if data is not None and kind == "string" else data
    if not each.is_array and version in each.nullable and reader.i8() < 0:
        return None
    return _read_struct(reader, each.fields, version, flexible)


def _read_length(reader: Reader, flexible: bool, form: str) -> int:
    return reader.uvarint() - 1 if flexible else struct.unpack(form, reader.take(struct.calcsize(form)))[0]
