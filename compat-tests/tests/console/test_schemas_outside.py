"""An external registry may require authentication and a CA. It may also be hostile or unavailable."""

import html
import json
import re
import ssl
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread
from urllib.parse import parse_qsl, urlsplit

import pytest

from harness import settings
from harness.checks.console import create, write
from harness.clients import browser
from harness.clients.registry import basic, record
from harness.clients.visitor import Visitor
from harness.nodes.broker import Broker
from harness.nodes.certificates import CA
from harness.waiting import until
from harness.wire import dead_letters, idle_members
from harness.wire.groups import Client
from harness.wire.share import REJECT, RELEASE, ShareGroup, ack

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no console"), pytest.mark.xdist_group("console-outside")]

KEY = "ottla.console.schema.registry."
PASSWORD = "registrys-secret"
AUTHORIZATION = basic("console", PASSWORD)["Authorization"]


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def do_GET(self):
        self.server.paths.append(self.path)
        is_known = self.headers["Authorization"] == AUTHORIZATION and self.path.startswith("/below/")
        answer = self.server.answer(self.path.removeprefix("/below")) if is_known else (401, {})
        status, body = answer if isinstance(answer, tuple) else (200, answer)
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        length = 1 << 40 if body == "endless" else len(data)
        with suppress(OSError):
            self.wfile.write(b"HTTP/1.1 %d X\r\nLocation: /below/\r\nContent-Length: %d\r\n\r\n" % (status, length))
            while body == "endless":
                self.wfile.write(b" " * 65536)
            self.wfile.write(data)

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A registry with TLS and authentication. A test sets `answer`, which returns a body, or a status and a body."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as made:
        made.ca, made.paths = CA(tmp_path_factory.mktemp("ca")), []
        own, tls = made.ca.issue("registry", "IP:127.0.0.1"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(own.certificate, own.key)
        made.socket = tls.wrap_socket(made.socket, server_side=True)
        made.properties = {
            KEY + "url": f"https://127.0.0.1:{made.server_port}/below",
            KEY + "user.info": f"console:{PASSWORD}",
            KEY + "ca.location": str(made.ca.certificate),
        }
        Thread(target=made.serve_forever, daemon=True).start()
        yield made
        made.shutdown()


@pytest.fixture(scope="module")
def broker(tmp_path_factory, server):
    """Gets its credentials from an environment variable, as it would from a Kubernetes Secret."""
    properties = browser.address() | server.properties | idle_members.SHARE_CONFIG
    variable = "KAFKA_OTTLA_CONSOLE_SCHEMA_REGISTRY_USER_INFO=" + properties.pop(KEY + "user.info")
    made = Broker(tmp_path_factory.mktemp("outside"), properties)
    made.prefix = ("env", variable)
    yield made.start()
    made.kill()
    assert "panicked at" not in made.log and PASSWORD not in made.log


@pytest.fixture
def ids(broker, server, unique):
    """Writes a value with each id into a new topic, and returns the topic."""

    def make(*numbers: int, node=broker) -> str:
        name = create(node, unique("ids"))
        write(node, name, [{"value": b"\0" + number.to_bytes(4) + b"\2"} for number in numbers])
        server.paths.clear()
        return name

    return make


def test_asks_once_when_many_records_have_the_same_schema(broker, server, ids):
    name, server.answer = ids(*[7] * 30), lambda _: record("R", "n")
    for _ in range(2):
        assert Visitor(broker).get("/topics/records", topic=name).text.count('{"n":1}') == 30
    assert server.paths == [f"/below/schemas/ids/7?subject={name}-value"]


@pytest.mark.long
@pytest.mark.parametrize("start", ["newest", "oldest"])
def test_finds_each_match_when_each_record_has_another_id(broker, server, ids, start):
    name, server.answer = ids(*range(1, 46)), lambda _: record("R", "n")
    query, found = {"topic": name, "where": "n = 1", "from": start}, []
    while query:
        page = Visitor(broker).get("/topics/records", **query)
        assert page.status == 200 and "not decoded" not in page.text
        found += page.offsets
        step = re.search('href="([^"]*)">Continue', page.source)
        query = step and dict(parse_qsl(urlsplit(html.unescape(step[1])).query))
    assert sorted(found) == list(range(45))


@pytest.mark.long
def test_exports_each_match_when_lookups_use_up_the_time(broker, server, ids):
    name, server.answer = ids(*range(1, 26)), lambda _: Event().wait(0.3) or record("R", "n")
    query, found = {"topic": name, "where": "n = 1"}, []
    while query:
        lines = [json.loads(it) for it in Visitor(broker).get("/topics/export", **query).source.splitlines()]
        query = "next" in lines[-1] and dict(parse_qsl(urlsplit(lines.pop()["next"]).query))
        found += [it["offset"] for it in lines]
    assert found == list(range(25))


@pytest.mark.long
def test_limits_lookups_when_binary_values_look_like_ids(broker, server, ids):
    name, server.answer = ids(*range(1, 46)), lambda _: (404, {"message": "Schema not found."})
    assert "not decoded" not in Visitor(broker).get("/topics/records", topic=name).text
    assert sum("/schemas/ids/" in path for path in server.paths) == 20


@pytest.mark.long
def test_decodes_a_record_when_its_two_schemas_exceed_the_cache(broker, server, unique):
    name = create(broker, unique("large"))
    large = json.dumps(json.loads(record("R", "n")["schema"]) | {"doc": "x" * 75_000})
    write(broker, name, [{"key": b"\0\0\0\0\1\2", "value": b"\0\0\0\0\2\4"}])
    server.answer, server.paths = lambda _: {"schema": large}, []
    assert '{"n":1} {"n":2}' in Visitor(broker).get("/topics/records", topic=name).text and len(server.paths) == 2


@pytest.mark.long
def test_names_the_limit_when_a_value_is_too_large_to_decode(broker, server, unique):
    name, server.answer = create(broker, unique("large")), lambda _: record("R", "n")
    write(
        broker,
        name,
        [{"value": b"\0\0\0\0\1" + bytes((1 << 20) + 1)}],
        **{"compression.type": "gzip", "message.max.bytes": 2 << 20},
    )
    assert "Not decoded. The console decodes up to" in Visitor(broker).record(name).text


@pytest.mark.long
def test_decodes_blocking_key_and_dead_letters_when_jobs_fail(broker, server, unique):
    name, visitor, server.answer = unique("jobs"), Visitor(broker), lambda _: record("R", "n")
    client = Client(broker)
    client.create(name, 1)
    config = {"share.release.backoff.mode": "fixed", "share.release.backoff.ms": "60000", dead_letters.COPY: "true"}
    group = ShareGroup(client, name, config | {"ottla.share.key.order.enable": "true"})
    letters = dead_letters.create(group, f"dlq.{name}")
    write(broker, name, [{"key": b"\0\0\0\0\1" + key, "value": b"\0\0\0\0\2\6"} for key in (b"\2", b"\4", b"\4")])
    worker = group.consumer(name)
    worker.take()
    assert worker.acknowledge(ack(0, 0, REJECT), ack(1, 1, RELEASE)) == 0
    until("the key", lambda: 'The key {"n":2} holds back' in visitor.get("/groups/show", group=name).text)
    dead_letters.letters(broker, letters, 1)
    assert f'{name}-0{{"n":1}}{{"n":3}}' in visitor.get("/topics/resend", group=name).text
    worker.connection.close()
    worker.member.leave()


def test_logs_a_registration_when_its_outcome_is_unknown(broker, server):
    for subject, answer in [("refused", (409, {"message": "Incompatible."})), ("lost", (504, b"")), ("odd", b"<p>")]:
        server.answer = lambda _, answer=answer: answer
        page = Visitor(broker).post("/schemas/register", subject=subject, schema='"int"')
        assert ("may or may not be registered" in page.text) == (subject != "refused")
    logged = lambda: re.findall('Failed in the console: "Register a schema in (\\w+)', broker.log)
    until("the audit lines", lambda: logged() == ["lost", "odd"])


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"<html>", "malformed"),
        (b"[" * 100_000, "malformed"),
        ("endless", "exceeds the console's limit"),
        ((302, {}), "status 302"),
        ((403, {"message": PASSWORD}), "rejects the console's credentials"),
        ((500, {"message": f"<img> {AUTHORIZATION}"}), "has failed. <img> Basic [hidden]"),
        ((500, b'{"message": "%s"}' % AUTHORIZATION.replace("Y", r"\u0059").encode()), "has failed. Basic [hidden]"),
        ({"schema": "{"}, "cannot be parsed"),
        ({"schema": "{}", "schemaType": "<img>"}, "The schemaType '<img>' is not known"),
    ],
    ids=["html", "deep", "endless", "redirect", "login", "echo", "escaped-echo", "schema", "format"],
)
def test_shows_bytes_and_reason_when_the_answer_is_hostile(broker, server, ids, answer, reason):
    name, server.answer, visitor = ids(1, 1), lambda _: answer, Visitor(broker)
    listed = visitor.get("/topics/records", topic=name)
    assert listed.status == 200 and listed.text.count("0x000000000102") == 2 and reason in listed.text
    # The list looks up the id once, and then asks whether the topic has a subject.
    assert [path.split("/")[2] for path in server.paths] == ["schemas", "subjects"]
    for page in (listed, visitor.get("/schemas"), visitor.get("/schemas/show", subject="s")):
        assert page.source.count("<img") == 1 and PASSWORD not in page.text and AUTHORIZATION not in page.text


