"""The registry's HTTP listener: refusals, limits, many clients, and metrics."""

import json
import resource
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import pytest

from harness import settings
from harness.checks import metrics
from harness.clients.registry import CONTENT_TYPE, TOPIC, Api, address, record
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no registry"), pytest.mark.xdist_group("schemas-http")]

INVALID_TOPIC = 17


def test_has_one_error_format_when_it_refuses_a_request(registry, unique):
    path, body = f"/subjects/{unique('refused')}/versions", record("Refused")
    assert registry.call("GET", "/nowhere").error == (404, 404)
    assert registry.call("PATCH", "/subjects").error == (405, 405)
    assert registry.call("GET", "/schemas/ids/999999").error == (404, 40403)
    assert registry.call("POST", path, b"{").error[0] in (400, 422)
    assert registry.call("POST", path, Content_Length=str(1 << 30)).error[0] == 413
    assert registry.call("POST", path, body, Content_Type="text/plain").error == (415, 415)
    assert registry.call("GET", path).error == (404, 40401)


def test_serves_no_request_when_its_head_is_too_long(registry):
    assert registry.call("GET", "/schemas/types", Padding="x" * (17 << 10)).status == 200
    # The server may reset the connection before its response is read.
    with closing(registry.connect()) as link, suppress(ConnectionError):
        link.request("GET", "/schemas/types", headers={"Padding": "x" * (60 << 10)})
        assert link.getresponse().status == 431


def test_refuses_a_change_when_a_web_page_sends_it(registry, unique):
    subject = unique("browsed")
    registry.register(subject, record("Browsed"))
    for origin in ("https://evil.example", "null", registry.url):
        sent = registry.call("POST", f"/subjects/{subject}/versions", record("Browsed", "a"), Origin=origin)
        assert sent.error == (403, 40301)
        assert registry.call("DELETE", f"/subjects/{subject}", Origin=origin).error == (403, 40301)
    assert registry.get(f"/subjects/{subject}/versions") == [1]


@pytest.mark.parametrize("kind", ["application/json", "application/vnd.schemaregistry+json", CONTENT_TYPE])
def test_answers_in_the_type_that_the_client_accepts(registry, kind):
    headers = {"Content_Type": f"{kind}; charset=UTF-8", "Accept": kind}
    assert registry.answered("POST", "/subjects/typed/versions", record("Typed"), **headers).status == 200


def test_stores_a_large_schema_when_it_comes_in_chunks(registry, unique):
    text = json.dumps({"type": "record", "name": "Large", "doc": "x" * 900_000, "fields": []})
    body = json.dumps({"schema": text}).encode()
    answer = registry.call("POST", f"/subjects/{unique('large')}/versions", iter([body[:9], body[9:]]))
    assert json.loads(registry.get(f"/schemas/ids/{answer.body['id']}")["schema"]) == json.loads(text)


def test_gives_one_id_when_many_clients_register_at_once(registry, unique):
    subject = unique("crowded")
    with ThreadPoolExecutor(20) as pool:
        ids = set(pool.map(lambda _: registry.register(subject, record("Crowded")), range(20)))
    assert len(ids) == 1 and registry.get(f"/subjects/{subject}/versions") == [1]


@pytest.mark.parametrize("count", [400, pytest.param(5000, marks=pytest.mark.long)])
def test_keeps_all_connections_when_many_clients_stay(registry, count):
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    path = f"/schemas/ids/{registry.register('kept', record('Kept'))}"
    with ExitStack() as stack:
        links = [stack.enter_context(closing(registry.connect())) for _ in range(count)]
        # A closed connection would raise an error in the second round.
        assert {registry.call("GET", path, link=link).status for link in 2 * links} == {200}


def test_refuses_clients_when_they_change_the_topic(broker, registry):
    batch = raw.build_batch([b"{}"], key=b"{}")
    purge = {"Topics": [{"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "Offset": -1}]}], "TimeoutMs": 30_000}
    with Connection(broker) as client:
        (written,) = client.ask(*requests.produce(8, TOPIC, batch))["Responses"][0]["PartitionResponses"]
        (purged,) = client.ask("DeleteRecords", 2, purge)["Topics"][0]["Partitions"]
    assert (written["ErrorCode"], purged["ErrorCode"]) == (INVALID_TOPIC, INVALID_TOPIC)
    assert "Only the schema registry writes" in written["ErrorMessage"]


def test_counts_and_audits_when_a_schema_is_registered(broker, registry, unique):
    subject, before = unique("counted"), metrics.of(broker)
    registry.register(subject, record("Counted"))
    registry.register(subject, record("Counted"))
    registry.call("GET", "/nowhere")
    after = metrics.of(broker)

    def growth(name: str, **labels) -> float:
        key = metrics.sample(f"ottla_schema_registry_{name}", **labels)
        return after[key] - before[key]

    assert [growth(name) for name in ("subjects", "versions", "changes_total")] == [1, 1, 1]
    assert [growth("responses_total", status=status) for status in ("2xx", "4xx", "5xx")] == [2, 1, 0]
    assert after[metrics.sample("ottla_memory_used_bytes", pool="schemas")] > 0
    manual = (settings.CHECKOUT / "docs/metrics.md").read_text()
    assert [name for name, _ in after if "schema_registry" in name and f"`{name}" not in manual] == []
    (line,) = until("the audit line", lambda: [line for line in broker.log.splitlines() if subject in line])
    assert line.endswith('Asked by "User:ANONYMOUS" at 127.0.0.1 (ottla.audit)')


@pytest.mark.long
def test_survives_when_references_would_exceed_the_memory(new_broker, memory_limit):
    """Nested arrays take far more memory than their text, and a parse holds all references at once."""
    broker = new_broker(address())
    limit, api = memory_limit(broker, 256), Api(broker.start())
    arrays = ",".join(["[" * 40 + "]" * 40] * 2500)
    fixed = lambda name: {"schema": f'{{"type": "fixed", "size": 1, "name": "{name}", "note": [{arrays}]}}'}
    names = [f"F{number}" for number in range(18)]
    for name in names:
        api.register(name, fixed(name))
    references = [{"name": name, "subject": name, "version": 1} for name in names]
    answer = api.call("POST", "/subjects/all/versions", fixed("All") | {"references": references})
    assert answer.error == (422, 42209) and "more memory" in answer.body["message"] and limit.kills == 0
