"""Brokers validate the records of a topic against their schemas."""

import json
import os
import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.schema_registry import (
    SchemaRegistryClient,
    header_schema_id_serializer,
    record_subject_name_strategy,
    topic_record_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from harness import settings
from harness.checks import metrics
from harness.clients import rdkafka
from harness.clients.registry import TOPIC, Api, address, enable, record
from harness.costs.checked import zstd_batch
from harness.costs.measure import memory
from harness.nodes import view
from harness.nodes.view import TOPIC_CONFIGS
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.raw import build_batch

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no registry"), pytest.mark.xdist_group("validation")]

IDS = {"confluent.value.schema.validation": "true"}
PAYLOADS = {"ottla.value.payload.validation": "true"}
COUNTS = {"ottla.schema.validation.mode": "count"}
STRATEGY = "confluent.value.subject.name.strategy"


def avro(client, config: dict):
    schema = {"type": "record", "name": "shop.Order", "fields": [{"name": "note", "type": "string"}]}
    return AvroSerializer(client, json.dumps(schema), conf=config), {"note": "paid"}


def json_schema(client, config: dict):
    return JSONSerializer('{"title": "Visit", "required": ["note"]}', client, conf=config), {"note": "paid"}


def protobuf(client, config: dict):
    """Returns the serializer of a file's second message, so that records have indexes."""
    note = {"name": "note", "number": 1, "type": "TYPE_STRING", "label": "LABEL_OPTIONAL"}
    messages = [{"name": "Other"}, {"name": "Refund", "field": [note]}]
    pool = descriptor_pool.DescriptorPool()
    pool.Add(descriptor_pb2.FileDescriptorProto(name="r.proto", package="shop", syntax="proto3", message_type=messages))
    kind = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Refund"))
    return ProtobufSerializer(kind, client, conf=config), kind(note="paid")


FORMATS = [protobuf, *(pytest.param(it, marks=pytest.mark.long) for it in (avro, json_schema))]


def serialized(registry: Api, name: str, of_format, config: dict | None = None) -> dict:
    """Returns a record from a real serializer, which registers its schema."""
    serializer, value = of_format(SchemaRegistryClient({"url": registry.url}), dict(config or {}))
    headers = []
    return {"value": serializer(value, SerializationContext(name, "value", headers)), "headers": headers}


def errors(broker, name: str, *records: dict, **config) -> list[int]:
    """Sends records in one batch, and returns the error code of each."""
    client, codes = rdkafka.producer(broker.bootstrap, enable_idempotence=False, linger_ms=1000, **config), []
    client.list_topics(name, timeout=settings.PATIENCE)
    for one in records:
        client.produce(name, on_delivery=lambda error, _: codes.append(error.code() if error else 0), **one)
    assert client.flush(settings.PATIENCE) == 0
    return codes


def framed(schema_id: int, payload: bytes = b"") -> bytes:
    return b"\0" + schema_id.to_bytes(4) + payload


def write(connection: Connection, name: str, *values: bytes | None, **header) -> dict:
    return requests.only_partition(connection.ask(*requests.produce(9, name, build_batch([*values], **header))), name)


def create(connection: Connection, name: str, leader, config: dict) -> None:
    request = requests.create_topic(5, name, [[leader.number]], config | {"min.insync.replicas": "1"})
    assert connection.ask(*request)["Topics"][0]["ErrorCode"] == 0


def count(broker, name: str, **labels) -> float | None:
    return metrics.of(broker).get(metrics.sample(f"ottla_schema_validation_{name}_total", **labels))


@pytest.mark.parametrize("config", [{}, {"schema.id.serializer": header_schema_id_serializer}], ids=["id", "guid"])
@pytest.mark.parametrize("of_format", FORMATS)
def test_stores_only_records_that_fit_their_schema(broker, registry, topic, of_format, config):
    name = topic(config=PAYLOADS)
    good = serialized(registry, name, of_format, config)
    cut = good | {"value": good["value"][:-1]}
    assert errors(broker, name, cut) == [KafkaError.INVALID_RECORD]
    assert errors(broker, name, *[good] * 20, {"value": None}, compression_type="zstd") == [0] * 21
    assert [it.value() for it in rdkafka.read_all(broker.bootstrap, name)] == [good["value"]] * 20 + [None]


@pytest.mark.parametrize("of_format", FORMATS)
def test_follows_the_strategy_of_the_topic(broker, registry, topic, of_format):
    strategies = {"TopicRecord": topic_record_subject_name_strategy, "Record": record_subject_name_strategy}
    for java, python in strategies.items():
        name = topic(config=IDS | {STRATEGY: f"io.confluent.kafka.serializers.subject.{java}NameStrategy"})
        assert errors(broker, name, serialized(registry, name, of_format)) == [KafkaError.INVALID_RECORD]
        right = serialized(registry, name, of_format, {"subject.name.strategy": python})
        assert errors(broker, name, right) == [0]


def test_shows_only_keys_that_are_set_and_valid(broker, topic):
    name = topic(config=IDS)
    with Connection(broker) as connection:
        (described,) = connection.ask(*requests.describe_configs(4, TOPIC_CONFIGS, name, None))["Results"]
        (refused,) = connection.ask(*requests.alter_configs(TOPIC_CONFIGS, name, {STRATEGY: "my.Own"}))["Responses"]
    own = {it["Name"]: it["Value"] for it in described["Configs"] if it["Name"].startswith(("confluent.", "ottla."))}
    assert own == IDS
    assert refused["ErrorCode"] == KafkaError.INVALID_CONFIG and "TopicNameStrategy" in refused["ErrorMessage"]


def test_names_record_and_reason_and_stores_nothing(broker, registry, topic):
    name = topic(config=IDS)
    own, other = registry.register(f"{name}-value", record("Own")), registry.register(name, record("Other"))
    with Connection(broker) as connection:
        refused = write(connection, name, framed(own), b"plain text", None, framed(other), framed(own + 9999))
        assert write(connection, name, framed(own))["BaseOffset"] == 0
    reasons = {it["BatchIndex"]: it["BatchIndexErrorMessage"] for it in refused["RecordErrors"]}
    assert refused["ErrorCode"] == KafkaError.INVALID_RECORD and list(reasons) == [1, 3, 4]
    assert "KafkaAvroSerializer" in reasons[1] and f"'{name}-value'" in reasons[3]
    assert count(broker, "checked_records", topic=name) == 6
    for reason in ("no_id", "wrong_subject", "unknown_schema"):
        assert count(broker, "invalid_records", topic=name, reason=reason) == 1
    manual = (settings.CHECKOUT / "docs/metrics.md").read_text()
    assert [it for it, _ in metrics.of(broker) if "schema_validation" in it and f"`{it}" not in manual] == []


def test_stores_invalid_records_when_it_only_counts(broker, registry, topic):
    name = topic(config=PAYLOADS | COUNTS)
    own = registry.register(f"{name}-value", record("Own", "field"))
    with Connection(broker) as connection:
        for _ in range(3):
            assert write(connection, name, framed(own, b"\2"), framed(own))["ErrorCode"] == 0
    assert count(broker, "invalid_records", topic=name, reason="payload") == 3
    lines = until("the warning", lambda: [it for it in broker.log.splitlines() if f"{name} has accepted" in it])
    assert len(lines) == 1 and "does not fit the schema" in lines[0]


def test_answers_a_retry_when_its_schema_is_gone(broker, registry, topic):
    name = topic(config=IDS)
    value = framed(registry.register(f"{name}-value", record("Gone")))
    with Connection(broker) as connection:
        send = lambda sequence: write(connection, name, value, producer_id=77, epoch=0, sequence=sequence)
        # The broker tries this batch twice, because it does not know the producer.
        assert [send(5)["BaseOffset"], count(broker, "checked_records", topic=name)] == [0, 1]
        for query in ("", "?permanent=true"):
            registry.ok("DELETE", f"/subjects/{name}-value{query}")
        assert [send(it)["ErrorCode"] for it in (6, 9)] == [KafkaError.INVALID_RECORD] * 2
        assert [send(5)["BaseOffset"], write(connection, name, None)["BaseOffset"]] == [0, 1]
    assert count(broker, "invalid_records", topic=name, reason="unknown_schema") == 2


def test_limits_the_reasons_when_many_batches_are_invalid(broker, registry, topic):
    name = topic(config=IDS)
    topics = [{"Name": name, "PartitionData": [{"Records": build_batch([b"plain text"] * 1000)}]}] * 20
    with Connection(broker) as connection:
        answer = connection.ask("Produce", 9, {"Acks": 1, "TopicData": topics})
    refused = [it["PartitionResponses"][0] for it in answer["Responses"]]
    assert [it["ErrorCode"] for it in refused] == [KafkaError.INVALID_RECORD] * 20
    assert [len(refused[at]["RecordErrors"]) for at in (0, -1)] == [1000, 0]


def test_names_the_remedy_when_a_batch_is_too_large(new_broker):
    broker = new_broker({"ottla.memory.bytes": str(128 << 20)}).start()
    name = rdkafka.create_topic(broker.bootstrap, "large", config=IDS)
    batch = zstd_batch([framed(1, bytes(3 << 20))])
    with Connection(broker) as connection:
        refused = requests.only_partition(connection.ask(*requests.produce(9, name, batch)), name)
    assert refused["ErrorCode"] == KafkaError.MSG_SIZE_TOO_LARGE and "smaller batches" in refused["ErrorMessage"]


@pytest.mark.long
def test_needs_little_memory_when_many_checks_are_large(new_broker, memory_limit):
    broker = new_broker(address())
    limit = memory_limit(broker, 256)
    rdkafka.create_topic(broker.start().bootstrap, "json", config=PAYLOADS)
    bounds = {"minimum": 5, "maximum": 0, "exclusiveMinimum": 5, "exclusiveMaximum": 0, "multipleOf": 2}
    schema = {"properties": {"errors": {"anyOf": [{"items": bounds}] * 10}}}
    number = Api(broker).register("json-value", {"schemaType": "JSON", "schema": json.dumps(schema)})
    value = framed(number, json.dumps({"errors": [1001] * 3900, "values": [{"": 0}] * 42_000}).encode())

    def attack(_) -> str:
        with Connection(broker) as connection:
            return write(connection, "json", value)["ErrorMessage"]

    idle = memory(broker)["VmHWM"]
    with ThreadPoolExecutor(16) as pool:
        assert all("at /errors:" in reason for reason in pool.map(attack, range(16)))
    # A check takes 7 MiB, and so do all requests together. One check runs for each worker, but at least four.
    concurrent = max(4, min(8, len(os.sched_getaffinity(0))))
    assert memory(broker)["VmHWM"] - idle < (12 + 8 * concurrent) << 20 and limit.kills == 0


@pytest.mark.long
def test_keeps_no_memory_when_patterns_are_hostile(new_broker):
    """A regex engine with caches would add a new state for nearly every letter of these strings."""
    broker = new_broker(address() | {"ottla.memory.bytes": str(256 << 20)}).start()
    rdkafka.create_topic(broker.bootstrap, "json", config=PAYLOADS)
    schema = {"anyOf": [{"pattern": f"a[ab]{{{16 + i // 16}}}[c-{chr(100 + i % 16)}]"} for i in range(64)]}
    number = Api(broker).register("json-value", {"schemaType": "JSON", "schema": json.dumps(schema)})
    Api(broker).ok("PUT", "/config", {"compatibility": "NONE"})
    names = {"patternProperties": {it["pattern"]: False for it in schema["anyOf"]}}
    of_names = Api(broker).register("json-value", {"schemaType": "JSON", "schema": json.dumps(names)})
    idle = memory(broker)["VmHWM"]
    with Connection(broker) as connection:
        for seed in range(8):
            text = "".join(random.Random(seed).choices("ab", k=5000))
            value, name = json.dumps(text).encode(), json.dumps({text: 0}).encode()
            assert "does not match" in write(connection, "json", framed(number, value))["ErrorMessage"]
            assert write(connection, "json", framed(of_names, name))["ErrorCode"] == 0
    assert memory(broker)["VmHWM"] - idle < 16 << 20


@pytest.mark.long
def test_needs_little_memory_when_a_long_chain_of_references_ends_in_many(new_broker):
    """The validation library keeps a copy of the path to each reference that waits to be compiled."""
    broker = new_broker(address() | {"ottla.memory.bytes": str(256 << 20)}).start()
    rdkafka.create_topic(broker.bootstrap, "json", config=PAYLOADS)
    # Only each eighth reference on a path waits, so several chains are needed to end at such a place.
    for length in range(1000, 1008):
        chain = {str(at): {"items": {"$ref": f"#/$defs/{at + 1}"}} for at in range(length)}
        schema = {"$ref": "#/$defs/0", "$defs": chain | {str(length): {"items": [{"not": False}] * 800}}}
        body = {"schemaType": "JSON", "schema": json.dumps(schema)}
        Api(broker).ok("PUT", "/config", {"compatibility": "NONE"})
        number, idle = Api(broker).register("json-value", body), memory(broker)["VmHWM"]
        with Connection(broker) as connection:
            assert write(connection, "json", framed(number, b"[[1]]"))["ErrorCode"] == 0
        assert memory(broker)["VmHWM"] - idle < 48 << 20


@pytest.mark.long
def test_validates_other_topics_when_one_has_expensive_payloads(new_broker):
    broker = new_broker(address()).start()
    schema = {"schemaType": "JSON", "schema": json.dumps({"items": {"allOf": [{"minimum": 0}] * 100}})}
    for name in ("expensive", "cheap"):
        rdkafka.create_topic(broker.bootstrap, name, config=PAYLOADS)
        number = Api(broker).register(f"{name}-value", schema)
    attackers = 6 * min(8, len(os.sched_getaffinity(0)))
    batch = build_batch([framed(number, json.dumps([1] * 5000).encode())] * 20)
    with ExitStack() as stack, Connection(broker) as victim, ThreadPoolExecutor(attackers) as pool:
        connections = [stack.enter_context(Connection(broker)) for _ in range(attackers)]
        attacks = [pool.submit(it.ask, *requests.produce(9, "expensive", batch)) for it in connections]
        # By now, all expensive batches have arrived. In a single queue, they would go first.
        until("the first expensive batch", lambda: any(it.done() for it in attacks))
        for _ in range(5):
            assert write(victim, "cheap", framed(number, b"[1]"))["ErrorCode"] == 0
        assert sum(it.done() for it in attacks) < attackers * 2 // 3
        assert all(requests.only_partition(it.result(), "expensive")["ErrorCode"] == 0 for it in attacks)


def test_fails_a_transaction_when_a_record_is_invalid(broker, registry, topic, unique):
    name = topic(config=PAYLOADS)
    good = serialized(registry, name, avro)
    client = rdkafka.producer(broker.bootstrap, transactional_id=unique("checked"))
    client.init_transactions(settings.PATIENCE)

    def transact(**one) -> int:
        client.begin_transaction()
        client.produce(name, **one)
        try:
            rdkafka.repeated(lambda: client.commit_transaction(settings.PATIENCE))
        except KafkaException as failure:
            rdkafka.repeated(lambda: client.abort_transaction(settings.PATIENCE))
            return failure.args[0].code()
        return 0

    assert transact(value=framed(99_999)) == KafkaError.INVALID_RECORD
    # librdkafka keeps its epoch, and skips the sequence number of the refused record.
    assert transact(**good) in (0, KafkaError.OUT_OF_ORDER_SEQUENCE_NUMBER)
    assert transact(**good) == 0
    rdkafka.until_stable(broker.bootstrap, name, 1)
    with Connection(broker) as connection:
        fetched = requests.only_partition(connection.ask(*requests.fetch(12, name)), name)["Records"]
    assert good["value"] in fetched and framed(99_999) not in fetched


def test_checks_on_a_broker_that_has_no_registry(new_cluster):
    cluster = new_cluster("3")
    home, other, _ = cluster.brokers
    other.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
    other.configure()
    enable(home)
    cluster.start()
    api, memory = Api(home), metrics.sample("ottla_memory_used_bytes", pool="schemas")
    api.get("/subjects")
    with Connection(other) as connection:
        for name, config in {"strict": IDS, "lax": IDS | COUNTS, "free": {}}.items():
            create(connection, name, other, config)
        assert memory not in metrics.of(other)
        _waits_for_the_copy(api, connection)
        assert metrics.of(other)[memory] > 0
        for number in range(20):
            new = api.register("strict-value", record("Growing", f"f{number}"))
            assert write(connection, "strict", framed(new))["ErrorCode"] == 0

        for name in ("strict", "lax"):
            view.configure(other, TOPIC_CONFIGS, name, dict.fromkeys(IDS))
        until("the end of the copy", lambda: memory not in metrics.of(other))
        assert count(other, "checked_records", topic="strict") is None
        view.configure(other, TOPIC_CONFIGS, "strict", IDS)
        until("the checks", lambda: write(connection, "strict", b"plain")["ErrorCode"] == KafkaError.INVALID_RECORD)
        assert write(connection, "strict", framed(new))["ErrorCode"] == 0


def _waits_for_the_copy(api: Api, connection: Connection) -> None:
    """The first request arrives before the broker has a copy of the schema.
    It gets no response (acks=0), and later requests must not overtake it."""
    first = framed(api.register("strict-value", record("Growing")))
    topics = [{"Name": name, "PartitionData": [{"Records": build_batch([first])}]} for name in ("strict", "free")]
    connection.send(Request("Produce", 9, {"Acks": 0, "TopicData": topics}))
    assert [write(connection, name, None)["BaseOffset"] for name in ("strict", "free")] == [1, 1]


@pytest.mark.long
def test_asks_for_a_retry_when_the_schemas_cannot_be_read(new_cluster):
    cluster = new_cluster("3")
    home, other, keeper = cluster.brokers
    other.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
    other.configure()
    cluster.start()
    with Connection(other) as connection:
        create(connection, "strict", other, IDS)
        create(connection, "lax", other, IDS | COUNTS)
        missing = write(connection, "strict", framed(1))
        assert missing["ErrorCode"] == KafkaError.NOT_ENOUGH_REPLICAS
        assert "ottla.schema.registry.address" in missing["ErrorMessage"]

        # The records of another registry count, too.
        create(connection, TOPIC, keeper, {"cleanup.policy": "compact"})
        key = {"keytype": "SCHEMA", "subject": "strict-value", "version": 1, "magic": 1}
        stored = {"key": json.dumps(key), "value": json.dumps({"id": 7} | record("Known"))}
        rdkafka.produce(home.bootstrap, TOPIC, [stored])
        assert write(connection, "strict", framed(7))["ErrorCode"] == 0
        assert write(connection, "strict", framed(8))["ErrorCode"] == KafkaError.INVALID_RECORD

        keeper.kill()
        codes = [write(connection, name, framed(it))["ErrorCode"] for name in ("strict", "lax") for it in (7, 8)]
        assert codes == [0, KafkaError.NOT_ENOUGH_REPLICAS, 0, 0]
    assert count(other, "unchecked_records", topic="lax") >= 1 and count(other, "failed_waits") >= 2