def test_ends_a_lookup_when_references_never_end(broker, server, ids):
    def referring(name) -> dict:
        return record("R") | {"subject": "s", "references": [{"name": str(name), "subject": "s", "version": 1}]}

    name, server.answer = ids(1), lambda _: referring("itself")
    assert Visitor(broker).record(name).status == 200 and len(server.paths) == 2
    name, server.answer = ids(1), lambda _: referring(len(server.paths)) | {"schema": " " * 50_000}
    assert "The console supports schemas of up to" in Visitor(broker).record(name).text


def test_asks_by_prefix_when_subjects_are_too_many(broker, server):
    server.answer = lambda path: ["orders-value"] if "subjectPrefix=ord" in path else [""] * 100_000
    assert "too many subjects" in Visitor(broker).get("/schemas").text
    assert "orders-value" in Visitor(broker).get("/schemas", q="ord").text


def test_asks_only_for_the_shown_subjects_when_the_list_is_long(broker, server):
    names, server.paths = [f"s{number:04}" for number in range(2000)], []
    server.answer = lambda path: names if path.startswith("/subjects?") else record("R") | {"version": 7}
    assert Visitor(broker).get("/schemas", page=3).text.count("Avro7–") == 50
    assert {re.search(r"s\d+", it)[0] for it in server.paths[1:]} == set(names[100:150])


