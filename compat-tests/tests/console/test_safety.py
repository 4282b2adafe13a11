"""The console allows no more than its user's client could do, and other web pages cannot use it."""

import base64
import json
import socket
import ssl
import struct
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from harness.checks import metrics
from harness.checks.console import commit, create, write
from harness.clients import browser
from harness.clients.browser import ADDRESS, log_in, request, token
from harness.nodes import acls, sasl
from harness.nodes.certificates import CA, key_store, trust_store
from harness.nodes.secure_cluster import USERS
from harness.ports import free_port
from harness.waiting import until

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no console"), pytest.mark.xdist_group("console-safety")]

HOSTILE = """</title></textarea></pre>"'><script>alert(1)</script><img src=//evil.example onerror=alert(2)>"""


def topics(node) -> set[str]:
    return set(AdminClient({"bootstrap.servers": node.bootstrap}).list_topics().topics)


@pytest.mark.long
def test_shows_only_the_permitted_when_user_has_few_acls(new_tab, new_cluster):
    cluster = browser.with_consoles(new_cluster("3", secure=True, overrides={"offsets.topic.num.partitions": "3"}))
    node = cluster.start().nodes[1]
    for name in ("open", "classified"):
        write(node, create(node, name, 3, 3), [{"value": f"{name} {n}", "partition": n} for n in range(3)])
        commit(node, f"{name}-group", name, {0: 0})
    commit(node, "open-group", "classified", {0: 0})
    boss, eve = new_tab(node), new_tab(cluster.nodes[2])
    boss.open("/access/users")
    boss.inspect("login")
    boss.submit(user="app", password=USERS["app"])
    boss.click("Add a user")
    assert "PASSWORD" in boss.change(user="ann", password="anns-secret")
    for kind in ("Topic", "Group"):
        boss.open("/access/add-acl")
        boss.change(principal="ann", operation="Read", kind=kind, name="open", prefix=True)
    boss.inspect("acls")
    boss.click("Check a permission")
    for operation, answer in (("Describe", "Yes. The rule is: allow User:ann Read on Topic"), ("Write", "No. No ACL")):
        boss.submit(principal="ann", operation=operation, kind="Topic", name="open-2")
        assert answer in boss.text
    boss.inspect("check")

    until("the login with SCRAM", lambda: eve.log_in("ann", "anns-secret") or "Overview" in eve.text)
    until("the ACLs", lambda: eve.open("/topics/records", topic="open") and len(eve.rows("Records")) == 3)
    [row] = until("the group", lambda: eve.open("/groups") and eve.rows("Groups"))
    assert (row[1], row[2].splitlines()[0], row[5]) == ("no permission", "≥ 1", "open")
    assert eve.open("/") == 200 and "healthy" not in eve.text and "You may not see some groups" in eve.text
    for path in ("/", "/topics", "/groups", "/brokers", "/transactions", "/access", "/access/users", "/access/quotas"):
        assert eve.open(path) == 200 and "classified" not in eve.page.content() and str(node.data) not in eve.text
    assert eve.open("/groups/show", group="open-group") == 200 and "classified" not in eve.page.content()
    for path in (
        "/topics/show",
        "/topics/records",
        "/topics/configs",
        "/topics/record",
        "/groups/show",
        "/access/check",
    ):
        query = {"topic": "classified", "group": "classified-group", "partition": 0, "offset": 0, "principal": "app"}
        assert eve.open(path, **query) == 403 and "lacks a permission" in eve.text, path
    for path, fields in [
        ("/topics/create", {"topic": "new"}),
        ("/topics/write", {"value": "x"}),
        ("/topics/purge", {"confirm": "open"}),
        ("/topics/delete", {"confirm": "open"}),
        ("/access/add-acl", {"principal": "ann", "name": "classified"}),
        ("/access/set-user", {"user": "app", "password": "mine"}),
    ]:
        eve.open(path, topic="open")
        eve.submit(**fields)
        assert "lacks a permission" in eve.text, path

    boss.open("/access")
    boss.click("Remove: allow User:ann Read on Topic with the prefix open from host *")
    boss.change(confirm="User:ann")
    until("the end of the permission", lambda: eve.open("/topics/records", topic="open") == 403)
    [cookie] = [it for it in eve.context.cookies() if not it["name"].endswith("-known")]
    eve.click("Log out")
    assert cookie["httpOnly"] and request(cluster.nodes[2], "/", Cookie=f"{cookie['name']}={cookie['value']}")[0] == 303
    boss.open("/access/users")
    boss.inspect("users")
    boss.click("Delete ann")
    boss.change(confirm="ann")
    until(
        "the end of the user",
        lambda: eve.log_in("ann", "anns-secret") or "is wrong" in eve.text or eve.click("Log out"),
    )
    logs = "".join(one.log for one in cluster.nodes.values())
    assert 'User:app at 127.0.0.1 with client id "ottla-console"' in logs and "anns-secret" not in logs


