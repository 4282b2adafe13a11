"""Random pairs of Avro schemas get the same results from the registry as from Apache Avro's Java library.

That library also writes payloads. It must read them after each accepted change, and the broker must accept them.
"""

import json
from collections import Counter

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import SerializationContext

from harness.checks import avro_pairs
from harness.clients.jvm import Jvm
from harness.wire import raw
from harness.wire.connection import Connection

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no registry"), pytest.mark.xdist_group("schemas-avro")]

LONG = pytest.param(range(1000, 4000), marks=[pytest.mark.explore, pytest.mark.timeout(900)])
INVALID_RECORD = 87


@pytest.fixture(scope="module")
def avro(tmp_path_factory):
    """A JVM with Apache Avro. Without limits, a corrupt payload could make it allocate gigabytes."""
    limits = [f"-Dorg.apache.avro.limits.{kind}.maxLength=10000" for kind in ("collectionItems", "bytes", "string")]
    with Jvm("avro", tmp_path_factory.mktemp("avro"), " ".join(limits)) as jvm:
        yield jvm


@pytest.fixture(scope="module")
def references(registry) -> list[dict]:
    """The references to the registered `avro_pairs.REFERENCES`."""
    listed = []
    for name, text in avro_pairs.REFERENCES.items():
        registry.register(name, {"schema": text, "references": listed})
        listed.append({"name": name, "subject": name, "version": 1})
    return listed


def judge(registry, subjects: list[str], bodies: list[dict]) -> list[dict]:
    """Returns the registry's results for a pair, in the form of java/avro/AvroOracle.java."""
    answers = []
    for subject, body in zip(subjects, bodies):
        answer = registry.answered("POST", f"/subjects/{subject}/versions", body)
        if answer.status == 200:
            resolved = registry.get(f"/subjects/{subject}/versions/1?format=resolved")
            answers.append({"stored": answer.body["schema"], "resolved": resolved["schema"]})
        else:
            assert answer.error == (422, 42201), answer
            answers.append({"error": answer.body["message"]})
    if all("stored" in answer for answer in answers):
        for answer, reader, writer in zip(answers, bodies, reversed(subjects)):
            verdict = registry.ok("POST", f"/compatibility/subjects/{writer}/versions/latest", reader)
            answer["reads"] = verdict["is_compatible"]
    return answers


def without_reasons(answers: list[dict]) -> list:
    return ["invalid" if "error" in answer else answer for answer in answers]


@pytest.mark.parametrize("seeds", [range(150), LONG], ids=lambda seeds: str(seeds.start))
def test_judges_and_prints_random_schemas_like_java(registry, avro, references, seeds):
    pairs = [avro_pairs.pair(seed) for seed in seeds]
    expected = json.loads(avro.run("AvroOracle", stdin=json.dumps(pairs)).ok().out)
    for seed, pair, java in zip(seeds, pairs, expected, strict=True):
        bodies = [{"schema": text, "references": references if pair["references"] else []} for text in pair["texts"]]
        ours = judge(registry, [f"first-{seed}", f"second-{seed}"], bodies)
        assert without_reasons(ours) == without_reasons(java), f"seed {seed}: {pair}\nOttla: {ours}\nJava: {java}"

    # The generator must keep producing all three outcomes.
    outcomes = Counter("invalid" if "error" in second else second.get("reads") for _, second in expected)
    assert min(outcomes[outcome] for outcome in ("invalid", True, False)) > len(seeds) / 10, outcomes


def valid_pairs(avro, seeds: range) -> list[list[str]]:
    """Returns the pairs of two valid schemas, each with its references in place."""
    judged = json.loads(avro.run("AvroOracle", stdin=json.dumps([avro_pairs.pair(seed) for seed in seeds])).ok().out)
    return [[one["resolved"] for one in pair] for pair in judged if all("resolved" in one for one in pair)]


def payloads(avro, pairs: list[list[str]]) -> list[list[dict]]:
    """Returns Java's payloads for each writer and reader, in the form of java/avro/AvroPayloads.java."""
    return json.loads(avro.run("AvroPayloads", stdin=json.dumps(pairs)).ok().out)


def is_listed(error: str, reader: str) -> bool:
    """True for the two failures of Java's reader that docs/schemas.md lists, and that cause no warning."""
    return error == "java.lang.StackOverflowError" or ("missing required field" in error and '"aliases"' in reader)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_reads_old_data_in_java_when_a_change_is_accepted(registry, avro):
    accepted = []
    for number, pair in enumerate(valid_pairs(avro, range(2000))):
        for side, (writer, reader) in enumerate([pair, pair[::-1]]):
            subject = f"read-{number}-{side}"
            registry.register(subject, {"schema": writer})
            path = f"/compatibility/subjects/{subject}/versions/latest?verbose=true"
            if registry.ok("POST", path, {"schema": reader}) == {"is_compatible": True, "messages": []}:
                accepted.append([writer, reader])
    listed = 0
    for (writer, reader), written in zip(accepted, payloads(avro, accepted), strict=True):
        errors = [one["error"] for one in written if "error" in one and not one["isCorrupt"]]
        assert all(is_listed(error, reader) for error in errors), f"{errors}\nwriter: {writer}\nreader: {reader}"
        listed += bool(errors)
    assert len(accepted) > 500 and listed < len(accepted) / 50


@pytest.mark.long
@pytest.mark.timeout(900)
def test_judges_payloads_at_the_broker_like_java(broker, registry, avro, topic):
    """Java tolerates some corruption, such as invalid UTF-8, so the broker has to accept only payloads that are exactly
    valid."""
    name = topic(config={"ottla.value.payload.validation": "true"})
    registry.ok("PUT", f"/config/{name}-value", {"compatibility": "NONE"})
    # Serializers write no length if the whole schema is `bytes`, but the library does.
    is_bytes = lambda schema: (schema["type"] if isinstance(schema, dict) else schema) == "bytes"
    schemas = [first for first, _ in valid_pairs(avro, range(1000)) if not is_bytes(json.loads(first))]
    outcomes = Counter()
    with Connection(broker) as connection:
        for schema, written in zip(schemas, payloads(avro, [[one, one] for one in schemas]), strict=True):
            head = b"\0" + registry.register(f"{name}-value", {"schema": schema}).to_bytes(4)
            for one in written:
                code, _ = raw.produce_v8(connection, name, raw.build_batch([head + bytes.fromhex(one["hex"])]), acks=1)
                if not one["isCorrupt"] or one.get("isExact"):
                    assert code == 0, f"{one}\n{schema}"
                elif "error" in one:
                    assert code == INVALID_RECORD, f"{one}\n{schema}"
                outcomes[one["isCorrupt"], code] += 1
    assert min(outcomes[True, 0], outcomes[True, INVALID_RECORD], outcomes[False, 0]) > len(schemas) / 2, outcomes


def test_accepts_bytes_when_the_serializer_writes_no_length(broker, registry, topic):
    name = topic(config={"ottla.value.payload.validation": "true"})
    serializer = AvroSerializer(SchemaRegistryClient({"url": registry.url}), '"bytes"')
    value = serializer(b"raw", SerializationContext(name, "value"))
    with Connection(broker) as connection:
        assert (value[5:], raw.produce_v8(connection, name, raw.build_batch([value]))[0]) == (b"raw", 0)
