"""Random pairs of Avro schemas. The second is mostly a small change of the first, and some are invalid."""

import copy
import json
import random
import re

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
SPACES = ["", "shop", "shop", "shop.eu"]
# A string that begins with # becomes a number with these digits. Java 17 and later print all of them alike.
NUMBERS = ["#1", "#-0", "#1.50", "#1e3", "#-2.5E-4", "#0.001", "#12345678.9", "#9999999.0", "#-0.0", "#4294967296"]
TEXTS = ["", "text", 'a "b" \\ // c /* d */', "\x01\x1f\x7f\n\t", "ö€😀"]
VALUES = [None, True, [], {}, ["#1.0", {"b": "#2e0", "a": None}], *NUMBERS, *TEXTS]
PROPERTIES = ["avro.java.string", "connect.name", "b", "a", "logicalType", "scale", "doc", "size", "default"]
LOGICAL_TYPES = [
    {"type": "bytes", "scale": 2, "precision": 9, "logicalType": "decimal"},
    {"type": "bytes", "logicalType": "decimal", "precision": 9},
    {"type": "long", "logicalType": "timestamp-millis"},
    {"type": "long", "logicalType": "timestamp-micros"},
    {"type": "int", "logicalType": "date"},
    {"type": "string", "logicalType": "uuid"},
]
# The references, each after those that it uses, and the names that they define.
REFERENCES = {
    "lib.Money": '{"type":"record","name":"Money","namespace":"lib","fields":'
    '[{"name":"unit","type":{"type":"enum","name":"Unit","symbols":["A","B"]},"default":"A"}]}',
    "shop.Price": '{"type":"record","name":"Price","namespace":"shop","fields":'
    '[{"name":"net","type":["null","lib.Money"],"default":null}]}',
}
REFERENCED_TYPES = {"lib.Money": {"unit": "B"}, "lib.Unit": "B", "shop.Price": {}}
NO_VALUE = object()


def pair(seed: int) -> dict:
    """Returns `references`, which is empty or has the texts of REFERENCES, and the two `texts`."""
    rng = random.Random(seed)
    has_references = rng.random() < 0.2
    maker = _Maker(rng, dict(REFERENCED_TYPES) if has_references else {})
    first, _ = maker.record("", 3) if rng.random() < 0.7 else maker.any("", 3)
    second = [copy.deepcopy(first) if rng.random() < 0.95 else _Maker(rng, {}).any("", 2)[0]]
    for _ in range(rng.choice([1, 1, 2, 3])):
        maker.change(*rng.choice(list(_places(second, 0))))
    references = list(REFERENCES.values()) if has_references else []
    return {"references": references, "texts": [_text(rng, first), _text(rng, second[0])]}


def _text(rng: random.Random, schema) -> str:
    text = json.dumps(schema, indent=rng.choice([None, 1]), ensure_ascii=rng.random() < 0.5)
    return rng.choice(["", "", "// a comment\n", '/* " */ ']) + re.sub(r'"#([^"]*)"', r"\1", text)


def _places(owner, key):
    """Yields the owner and key of a type, and of each type in it."""
    yield owner, key
    schema = owner[key]
    if isinstance(schema, list):
        for index in range(len(schema)):
            yield from _places(schema, index)
    elif isinstance(schema, dict):
        for content in ("items", "values"):
            if content in schema:
                yield from _places(schema, content)
        for field in schema.get("fields", []):
            yield from _places(field, "type")