def with_logins(new_broker, *mechanisms: str):
    broker = new_broker(browser.address() | {"ottla.http.address": f"127.0.0.1:{free_port()}"})
    broker.properties["listeners"] += f",USERS://127.0.0.1:{(port := free_port())}"
    broker.properties["advertised.listeners"] += f",USERS://127.0.0.1:{port}"
    broker.properties["listener.security.protocol.map"] += ",USERS:SASL_PLAINTEXT"
    broker.properties |= sasl.listener("USERS", ("ann", "secret"), {"ann": "secret"}, mechanisms)
    broker.write_config()
    return broker.start()


def test_limits_logins_when_passwords_are_guessed(new_broker):
    broker = with_logins(new_broker, "PLAIN")
    assert request(broker, "/topics")[1]["Location"] == "/login?next=%2Ftopics"
    for elsewhere in ("//evil.example", "/%5Cevil.example", "/%09/evil.example", "https://evil.example"):
        assert log_in(broker, "ann", "secret", f"/login?next={elsewhere}")[1]["Location"] == "/"
    assert [log_in(broker, "ann", f"guess {n}")[0] for n in range(11)] == [403] * 10 + [429]
    assert log_in(broker, "ann", "secret")[0] == 429
    page = metrics.get(int(broker.properties["ottla.http.address"].rpartition(":")[2]), "/metrics")[1]
    assert "ottla_console_failed_logins_total 10" in page and "guess" not in broker.log


def test_refuses_a_password_when_it_is_for_nodes_only(new_broker):
    protocols = {"listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT"}
    protocols |= {"sasl.mechanism.inter.broker.protocol": "PLAIN"}
    logins = sasl.listener("CONTROLLER", ("node", "secret"), {"node": "secret"}, ("PLAIN",))
    logins |= sasl.listener("PLAINTEXT", ("ann", "own"), {"ann": "own"}, ("PLAIN",))
    broker = new_broker(browser.address() | protocols | logins | {"sasl.mechanism.controller.protocol": "PLAIN"})
    assert log_in(broker.start(), "node", "secret")[0] == 403 and log_in(broker, "ann", "own")[0] == 303


def oauth_token(seconds: int) -> str:
    """Returns an unsigned token that is valid for so long."""
    parts = ({"alg": "none"}, {"sub": "ann", "exp": time.time() + seconds})
    return "".join(base64.urlsafe_b64encode(json.dumps(it).encode()).decode().rstrip("=") + "." for it in parts)


def test_accepts_a_token_only_when_it_is_valid(new_broker):
    broker = with_logins(new_broker, "OAUTHBEARER")
    assert [log_in(broker, "", oauth_token(seconds))[0] for seconds in (-100, -1, 100)] == [403, 403, 303]


@pytest.mark.long
def test_ends_a_session_when_its_token_expires(new_broker):
    broker = with_logins(new_broker, "OAUTHBEARER")
    cookie = log_in(broker, "", oauth_token(10))[1]["Set-Cookie"].split(";")[0]
    assert request(broker, "/topics", Cookie=cookie)[0] == 200
    until("the end of the session", lambda: request(broker, "/topics", Cookie=cookie)[0] == 303)


def test_takes_the_user_from_a_certificate_when_tls_is_on(new_broker, tmp_path):
    ca = CA(tmp_path / "ca")
    tls = key_store(ca.issue("node")) | trust_store(ca) | {"ssl.client.auth": "requested"}
    protocols = {"listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SSL"}
    broker = new_broker(browser.address() | tls | protocols | {"ottla.console.ssl.enable": "true"}).start()
    context, own = ssl.create_default_context(cafile=ca.certificate), ca.issue("ann")
    get = lambda: (
        urllib.request.urlopen(f"https://{broker.properties[ADDRESS]}/topics", context=context).read().decode()
    )
    assert "<h1>Log in</h1>" in get()
    context.load_cert_chain(own.certificate, own.key)
    assert "<h1>Topics</h1>" in get() and "CN=ann" in get()