@pytest.mark.long
def test_shows_records_when_the_registry_hangs(broker, server, ids):
    release, visitor = Event(), Visitor(broker)
    name, server.answer = ids(1, 2, 3), lambda _: release.wait() and record("R", "n")
    page = visitor.get("/topics/records", topic=name).text
    assert page.count("0x00000000") == 3 and "does not answer in time" in page and len(server.paths) == 1
    assert visitor.get("/schemas").status == 504
    release.set()
    until("the decoded records", lambda: visitor.offsets(name, where="n = 1") == [0, 1, 2])


@pytest.mark.long
def test_sends_no_credentials_when_the_ca_is_unknown(new_broker, server, ids):
    properties = server.properties | {KEY + "ca.location": "", "ottla.console.mode": "read-only"}
    node = new_broker(browser.address() | properties).start()
    name, visitor = ids(1, node=node), Visitor(node)
    assert "UnknownIssuer" in visitor.record(name).text and server.paths == []
    token = browser.token(visitor.get("/schemas/try").source)
    form, origin = {"token": token, "subject": "s", "schema": "{}"}, f"http://{visitor.address}"
    assert "This console is read-only" in browser.request(node, "/schemas/register", form, Origin=origin)[2]
    shown = visitor.get("/brokers/configs", broker=1, q="registry").text
    assert KEY + "user.info" in shown and PASSWORD not in shown


def test_refuses_to_start_when_the_url_has_credentials(new_broker):
    node = new_broker({KEY + "url": f"https://console:{PASSWORD}@registry", KEY + "user.info": PASSWORD})
    assert node.spawn().wait(settings.PATIENCE) != 0
    assert "not a plain URL" in node.log and "has no colon" in node.log and PASSWORD not in node.log


@pytest.mark.long
def test_only_gives_a_hint_when_there_is_no_registry(new_broker, ids):
    node = new_broker(browser.address()).start()
    name, visitor = ids(7, node=node), Visitor(node)
    assert f"may have the schema 7. This console has no schema registry. Set {KEY}url" in visitor.record(name).text
    assert not any("chema" in visitor.get(it, topic=name).text for it in ("/topics/records", "/topics/write"))
    assert visitor.get("/schemas").status == 404
