"""Loads a schema registry with many versions, and sends it expensive requests."""

import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from harness.clients import rdkafka
from harness.clients.registry import ADDRESS, TOPIC, Api, address, basic, record
from harness.costs import state
from harness.costs.measure import ENVIRONMENT, Cost, Meter, memory
from harness.costs.pages import PageResponse
from harness.costs.probe import Probe
from harness.costs.shapes import Shape
from harness.nodes.broker import Broker
from harness.wire.connection import Connection

#: The name by which `--api` chooses all these rows.
NAME = "registry"
VERSIONS = 20_000
#: Versions of each subject.
_DEPTH = 10


class Call(NamedTuple):
    """Takes the place of a request. `api` names its row."""

    api: str
    line: str
    body: str = ""


def write_versions(broker: Broker, count: int) -> None:
    """Fills the topic of a broker without a registry. Each version has its own id, and an Avro text of 500 bytes."""
    fields = [f"field_{number}" for number in range(9)]

    def stored(number: int) -> dict:
        names = {"subject": f"s{number // _DEPTH}-value", "version": number % _DEPTH + 1}
        key = json.dumps({"keytype": "SCHEMA", **names, "magic": 1}, separators=(",", ":"))
        value = names | {"id": number + 1, **record(f"R{number}", *fields), "deleted": False}
        return {"key": key, "value": json.dumps(value)}

    rdkafka.create_topic(broker.bootstrap, TOPIC, config={"cleanup.policy": "compact"})
    records = [stored(number) for number in range(count)]
    rdkafka.produce(broker.bootstrap, TOPIC, records, batch_size=100_000, queue_buffering_max_messages=count)


class _Response(PageResponse):
    def read_piece(self) -> None:
        # Otherwise the tool would measure only how fast the registry refuses a request.
        status = b"" if self.size else self._socket.recv(12, socket.MSG_PEEK)[9:]
        assert status not in (b"400", b"401", b"503"), status
        super().read_piece()


class _RegistryMeter(Meter):
    response = _Response

    def prepare(self, client: state.Client, shape: Shape) -> bytes:
        if client in self._connections:
            self._connections[client].close()
        self._connections[client] = Connection(self.broker, port=int(self.broker.properties[ADDRESS].split(":")[1]))
        _, line, body = shape.request
        headers = basic(client.user, state.PASSWORD) | {"Host": "costs", "Connection": "close"}
        headers |= {"Content-Type": "application/json", "Content-Length": len(body)}
        head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        return f"{line} HTTP/1.1\r\n{head}\r\n{body}".encode()

    def measure_load(self) -> Cost:
        """Enables the registry. Returns the cost of startup until the first response, minus that of the previous
        startup."""
        call = Call(f"{NAME}: load", f"GET /schemas/ids/{VERSIONS}")
        cost = Cost(Shape(f"{VERSIONS} versions", call), state.Client(state.ALLOWED))
        cpu, peak = self._cpu_ms(), memory(self.broker)["VmHWM"]
        self.close()
        self.broker.kill()
        self.broker.properties |= address()
        self.broker.write_config()
        self._probe = Probe(self.broker.start())
        frame = self.prepare(cost.client, cost.shape)
        # The status is 503 if the load takes over 10 s.
        self._probe.exchange(self._connections[cost.client], frame, PageResponse)
        cost.worker_ms = self._probe.longest * 1000
        self._wait_until_loaded()
        self._probe.settle()
        after = memory(self.broker)
        cost.cpu_ms, cost.memory, self._at_start = self._cpu_ms() - cpu, after["VmHWM"] - peak, after["RssAnon"]
        return cost

    def api(self) -> Api:
        return Api(self.broker, basic(state.ALLOWED, state.PASSWORD))

    def _wait_until_loaded(self) -> None:
        super()._wait_until_loaded()
        if ADDRESS in self.broker.properties:
            self.api().get("/schemas/ids/1")


def run(directory: Path, _chosen: list[str] | None = None, memory: int = 2_000_000_000) -> Iterator[list[Cost]]:
    """Yields the costs of the load, and of each request."""
    broker = state.StatefulBroker(directory)
    broker.properties["ottla.schema.registry.authentication.listener"] = state.BROKER
    broker.write_config()
    broker.prefix = ("prlimit", f"--data={memory}", "--core=0", "env", *ENVIRONMENT)
    with broker:
        known = state.fill(broker, divisor=10)
        write_versions(broker, VERSIONS)
        meter = _RegistryMeter(broker, known)
        yield [meter.measure_load()]
        ids = {kind: meter.api().register(kind, _wide(kind, "a")) for kind in ("AVRO", "PROTOBUF", "JSON")}
        for shape in _shapes(ids):
            yield [meter.measure(state.Client(user), shape) for user in (state.DENIED, state.ALLOWED)]
        meter.close()


def _wide(kind: str, prefix: str) -> dict:
    """Returns a schema of almost 100 kB. Schemas with different prefixes are compatible."""
    names = [f"{prefix}{number}" for number in range(1700)]
    if kind == "AVRO":
        return record("Wide", *names)
    if kind == "JSON":
        text = json.dumps({"anyOf": [{"title": name, "maxLength": number} for number, name in enumerate(names)]})
    else:
        fields = "".join(
            f"repeated string {name} = {number} [deprecated = true];" for number, name in enumerate(names, 1)
        )
        text = f"message Wide {{ {fields} }}"
    return {"schemaType": kind, "schema": text}


def _shapes(ids: dict[str, int]) -> Iterator[Shape]:
    def shape(text: str, row: str, line: str, body: dict | None = None) -> Shape:
        return Shape(text, Call(f"{NAME}: {row}", line, json.dumps(body) if body else ""))

    yield shape("a small schema", "look up an id", "GET /schemas/ids/1")
    yield shape("all subjects", "list", "GET /subjects")
    yield shape("all schemas", "list", "GET /schemas")
    for kind, number in ids.items():
        text = f"{kind} of 100 kB"
        yield shape(text, "look up an id", f"GET /schemas/ids/{number}")
        yield shape(f"{text}, printed again", "look up an id", f"GET /schemas/ids/{number}?format=serialized")
        yield shape(text, "look up a text", f"POST /subjects/{kind}?normalize=true", _wide(kind, "a"))
        yield shape(text, "register", f"POST /subjects/{kind}/versions", _wide(kind, "b"))
