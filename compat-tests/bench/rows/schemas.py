"""Benchmarks of the schema registry: its cost while it is disabled, its loading time, lookups, and record
validation."""

import base64
import io
import json
import os
import resource
import signal
import time
from collections import Counter
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

import fastavro
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from bench.run import Run, Single
from harness.clients import rdkafka
from harness.clients.registry import Api, address
from harness.costs.measure import memory
from harness.costs.registry import write_versions
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection

#: The settings of the topics that get the same records.
_CHECKS = {
    "none": {},
    "ids": {"confluent.value.schema.validation": "true"},
    "payloads": {"ottla.value.payload.validation": "true"},
}
#: A record of about 200 bytes.
_ORDER = {
    "id": "095d71cf-1255-6b9d-5e33-0ad575b3df5d",
    "at": 1_798_000_000_000,
    "name": "Jörg Andersson",
    "mail": "joerg.andersson@example.com",
    "lines": [{"sku": f"SKU-001234{number}", "count": number, "price": 19.9} for number in range(1, 6)],
}
_AVRO_TYPES = {str: "string", int: "long", float: "double"}
_PROTOBUF_TYPES = {str: "TYPE_STRING", int: "TYPE_INT64", float: "TYPE_DOUBLE"}
_RECORDS_PER_BATCH = 500


def off(run: Run) -> None:
    """Measures an idle node without a registry. Compare it with a binary that lacks the feature."""
    with run.single(start=False) as node:
        pid = node.broker.start().pid
        # The blocking threads that startup has used exit after 10 s.
        time.sleep(15)
        run.record("registry off: threads", len(os.listdir(f"/proc/{pid}/task")))
        run.record("registry off: ports", _listening_ports(pid))
        run.record("registry off: RSS, MB", node.rss() / 1e6)
        run.record("registry off: RSS without files, MB", memory(node.broker)["RssAnon"] / 1e6)


def _listening_ports(pid: int) -> int:
    files = {os.readlink(link) for link in Path(f"/proc/{pid}/fd").iterdir()}
    tables = Path(f"/proc/{pid}/net").glob("tcp*")
    sockets = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
    return sum(columns[3] == "0A" and f"socket:[{columns[9]}]" in files for columns in sockets)


