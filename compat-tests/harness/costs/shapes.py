"""Builds expensive, valid requests from the schemas. A shape is a typical request with one field made as large as
possible."""

import base64
import itertools
import string
import struct
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cache
from typing import NamedTuple

from harness.costs.checked import ROWS, checked
from harness.costs.special import special
from harness.costs.values import FOR_REAL, NO_MEMBER, VARIANTS, Known, Usual, empty, existing
from harness.wire.connection import Connection, Request
from harness.wire.encoding import Writer  # noqa: TID251
from harness.wire.schema import NO_ID, Field, api_names, messages

#: The largest body. With its header, a request has at most 100 kB.
SIZE = 99_900
#: Patterns as a piece and its repetitions: short ones pass a limit of the length, but are large when compiled.
_PATTERNS = [
    *((r"\p{Any}", count) for count in (2, 30, 4000)),
    (r"\pL{10}", 2),
    ("[Ā-Ӿ]", 500),
    (r"\w{200}", 4),
    (r"(.*a?){500}", 2),
]
#: Values that stand for a name in an encoded item, by type.
_MARKS = {"string": "@#@", "int32": 0x7A5B3C1D, "int64": 0x7A5B3C1D, "uuid": "QCNA" + "B" * 17 + "A"}
_NAMES = ["".join(name).encode() for name in itertools.product(string.ascii_lowercase + string.digits, repeat=3)]
_REAL = ", not only validated"

#: The fields from the body down to one field.
Path = tuple[Field, ...]


class Shape(NamedTuple):
    """A request, and how it was made."""

    text: str
    request: Request
    #: The limit with which it was built, in bytes.
    size: int = SIZE
    #: The name of its row in the table, if that is not the API.
    row: str = ""


def served(connection: Connection) -> dict[str, range]:
    """Returns the versions of each API that the broker serves. It lists client telemetry only with a subscription."""
    found = {}
    for api in connection.ask("ApiVersions", 0)["ApiKeys"]:
        name = api_names()[api["ApiKey"]]
        valid = messages(name)[0].valid
        found[name] = range(max(api["MinVersion"], valid.first), min(api["MaxVersion"], valid.last) + 1)
    if "Produce" in found:
        found |= dict.fromkeys(["GetTelemetrySubscriptions", "PushTelemetry"], range(1))
    return found


def shapes(api: str, versions: range, known: Known, size: int = SIZE) -> list[Shape]:
    """Returns all shapes of an API. Each size has the same shapes, in the same order."""
    built = [*_from_schema(api, versions, known, size)]
    for text, request in special(api, known, size):
        built.append(Shape(f"v{request.version}: {text}", request._replace(body=request.encoded()), size))
    for topic, text, request in checked(size) if api == "Produce" and known.has_schemas else ():
        built.append(Shape(f"v{request.version}: {text}", request._replace(body=request.encoded()), size, ROWS[topic]))
    # Requests that change or name everything come last, because they may leave no work for the others.
    return sorted(built, key=lambda shape: (shape.text.endswith(_REAL), shape.text.endswith("existing")))


def _from_schema(api: str, versions: range, known: Known, size: int) -> Iterator[Shape]:
    """Yields the shapes of the newest version, and of each older version with other arrays or strings."""
    for variant in VARIANTS.get(api, [{}]):
        seen = set()
        for version in reversed(versions):
            paths = [path for path in _paths(messages(api)[0].fields, version) if _is_large(path[-1])]
            new = [path for path in paths if _name(path) not in seen]
            if not new and version != versions[-1]:
                continue
            seen |= {_name(path) for path in new}
            builder = _Builder(api, Usual(known, version, variant), size)
            # An older version repeats the arrays around a new field, and those beside it.
            beside = {_name(path[:-1]) for path in new if len(path) > 1}
            chosen = [path for path in paths if path in new or path[-1].is_array and path[0].name in beside]
            label = "".join(f", {key}={value}" for key, value in list(variant.items())[:1])
            for text, body in builder.all(chosen):
                yield Shape(f"v{version}{label}: {text}", Request(api, version, body), size)


def _paths(fields: tuple[Field, ...], version: int, above: Path = ()) -> Iterator[Path]:
    for each in fields:
        if version in each.versions and version not in each.tagged:
            yield (*above, each)
            yield from _paths(each.fields, version, (*above, each))


def _is_large(each: Field) -> bool:
    return each.is_array or each.kind in ("string", "bytes", "records")


def _name(path: Path) -> str:
    return ".".join(each.name for each in path)