class _Maker:
    """Its methods return a type, and a value that can be the type's default or is NO_VALUE."""

    def __init__(self, rng: random.Random, known: dict):
        self.rng = rng
        self.known = known
        self.count = 0

    def any(self, space: str, depth: int, may_be_union: bool = True):
        makers = [self.primitive] * 4 + [self.enum, self.fixed, self.by_name, self.by_name]
        if depth > 0:
            makers += [self.record, self.record, self.collection] + [self.union] * 3 * may_be_union
        return self.rng.choice(makers)(space, depth)

    def primitive(self, *_):
        rng = self.rng
        word = rng.choice(PRIMITIVES)
        schema = rng.choice([word, word, self.decorated({"type": word}), dict(rng.choice(LOGICAL_TYPES))])
        numbers = {"int": [0, -7], "long": [1, 2**40], "float": NUMBERS, "double": NUMBERS}
        values = {"null": [None], "boolean": [False], **numbers}
        return schema, rng.choice(values.get(schema if isinstance(schema, str) else schema["type"], TEXTS))

    def by_name(self, space: str, _):
        if not self.known:
            return self.primitive()
        full = self.rng.choice(list(self.known))
        name = self.rng.choice([full, full.removeprefix(f"{space}.")])
        return (name if self.rng.random() < 0.9 else {"type": name, "a": 1}), self.known[full]

    def enum(self, space: str, _):
        schema, full = self.named("enum", space)
        schema["symbols"] = self.rng.sample("ABCD", self.rng.randint(1, 4))
        schema.pop("default", None)
        if self.rng.random() < 0.3:
            schema["default"] = schema["symbols"][-1]
        self.known[full] = schema["symbols"][0]
        return schema, self.known[full]

    def fixed(self, space: str, _):
        schema, full = self.named("fixed", space)
        schema["size"] = self.rng.randint(0, 4)
        self.known[full] = "x" * schema["size"]
        return schema, self.known[full]

    def collection(self, space: str, depth: int):
        content, value = self.any(space, depth - 1)
        values = [] if value is NO_VALUE else [value]
        if self.rng.random() < 0.5:
            return self.decorated({"type": "array", "items": content}), values
        return self.decorated({"values": content, "type": "map"}), dict(zip("k", values))

    def union(self, space: str, depth: int):
        branches = [self.any(space, depth - 1, False) for _ in range(self.rng.choice([1, 1, 2, 3]))]
        if self.rng.random() < 0.5 and all(schema != "null" for schema, _ in branches):
            branches.insert(self.rng.randint(0, 1), ("null", None))
        return [schema for schema, _ in branches], self.rng.choice(branches)[1]

    def record(self, space: str, depth: int):
        schema, full = self.named(self.rng.choice(["record"] * 9 + ["error"]), space)
        self.known[full] = NO_VALUE
        names = self.rng.sample("abcdef", self.rng.randint(0, 4))
        made = [self.field(name, full.rpartition(".")[0], depth - 1) for name in names]
        schema["fields"] = [field for field, _ in made]
        values = {field["name"]: value for field, value in made if "default" not in field or self.rng.random() < 0.5}
        self.known[full] = NO_VALUE if NO_VALUE in values.values() else values
        return schema, self.known[full]

    def field(self, name: str, space: str, depth: int):
        schema, value = self.any(space, depth)
        field = self.decorated({"type": schema, "name": name})
        field.pop("default", None)
        if value is not NO_VALUE and self.rng.random() < 0.5:
            field["default"] = value
        if self.rng.random() < 0.1:
            field["order"] = self.rng.choice(["ascending", "Descending", "ignore"])
        if self.rng.random() < 0.1:
            field["aliases"] = self.rng.choices(["z", "y", "no name"], k=self.rng.randint(0, 3))
        return field, value

    def named(self, word: str, space: str) -> tuple[dict, str]:
        """Returns the start of a definition, and its full name."""
        rng = self.rng
        self.count += 1
        name = f"T{self.count}" if rng.random() < 0.95 else rng.choice(["T1", "map", "int"])
        other = rng.choice(SPACES)
        dotted = {"name": f"{other}.{name}", "namespace": "ignored"}
        naming, space = rng.choice(
            [({"name": name}, space), ({"namespace": other, "name": name}, other), (dotted, other)]
        )
        if rng.random() < 0.15:
            naming["aliases"] = rng.choices(["Z", "Y", "shop.Z", "old.X", "enum"], k=rng.randint(0, 3))
        return self.decorated({"type": word, **naming}), f"{space}.{name}".lstrip(".")

    def decorated(self, schema: dict) -> dict:
        """Returns a type or a field with some properties."""
        keys = self.rng.sample(PROPERTIES, self.rng.choice([0, 0, 0, 1, 3]))
        return {key: self.rng.choice(VALUES) for key in keys} | schema

    def change(self, owner, key) -> None:
        """Changes the type `owner[key]`."""
        rng, schema = self.rng, owner[key]
        if rng.random() < 0.2 or not isinstance(schema, list) and not (isinstance(schema, dict) and "name" in schema):
            other = self.any("", 1)[0]
            owner[key] = rng.choice([other, ["null", schema], [schema, other], rng.choice(PRIMITIVES[2:])])
        elif isinstance(schema, list):
            self.change_list(schema, self.any("", 1)[0])
        elif rng.random() < 0.3:
            self.rename(schema, rng.choice(["New", "New", "other.New", "T1", "T2", "a-b", "ö", "1a", "a..b"]))
        elif rng.random() < 0.15:
            schema["namespace"] = rng.choice([*SPACES, "no-space", None])
        elif "symbols" in schema:
            self.change_list(schema["symbols"], rng.choice("ADE-"))
        elif "fields" not in schema:
            schema["size"] = rng.choice([1, 2, 3, -1, "#2.0", "2"])
        elif schema["fields"] and rng.random() < 0.4:
            self.change_field(rng.choice(schema["fields"]))
        else:
            self.change_list(schema["fields"], self.field(rng.choice("aghi"), "", 1)[0])

    def change_list(self, items: list, new) -> None:
        what = self.rng.choice(["add", "add", "remove", "remove", "shuffle"])
        if what == "shuffle":
            self.rng.shuffle(items)
        elif what == "remove" and items:
            items.pop(self.rng.randrange(len(items)))
        else:
            items.insert(self.rng.randint(0, len(items)), new)

    def change_field(self, field: dict) -> None:
        if self.rng.random() < 0.6:
            self.rename(field, self.rng.choice("agggh-"))
        else:
            field["default"] = self.rng.choice([*VALUES, "NaN", " 1.5f"])

    def rename(self, named: dict, name: str) -> None:
        old = named["name"]
        named["name"] = name
        if self.rng.random() < 0.7:
            named["aliases"] = [old, *self.rng.choice([[], [], [], ["b"]])]