def lookups(run: Run) -> None:
    """Measures the time to load many schema versions, less the startup time without a registry, and then lookups by
    id."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    count = run.scaled(100_000)
    with run.single(start=False) as node:
        write_versions(node.broker.start(), count)
        seconds, cpu, rss = _restart(node, {}), node.cpu(), node.rss()
        loading = _restart(node, address())
        if not _has_registry(node):
            return
        began, api = time.monotonic(), Api(node.broker)
        api.get(f"/schemas/ids/{count}")
        run.record(f"load of {count} versions, s", loading + time.monotonic() - began - seconds)
        run.record(f"load of {count} versions: CPU, s", node.cpu() - cpu)
        run.record(f"load of {count} versions: RSS, MB", (node.rss() - rss) / 1e6)
        _look_up(run, node, api, count)


def _restart(node: Single, properties: dict[str, str]) -> float:
    """Returns the startup time in seconds."""
    assert node.broker.terminate() == 0
    node.broker.properties |= properties
    node.broker.write_config()
    began = time.monotonic()
    node.broker.start()
    return time.monotonic() - began


def _has_registry(node: Single) -> bool:
    """False for Kafka, and for an Ottla that lacks the feature."""
    return "The schema registry is at" in node.broker.log


def _look_up(run: Run, node: Single, api: Api, ids: int) -> None:
    """If the clients take turns, each lookup wakes the broker. Otherwise it finds all their requests waiting."""
    with ExitStack() as stack:
        links = [stack.enter_context(closing(api.connect())) for _ in range(run.scaled(5000))]

        def ask(rounds: int) -> float:
            before = node.cpu()
            for number, link in enumerate(rounds * links):
                assert api.call("GET", f"/schemas/ids/{number % ids + 1}", link=link).status == 200
            return (node.cpu() - before) / rounds / len(links)

        ask(1)
        run.record(f"lookup by id, {len(links)} clients in turn: CPU, us", ask(10) * 1e6)
        before = node.cpu()
        for _ in range(10):
            _ask_at_once(node, links, ids)
        run.record(
            f"lookup by id, {len(links)} clients at once: CPU, us", (node.cpu() - before) / 10 / len(links) * 1e6
        )


def _ask_at_once(node: Single, links: list[HTTPConnection], ids: int) -> None:
    """Python is slower than the broker, so the broker pauses while the requests are sent."""
    os.kill(node.broker.pid, signal.SIGSTOP)
    for number, link in enumerate(links):
        link.request("GET", f"/schemas/ids/{number % ids + 1}")
    os.kill(node.broker.pid, signal.SIGCONT)
    for link in links:
        response = link.getresponse()
        assert response.status == 200 and response.read()


def checks(run: Run) -> None:
    """Writes the same batches to topics with different schema validation. The differences in CPU time are its cost."""
    with run.single(address(), start=False) as node:
        node.broker.start()
        for name, of_format in {"Avro": _avro, "Protobuf": _protobuf}.items() if _has_registry(node) else ():
            schema, payload = of_format()
            for check, config in _CHECKS.items():
                rdkafka.create_topic(node.broker.bootstrap, f"{name}-{check}", config=config)
                schema_id = Api(node.broker).register(f"{name}-{check}-value", schema)
            batch = raw.build_batch([b"\0" + schema_id.to_bytes(4) + payload] * _RECORDS_PER_BATCH)
            batches, turns, cpu = run.scaled(100), 20, Counter()
            # The topics take turns, because the machine's speed changes.
            for check in turns * list(_CHECKS):
                cpu[check] += _write(node, f"{name}-{check}", batch, batches)
            megabytes = turns * batches * _RECORDS_PER_BATCH * len(payload) / 1e6
            row = f"{name} of {len(payload)} bytes"
            run.record(f"{row}: check of ids, % more CPU", (cpu["ids"] / cpu["none"] - 1) * 100)
            run.record(f"{row}: check of payloads, MB per CPU-s", megabytes / (cpu["payloads"] - cpu["ids"]))


def _write(node: Single, topic: str, batch: bytes, count: int) -> float:
    """Returns the CPU seconds for `count` batches, after one that is not measured."""
    request = requests.produce(8, topic, batch, Acks=1)
    with Connection(node.broker) as connection:
        is_stored = lambda: raw.written(connection.ask(*request), topic, 0)[0] == 0
        until(f"a batch in {topic}", is_stored)
        before = node.cpu()
        assert all(is_stored() for _ in range(count))
        return node.cpu() - before


def _avro() -> tuple[dict, bytes]:
    """Returns the body that registers the order's schema, and the order's payload."""

    def type_of(name: str, value) -> dict | str:
        if isinstance(value, dict):
            fields = [{"name": key, "type": type_of(key, inner)} for key, inner in value.items()]
            return {"type": "record", "name": name, "fields": fields}
        return (
            {"type": "array", "items": type_of(name, value[0])} if isinstance(value, list) else _AVRO_TYPES[type(value)]
        )

    schema, payload = type_of("Order", _ORDER), io.BytesIO()
    fastavro.schemaless_writer(payload, schema, _ORDER)
    return {"schema": json.dumps(schema)}, payload.getvalue()


def _protobuf() -> tuple[dict, bytes]:
    """Returns the same as `_avro`. The payload begins with the index of its message."""

    def message(name: str, values: dict) -> dict:
        lines = {"type": "TYPE_MESSAGE", "type_name": ".Line", "label": "LABEL_REPEATED"}
        kinds = [lines if isinstance(it, list) else {"type": _PROTOBUF_TYPES[type(it)]} for it in values.values()]
        fields = [{"name": key, "number": at, **kind} for at, (key, kind) in enumerate(zip(values, kinds), 1)]
        return {"name": name, "field": fields}

    messages = [message("Order", _ORDER), message("Line", _ORDER["lines"][0])]
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", syntax="proto3", message_type=messages)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    order = message_factory.GetMessageClass(pool.FindMessageTypeByName("Order"))(**_ORDER)
    schema = {"schemaType": "PROTOBUF", "schema": base64.b64encode(file.SerializeToString()).decode()}
    return schema, b"\0" + order.SerializeToString()
