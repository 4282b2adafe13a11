"""Brokers with a schema registry, and a plain HTTP client of its API."""

import base64
import http.client
import json
import ssl
from contextlib import closing
from typing import Any, NamedTuple

from harness import settings
from harness.ports import free_port
from harness.waiting import until

ADDRESS = "ottla.schema.registry.address"
CONTENT_TYPE = "application/vnd.schemaregistry.v1+json"
TOPIC = "_schemas"


def address() -> dict[str, str]:
    """Returns the setting for a registry with a port of its own."""
    return {ADDRESS: f"127.0.0.1:{free_port()}"}


def enable(*nodes) -> None:
    """Gives each stopped node of a cluster a registry."""
    for node in nodes:
        node.overrides |= {ADDRESS: "0.0.0.0:8081"} if node.cluster.network else address()
        node.configure()


def switch_on(broker) -> Api:
    """Restarts a single broker with a registry."""
    return Api(_restart(broker, address()))


def switch_off(broker) -> None:
    """Restarts a single broker without its registry."""
    _restart(broker, {ADDRESS: ""})


def _restart(broker, properties: dict[str, str]):
    assert broker.terminate() == 0
    broker.properties |= properties
    broker.write_config()
    return broker.start()


def record(name: str, *fields: str) -> dict:
    """Returns the body that registers an Avro record. Its fields have defaults, so all versions are compatible."""
    fields = [{"name": field, "type": "int", "default": 0} for field in fields]
    return {"schema": json.dumps({"type": "record", "name": name, "fields": fields})}


def stored(subject: str, version: int, schema_id: int, name: str) -> dict:
    """Returns the record with which Confluent's registry stores a version."""
    key = {"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1}
    value = {"subject": subject, "version": version, "id": schema_id, **record(name), "deleted": False}
    return {"key": json.dumps(key, separators=(",", ":")), "value": json.dumps(value)}


def basic(user: str, password: str) -> dict[str, str]:
    """Returns the header for HTTP basic authentication."""
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


class Answer(NamedTuple):
    """The status of a response, and its decoded JSON."""

    status: int
    body: Any

    @property
    def error(self) -> tuple[int, int]:
        """Returns the status and the error code of an error response, which must have the API's format."""
        assert set(self.body) == {"error_code", "message"} and self.body["message"], self
        return self.status, self.body["error_code"]


class Api:
    """The registry of one node. Each request has its own connection, unless the caller gives one."""

    def __init__(
        self,
        node,
        headers: dict[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: float = settings.PATIENCE,
    ):
        self.address = node.properties[ADDRESS]
        if network := getattr(node, "cluster", None) and node.cluster.network:
            self.address = self.address.replace("0.0.0.0", network.address(node.machine))
        self.headers, self.tls, self.timeout = headers or {}, tls, timeout
        self.url = f"{'https' if tls else 'http'}://{self.address}"

    def connect(self) -> http.client.HTTPConnection:
        if self.tls:
            return http.client.HTTPSConnection(self.address, timeout=self.timeout, context=self.tls)
        return http.client.HTTPConnection(self.address, timeout=self.timeout)

    def call(self, method: str, path: str, body: dict | bytes | None = None, link=None, **headers: str) -> Answer:
        """Sends one request. Names of `headers` have underscores instead of hyphens."""
        if link is None:
            with closing(self.connect()) as link:
                return self.call(method, path, body, link, **headers)
        own = {name.replace("_", "-"): value for name, value in headers.items()}
        data = json.dumps(body).encode() if isinstance(body, dict) else body
        link.request(method, path, data, {"Content-Type": CONTENT_TYPE} | self.headers | own)
        response = link.getresponse()
        assert response.headers["Content-Type"] == own.get("Accept", CONTENT_TYPE)
        return Answer(response.status, json.loads(response.read()))

    def answered(self, method: str, path: str, body: dict | None = None, **headers: str) -> Answer:
        """Retries a request until its status is not 503."""
        answers = []

        def is_answered() -> bool:
            answers.append(self.call(method, path, body, **headers))
            return answers[-1].status != 503

        try:
            until(f"an answer to {method} {path}", is_answered)
        except AssertionError as late:
            raise AssertionError(answers[-1:]) from late
        return answers[-1]

    def ok(self, method: str, path: str, body: dict | None = None) -> Any:
        """Returns the body of a response that must be a success. Retries the request after the status 503."""
        answer = self.answered(method, path, body)
        assert answer.status == 200, answer
        return answer.body

    def get(self, path: str) -> Any:
        return self.ok("GET", path)

    def register(self, subject: str, body: dict) -> int:
        """Registers a schema, and returns its id."""
        return self.ok("POST", f"/subjects/{subject}/versions", body)["id"]

    def name_of(self, schema_id: int) -> str:
        """Returns the name of the Avro record with this id."""
        return json.loads(self.get(f"/schemas/ids/{schema_id}")["schema"])["name"]