@pytest.mark.parametrize("client_auth", ["ssl.client.auth", "listener.name.console.ssl.client.auth"])
def test_asks_for_password_when_only_nodes_use_certificates(new_broker, tmp_path, client_auth):
    ca = CA(tmp_path / "ca")
    tls = key_store(ca.issue("node")) | trust_store(ca) | {"ssl.client.auth": "required", client_auth: "required"}
    passwords = sasl.listener("CLIENTS", ("ann", "secret"), {"ann": "secret"}, ("PLAIN",))
    protocols = {"listener.security.protocol.map": "CONTROLLER:SSL,PLAINTEXT:SSL,CLIENTS:SASL_SSL"}
    broker = new_broker(browser.address() | tls | passwords | protocols | {"ottla.console.ssl.enable": "true"})
    broker.properties["listeners"] += f",CLIENTS://127.0.0.1:{free_port()}"
    broker.write_config()
    url = f"https://{broker.start().properties[ADDRESS]}/topics"
    context = ssl.create_default_context(cafile=ca.certificate)
    if client_auth == "ssl.client.auth":
        assert b'type="password"' in urllib.request.urlopen(url, context=context).read()
    laptop = ca.issue("laptop")
    context.load_cert_chain(laptop.certificate, laptop.key)
    assert b'type="password"' in urllib.request.urlopen(url, context=context).read()


def test_refuses_to_act_for_a_user_when_a_client_asks(new_broker):
    broker = new_broker(acls.PROPERTIES).start()
    acls.protect(broker)
    principal = b"\0\0\x05User\x05root\0\0"
    for key, body in (
        (30001, bytes([len(principal) + 1]) + principal + b"\x0c127.0.0.1:1\0"),
        (30002, b"\xff" * 4 + b"\0\0"),
        (30003, struct.pack(">ib", -1, 0)),
        (30003, struct.pack(">ib", 2, 0)),
    ):
        with socket.create_connection(("127.0.0.1", broker.port), source_address=(acls.CLIENT, 0)) as client:
            frame = struct.pack(">hhihb", key, 0, 1, -1, 0) + body
            client.sendall(struct.pack(">i", len(frame)) + frame)
            assert struct.unpack(">iibh", client.recv(11, socket.MSG_WAITALL))[3] == 31


def test_shows_text_when_names_and_values_have_tags(new_tab, new_broker, new_member):
    broker = new_broker(browser.address() | {"broker.rack": HOSTILE, "offsets.topic.num.partitions": "1"}).start()
    name, tab = create(broker, "t"), new_tab(broker)
    write(broker, name, [{"key": HOSTILE, "value": HOSTILE, "headers": {HOSTILE: HOSTILE}}])
    commit(broker, HOSTILE, name, {0: 0})
    new_member(broker.bootstrap, HOSTILE, name, client_id=HOSTILE)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": HOSTILE})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(name, "x")
    producer.flush()
    for path, fields in [("/access/set-user", {"password": "p"}), ("/access/set-quota", {"value": "1000000"})]:
        tab.open(path)
        tab.change(user=HOSTILE, **fields)
    until("the member", lambda: tab.open("/groups/show", group=HOSTILE) and tab.rows("Members"))
    everywhere = dict.fromkeys(("group", "q", "id", "user", "value", "headers", "principal", "name", "at"), HOSTILE)
    pages = "/ /topics /topics/records /topics/record /topics/write /topics/configs /groups /groups/show /groups/reset"
    pages += " /groups/delete /groups/configs /brokers /transactions /transactions/abort /access/users /access/quotas"
    pages += " /access/set-user /access/delete-user /access/set-quota /access/add-acl /access/remove-acl"
    for path in pages.split():
        assert tab.open(path, topic=name, partition=0, offset=0, **everywhere) == 200, path
        assert tab.page.locator("script, img").count() == 2, path
        values = tab.main.locator("input, textarea").evaluate_all("all => all.map(it => it.value)")
        assert HOSTILE in tab.text or HOSTILE in values, path
    assert tab.open("/topics/show", topic=HOSTILE) == 404 and HOSTILE in tab.text