class _Builder:
    """Builds the shapes of one version. It joins encoded items, because encoding 100,000 of them takes too long."""

    def __init__(self, api: str, usual: Usual, size: int):
        self.schema, self.usual, self.size, self.version = messages(api)[0], usual, size, usual.version
        self.api, self.flexible = api, self.version in self.schema.flexible
        self.long = "n" * min(32_000, size // 4)

    def all(self, paths: list[Path]) -> Iterator[tuple[str, bytes]]:
        yield "usual", self.schema.encode(self.version, self.usual.struct(self.schema.fields))
        for path in paths:
            for text, body in self._arrays(path) if path[-1].is_array else self._strings(path):
                yield f"{_name(path)} {text}", body
        if any(each.name in FOR_REAL and self.version in each.versions for each in self.schema.fields):
            real = self._with(FOR_REAL)
            yield f"usual{_REAL}", self.schema.encode(self.version, real.usual.struct(self.schema.fields))
            for path in (path for path in paths if len(path) == 1 and path[0].is_array):
                for text, body in real._arrays(path):
                    if text.endswith(("distinct", "existing")):
                        yield f"{_name(path)} {text}{_REAL}", body

    def _with(self, values: dict) -> _Builder:
        return _Builder(self.api, replace(self.usual, variant=self.usual.variant | values), self.size)

    def _strings(self, path: Path) -> Iterator[tuple[str, bytes]]:
        each = path[-1]
        if each.kind == "records":
            batch = self.usual.item(each, "")
            count = self.size * 3 // 4 // len(batch)
            yield f"of {count} batches", self._body(path, batch * count)
            return
        yield f"of {len(self.long)} bytes", self._body(path, self.long)
        in_config = each.name == "Value" and self.usual.variant.get("Configs.Name") == "match"
        if in_config or "Pattern" in each.name or "Regex" in each.name:
            for piece, wanted in _PATTERNS:
                count = min(wanted, len(self.long) // len(piece.encode()))
                pattern = "client_id=" * in_config + "(?i)" + piece * count
                yield f"`(?i)` and {count} × `{piece}`", self._body(path, pattern)

    def _arrays(self, path: Path) -> Iterator[tuple[str, bytes]]:
        each = path[-1]
        item = self.usual.item(each, path[-2].name if len(path) > 1 else "")
        same, blank = self._item(each, item), self._item(each, empty(each))
        yield self._fill(path, "times the same", itertools.repeat(same))
        if blank != same:
            yield self._fill(path, "empty", itertools.repeat(blank))
        key = self._key(each, item)
        named = cache(lambda value: self._item(each, item | {key.name: value} if each.fields else value))
        if key:
            yield self._fill(path, "distinct", _distinct(named(_MARKS[key.item]), key.item, self.size))
        if self._body(path, [], self.long) != self._body(path, []):
            items = _distinct(named(_MARKS[key.item]), key.item, self.size) if key else itertools.repeat(same)
            yield self._fill(path, "below a long name", items, self.long)
        if key and (things := existing(key, self.usual.known)):
            yield self._fill(path, "existing", map(named, things))
            # A coordinator may store its id once for each partition.
            beside = [*self.schema.fields, *(one for above in path[:-1] for one in above.fields)]
            for one in beside:
                if (
                    one.kind == "string"
                    and one.entity in ("groupId", "transactionalId")
                    and self.version in one.versions
                ):
                    long = self._with(NO_MEMBER | {one.name.removeprefix("V3AndBelow"): self.long})
                    yield long._fill(path, f"existing, with a long {one.name}", map(named, things))

    def _key(self, each: Field, item) -> Field | None:
        """Returns the field that tells the items of an array apart."""
        if not each.fields:
            return each if each.item in _MARKS else None
        keys = [one for one in each.fields if one.kind in _MARKS and one.name in item]
        return next((one for one in keys if item[one.name] not in (None, NO_ID)), keys[0] if keys else None)

    def _body(self, path: Path, value, name: str = "") -> bytes:
        """Encodes the usual request with a value at a path. `name` replaces the nearest name above that path."""
        for depth in reversed(range(len(path))):
            fields = path[depth - 1].fields if depth else self.schema.fields
            body = self.usual.struct(fields, path[depth - 1].name if depth else "")
            names = [one.name for one in fields if one.kind == "string" and body.get(one.name)]
            if name and names:
                body[names[0]], name = name, ""
            body[path[depth].name] = value
            value = [body] if depth and path[depth - 1].is_array else body
        return self.schema.encode(self.version, value)

    def _item(self, each: Field, value) -> bytes:
        data = replace(self.schema, fields=(each,)).encode(self.version, {each.name: [value]})
        return data[1:-1] if self.flexible else data[4:]

    def _fill(self, path: Path, text: str, items: Iterable[bytes], name: str = "") -> tuple[str, bytes]:
        """Returns the request with as many items as fit. All items have the same length."""
        without, with_one = self._body(path, [], name), self._body(path, [empty(path[-1])], name)
        # The first difference is the last byte of the array's length.
        end = next(at for at, (a, b) in enumerate(zip(without, with_one)) if a != b) + 1
        items = iter(items)
        first = next(items)
        taken = [first, *itertools.islice(items, (self.size - len(without) - 2) // len(first) - 1)]
        if self.flexible:
            start = without[: end - 1] + Writer().uvarint(len(taken) + 1).data
        else:
            start = without[: end - 4] + struct.pack(">i", len(taken))
        return f"{len(taken)} {text}", start + b"".join(taken) + without[end:]


def _distinct(item: bytes, kind: str, size: int) -> Iterator[bytes]:
    """Yields an encoded item with other names or numbers in the place of its mark."""
    if kind.startswith("int"):
        before, _, after = item.partition(struct.pack(">i", _MARKS[kind]))
        return (before + number.to_bytes(4) + after for number in itertools.count())
    mark = _MARKS[kind].encode() if kind == "string" else base64.b64decode(_MARKS[kind][:4])
    before, _, after = item.partition(mark)
    # Each size has other names, because a larger request may have created its own.
    return (before + name + after for name in _NAMES[size // 5 :])