def test_changes_nothing_when_another_page_sends_the_form(tab, broker):
    secret = token(request(broker, "/topics/create")[2])
    form = (
        f'<form method=post action="{tab.origin}/topics/create?topic=forged&token={secret}"><button>Go</button></form>'
    )

    class Attacker(BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(
                f'HTTP/1.0 200 OK\r\n\r\n<!doctype html>{form}<iframe src="{tab.origin}"></iframe>'.encode()
            )

    with HTTPServer(("127.0.0.1", 0), Attacker) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        page = tab.context.new_page()
        page.goto(f"http://127.0.0.1:{server.server_port}")
        assert "Overview" not in page.frames[1].content()
        with page.expect_navigation() as sent:
            page.click("button")
        assert sent.value.status == 403
        page.close()
        server.shutdown()
    fields = {"topic": "forged", "token": secret}
    for form, headers in [
        (fields, {}),
        (fields, {"Origin": "null"}),
        (fields | {"token": "guess"}, {"Origin": tab.origin}),
        (fields, {"Origin": "http://evil.example", "Host": "evil.example"}),
        (None, {"Host": "evil.example"}),
        (None, {"Sec_Fetch_Site": "cross-site", "Sec_Fetch_Dest": "image"}),
    ]:
        assert request(broker, "/topics/create", form, **headers)[0] == 403, headers
    assert "Add it to ottla.console.host.names" in request(broker, "/console.js", Host="evil.example")[2]
    assert request(broker, f"/topics/create?topic=forged&token={secret}")[0] == 200 and "forged" not in topics(broker)
    status, headers, _ = request(broker, "/topics/create", fields, Origin=tab.origin)
    assert status == 303 and "forged" in topics(broker) and "default-src 'none'" in headers["Content-Security-Policy"]


def test_refuses_all_changes_when_it_is_read_only(new_broker):
    broker = with_logins(new_broker, "PLAIN")
    broker.terminate()
    broker.properties |= {"ottla.console.mode": "read-only", "ottla.console.host.names": "kafka.example"}
    broker.write_config()
    own = {"Cookie": log_in(broker.start(), "ann", "secret")[1]["Set-Cookie"].split(";")[0], "Host": "kafka.example"}
    page = request(broker, "/topics", **own)[2]
    assert "<h1>Topics</h1>" in page and "Create a topic" not in page
    form = {"token": token(page), "topic": "new"}
    status, _, page = request(broker, "/topics/create", form, Origin="http://kafka.example", **own)
    assert status == 403 and "This console is read-only" in page and not topics(broker)


@pytest.mark.parametrize("mode", ["on", "off"])
def test_stays_closed_when_only_metrics_are_opened(new_broker, mode):
    port = free_port()
    broker = new_broker({"ottla.http.address": f"0.0.0.0:{port}", "ottla.console.mode": mode}).start()
    assert metrics.get(port, "/")[0] == metrics.get(port, "/topics")[0] == 404
    # Another broker of the tests may have the default port.
    assert ("127.0.0.1:9405" in broker.log) == (mode == "on")


def test_answers_a_probe_only_when_its_topic_is_permitted(new_broker):
    broker = new_broker(acls.PROPERTIES).start()
    for name in ("open", "classified"):
        write(broker, create(broker, name), [{"value": "x"}])
    rules = [acls.acl("describe", "cluster", "kafka-cluster"), acls.acl("describe", "topic", "open")]
    probes = json.dumps([["open", 0, -(2**63)], ["open", 0, 2**63 - 1], ["open", -1, 0], ["classified", 0, 0]]).encode()
    field = bytes([len(probes) + 1]) + probes
    frame = struct.pack(">hhihbib", 30002, 0, 1, -1, 0, 0, 0) + bytes([1, 0, len(field)]) + field
    with acls.granted(acls.protect(broker), rules) as grant, acls.stranger(broker) as client:
        grant()
        grant()
        client.write(struct.pack(">i", len(frame)) + frame)
        answer = bytes(client.receive())
    logs = json.loads(answer[answer.index(b'{"') : -1])["logs"]
    assert [log and log["end"] for log in logs] == [1, 1, None, None]
