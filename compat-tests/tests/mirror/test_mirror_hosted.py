"""Sources like hosted services: the files of vendors, OAuth, MSK's IAM, and missing APIs. No real service is used."""

import json
import re
import shutil
import ssl
import subprocess
import threading
import time
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from harness import mirroring, settings, tiering
from harness.clients import rdkafka
from harness.mirroring import ERROR, Mirror, commit, filled, until_committed, until_copied
from harness.nodes import compaction, sasl, view
from harness.nodes.certificates import CA, trust_store
from harness.nodes.identity import CLIENT, PACKAGE, Provider
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.hosted import HostedService, signed_parameters

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")
TOPIC_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED = 29, 30, 31
INVALID_REQUEST = 42
TOKEN_URL = "sasl.oauthbearer.token.endpoint.url"
ALLOWED_URLS, ALLOWED_DOMAINS = "ottla.mirror.allowed.token.urls", "ottla.mirror.allowed.iam.domains"
AWS = "software.amazon.msk.auth.iam"
MSK = {
    "security.protocol": "SASL_SSL",
    "sasl.mechanism": "AWS_MSK_IAM",
    "sasl.jaas.config": f"{AWS}.IAMLoginModule required;",
    "sasl.client.callback.handler.class": f"{AWS}.IAMClientCallbackHandler",
}
MSK_OAUTH = MSK | {
    "sasl.mechanism": "OAUTHBEARER",
    "sasl.jaas.config": f"{PACKAGE}.OAuthBearerLoginModule required;",
    "sasl.login.callback.handler.class": f"{AWS}.IAMOAuthBearerLoginCallbackHandler",
    "sasl.client.callback.handler.class": f"{AWS}.IAMOAuthBearerLoginCallbackHandler",
}


@pytest.fixture
def ca(tmp_path):
    return CA(tmp_path / "ca")


@pytest.fixture
def provider(tmp_path):
    with closing(Provider(tmp_path)) as made:
        yield made


@pytest.fixture
def hosted(new_broker):
    """Starts a source with the topic `orders` behind a stand-in, and a destination. With `ca`, the stand-in has TLS.

    Returns the source, the stand-in, and a mirror that is not created yet.
    """
    with ExitStack() as stack:

        def start(ca: CA | None = None, destination: dict[str, str] | None = None):
            tls = ca and ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca.certificate)
            if tls:
                tls.load_cert_chain(ca.issue("service").store)
                tls.verify_mode = ssl.CERT_OPTIONAL
            source = new_broker(mirroring.SMALL | compaction.BUSY)
            service = stack.enter_context(closing(HostedService(source, tls)))
            _, other = mirroring.started(source, new_broker(mirroring.SMALL | (destination or {})))
            filled(source, "orders")
            return source, service, Mirror(service, other)

        yield start


def without_aws(monkeypatch, tmp_path) -> None:
    """Hides the AWS credentials of whoever runs the tests."""
    for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN", "WEB_IDENTITY_TOKEN_FILE", "PROFILE"):
        monkeypatch.delenv(f"AWS_{name}", raising=False)
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "absent"))
    monkeypatch.setenv("AWS_REGION", "eu-west-1")


def stored(broker) -> bytes:
    """Returns the metadata log."""
    return b"".join(file.read_bytes() for file in broker.data.rglob("*") if file.is_file() and "metadata" in str(file))


def configs(broker, topic: str) -> dict[str, str]:
    with Connection(broker) as connection:
        [result] = connection.ask(*requests.describe_configs(4, view.TOPIC_CONFIGS, topic, None))["Results"]
    return {config["Name"]: config["Value"] for config in result["Configs"]}


# ---- files


def test_copies_when_the_file_is_that_of_a_vendor(hosted, ca):
    source, service, mirror = hosted(ca)
    for topic in ("_confluent-command", "_redpanda.audit_log", "_schemas"):
        filled(source, topic, 1)
    password = "Endpoint=sb://demo.example/;SharedAccessKeyName=mirror;SharedAccessKey=a+b/c="
    service.accepts = lambda mechanism, message: message == f"\0$ConnectionString\0{password}".encode()
    unrelated = {
        "client.dns.lookup": "use_all_dns_ips",
        "session.timeout.ms": "45000",
        "acks": "all",
        "ssl.protocol": "TLS",
        "schema.registry.url": "https://registry.example",
        "basic.auth.credentials.source": "USER_INFO",
        "basic.auth.user.info": "key:registry-secret",
    }
    jaas = sasl.module("PLAIN", "$ConnectionString", password).replace('"', "'")
    login = {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "sasl.jaas.config": jaas} | trust_store(ca)
    shown = mirror.configure("--create", login | unrelated)
    assert shown.count("ignores") == 1 and ", ".join(unrelated) in shown
    until_copied(source, mirror.destination, "orders")
    assert {row["topic"] for row in mirror.describe()["partitions"]} == {"orders", "_schemas"}
    assert service.bootstrap.encode() in stored(mirror.destination)
    assert b"registry-secret" not in stored(mirror.destination) + shown.encode()

    assert "security.protocol=PLAINTEXT" in mirror.configure("--alter", code=ERROR)


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (
            ["acks=all", "topic.include=a"],
            "line 4: a mirror has no setting topic.include. Did you mean topics.include?",
        ),
        (["num.fetchers=0"], "line 3: num.fetchers must be a number"),
        (["ssl.engine.factory.class=Own"], "line 3: a mirror does not support ssl.engine.factory.class"),
        (["sasl.password=hush"], "line 3: a mirror does not support sasl.password. Use the vendor's file for Java"),
        (["ssl.truststore.password=hush"], "line 3: ssl.truststore.password has no effect"),
        (["sasl.jaas.config=Module required", 'hush="";'], "line 4: this is not a known setting"),
        (
            [f"{key}={value}".replace(";", ' awsRoleArn="hush";') for key, value in MSK.items()],
            "line 5: sasl.jaas.config has the option awsRoleArn, which is not supported",
        ),
    ],
    ids=["misspelled", "value", "restriction", "librdkafka", "no-effect", "backslash", "role"],
)
def test_names_the_line_when_a_setting_is_wrong(tmp_path, lines, expected):
    file = tmp_path / "client.properties"
    file.write_text("\n".join(["# A comment", "bootstrap.servers=source:9092", *lines]))
    tool = [str(settings.OTTLA_BIN), "kafka-cluster-mirrors", "--bootstrap-server", f"127.0.0.1:{free_port()}"]
    done = subprocess.run(
        [*tool, "--create", "--mirror", "old", "--mirror-config", str(file)], capture_output=True, text=True
    )
    assert done.returncode == ERROR and expected in done.stderr and "hush" not in done.stdout + done.stderr


@pytest.mark.long
def test_reloads_the_key_store_when_its_file_changes(hosted, ca, tmp_path):
    source, service, mirror = hosted(ca)
    store = shutil.copy(ca.pkcs12(ca.issue("first"), "secret"), tmp_path / "client.keystore.p12")
    keys = {"ssl.keystore.type": "PKCS12", "ssl.keystore.location": store, "ssl.keystore.password": "secret"}
    mirror.create({"security.protocol": "SSL", "ssl.protocol": "TLS"} | keys | trust_store(ca))
    until_copied(source, mirror.destination, "orders")
    assert set(service.certificates) == {"first"}

    store.write_bytes(b"half written")
    until("the warning", lambda: "Cannot reload a changed TLS file" in mirror.destination.log)
    shutil.copy(ca.pkcs12(ca.issue("second"), "secret"), store)

    def reconnects() -> bool:
        service.changes["Metadata"] = lambda response: (service.changes.clear(), _hang_up())
        return "second" in service.certificates

    until("a connection with the new certificate", reconnects)


def _hang_up() -> None:
    raise ConnectionResetError


# ---- OAuth


def oauth(provider: Provider) -> dict[str, str]:
    options = f'clientId="{CLIENT[0]}" clientSecret="{CLIENT[1]}" scope="kafka" extension_logicalCluster="one"'
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.jaas.config": f"{PACKAGE}.OAuthBearerLoginModule required {options};",
        # Vendors still name the package of Kafka 3.3.
        "sasl.login.callback.handler.class": f"{PACKAGE}.secured.OAuthBearerLoginCallbackHandler",
        TOKEN_URL: provider.token_url,
    }


@pytest.mark.parametrize(
    ("kind", "lifetime"),
    [("ottla", 6), pytest.param("kafka", 30, marks=[pytest.mark.long, pytest.mark.heavy, pytest.mark.timeout(400)])],
)
def test_copies_without_an_error_while_tokens_expire(new_broker, provider, kind, lifetime):
    provider.lifetime = lifetime
    address = f"127.0.0.1:{free_port()}"
    # Kafka ends a session at the expiry of its token only if this limit is set.
    source = new_broker(
        mirroring.SMALL | provider.listener("SASL") | {"connections.max.reauth.ms": "600000"}, target=kind
    )
    for key in ("listeners", "advertised.listeners"):
        source.properties[key] += f",SASL://{address}"
    source.properties["listener.security.protocol.map"] += ",SASL:SASL_PLAINTEXT"
    source.options = provider.allow()
    source.write_config()
    _, destination = mirroring.started(source, new_broker(mirroring.SMALL | {ALLOWED_URLS: provider.token_url}))
    commit(source, "readers", filled(source, "orders"), 1)
    mirror = Mirror(source, destination)
    shown = mirror.configure("--create", oauth(provider) | {"bootstrap.servers": address})
    until_copied(source, destination, "orders")
    until_committed(destination, "readers", "orders", 1)
    mirror.until_partition("orders", state="MIRRORING")
    log_start, tokens_before = len(destination.log), len(provider.granted)

    deadline = time.monotonic() + (3.2 if kind == "kafka" else 2.2) * lifetime
    while time.monotonic() < deadline:
        end = tiering.fill(source, "orders", 5)
        until(f"offset {end}", lambda: mirroring.bounds(destination, "orders") == (0, end))
        status = mirror.describe()
        assert (status["errors"], [row["state"] for row in status["partitions"]]) == ([], ["MIRRORING"]), status
        time.sleep(1)
    commit(source, "readers", "orders", end)
    shown += mirror.run("--stop", "--drain")
    until_copied(source, destination, "orders")
    until_committed(destination, "readers", "orders", end)
    assert not re.findall(r".*WARN.*(?:mirror|authentication).*", destination.log[log_start:])
    assert len(provider.granted) - tokens_before >= (3 if kind == "kafka" else 2)
    assert set(provider.granted) == {"grant_type=client_credentials&scope=kafka"}
    assert CLIENT[1] not in shown + destination.log


def test_sends_nothing_when_the_brokers_have_not_allowed_it(hosted, ca, provider, tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    file = tmp_path / "token"
    file.write_text("private")
    allowed = {ALLOWED_URLS: f"{provider.token_url}/other,file://{file}", ALLOWED_DOMAINS: "host,example.com"}
    _, service, mirror = hosted(ca, allowed)
    login = oauth(provider) | {"security.protocol": "SASL_SSL"} | trust_store(ca)
    # Whoever may alter the cluster must not be able to widen the lists.
    with Connection(mirror.destination) as connection:
        for broker in ("", "1"):
            for key, value in ((ALLOWED_URLS, provider.token_url), (ALLOWED_DOMAINS, "localhost")):
                changed = [{"Name": key, "ConfigOperation": 0, "Value": value}]
                resource = {"ResourceType": view.BROKER_CONFIGS, "ResourceName": broker, "Configs": changed}
                [result] = connection.ask("IncrementalAlterConfigs", 1, {"Resources": [resource]})["Responses"]
                assert result["ErrorCode"] != 0
    assert ALLOWED_URLS in mirror.configure("--create", login, ERROR)
    assert "may not name a file" in mirror.configure("--create", login | {TOKEN_URL: f"file://{file}"}, ERROR)
    assert ALLOWED_DOMAINS in mirror.configure("--create", MSK | trust_store(ca), ERROR)
    assert (service.sasl_messages, provider.granted) == ([], [])


# ---- IAM


def test_signs_tokens_when_the_environment_has_aws_keys(hosted, ca, tmp_path, monkeypatch):
    without_aws(monkeypatch, tmp_path)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "AKIDEXAMPLE")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "aws/secret+key")
    source, service, mirror = hosted(ca, {ALLOWED_DOMAINS: "localhost"})
    service.accepts = lambda name, it: name == "OAUTHBEARER" and signed_parameters(it, "aws/secret+key", "eu-west-1")
    shown = mirror.configure("--create", MSK | trust_store(ca)) + mirror.configure(
        "--alter", MSK_OAUTH | trust_store(ca)
    )
    tiering.fill(source, "orders", 5)
    until_copied(source, mirror.destination, "orders")
    assert "aws/secret+key" not in shown + mirror.destination.log

    # The tools use the same client.
    file = mirroring.write_properties(tmp_path / "msk.properties", MSK | trust_store(ca))
    tool = [str(settings.OTTLA_BIN), "kafka-topics", "--bootstrap-server", service.bootstrap, "--command-config", file]
    assert "orders" in subprocess.run([*tool, "--list"], capture_output=True, text=True).stdout
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    refused = subprocess.run([*tool, "--list"], capture_output=True, text=True)
    assert refused.returncode == 1 and "Access denied" in refused.stdout + refused.stderr


@pytest.mark.long
def test_signs_tokens_when_the_machine_has_a_role(hosted, ca, tmp_path, monkeypatch):
    role = {"AccessKeyId": "ASIA", "SecretAccessKey": "hush", "Token": "a+b/c=", "Expiration": "2100-01-01T00:00:00Z"}

    class InstanceMetadata(BaseHTTPRequestHandler):
        def do_GET(self):
            body = (json.dumps(role) if self.path.endswith("/role") else "role").encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_PUT = do_GET

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), InstanceMetadata) as server, ExitStack() as stack:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
        without_aws(monkeypatch, tmp_path)
        monkeypatch.setenv("AWS_METADATA_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
        source, service, mirror = hosted(ca, {ALLOWED_DOMAINS: "localhost"})
        parameters = lambda message: signed_parameters(message, "hush", "eu-west-1") or {}
        service.accepts = lambda _, message: parameters(message).get("X-Amz-Security-Token") == role["Token"]
        mirror.create(MSK | trust_store(ca))
        until_copied(source, mirror.destination, "orders")


# ---- missing APIs and permissions


def failing(code: int):
    """Returns a change that sets each error code below the top level of a response."""

    def change(part, is_top: bool = True) -> None:
        if isinstance(part, dict) and "ErrorCode" in part and not is_top:
            part["ErrorCode"] = code
        for inner in part.values() if isinstance(part, dict) else part if isinstance(part, list) else ():
            change(inner, False)

    return change


@pytest.mark.parametrize("how", ["hidden", pytest.param("refused", marks=pytest.mark.long)])
def test_copies_with_a_warning_when_the_source_has_no_configs_or_acls(hosted, how):
    # With its own defaults, the destination would compact the topics, and delete their records at once.
    source, service, mirror = hosted(destination={"log.cleanup.policy": "compact,delete", "log.retention.ms": "1"})
    if how == "hidden":
        # The versions are those of Kafka 1.0, as in public logs of Event Hubs.
        old = {"Fetch": 6, "ListOffsets": 2, "Metadata": 5, "OffsetFetch": 3, "ListGroups": 1, "DescribeGroups": 1}
        missing = ("DescribeConfigs", "DescribeAcls", "OffsetForLeaderEpoch", "DescribeUserScramCredentials")
        service.versions = old | dict.fromkeys(missing)
    else:
        service.changes["DescribeConfigs"] = failing(INVALID_REQUEST)
        service.changes["DescribeAcls"] = lambda response: response.update(ErrorCode=INVALID_REQUEST)
    commit(source, "readers", "orders", 7)
    tiering.try_create(source, "table", compaction.COMPACTED)
    compaction.produce(source.bootstrap, "table", [compaction.record(number) for number in range(600)])
    read = lambda broker: [compaction.record_fields(it) for it in rdkafka.read_all(broker.bootstrap, "table")]
    until("the compaction", lambda: compaction.is_clean(source, "table", read(source)))

    shown = mirror.configure("--create")
    assert "does not describe the configs" in shown and "does not list ACLs" in shown
    until_copied(source, mirror.destination, "orders")
    assert any("does not describe the configs" in note for note in mirror.describe()["notes"])
    assert "not compared: ACLs" in mirror.run("--stop", "--drain")
    assert read(mirror.destination) == read(source) and len(read(source)) < 600
    until_committed(mirror.destination, "readers", "orders", 7)
    safe = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
    assert safe.items() <= configs(mirror.destination, "table").items()


def test_creates_nothing_when_one_request_of_the_mirror_fails(hosted):
    source, service, mirror = hosted()
    commit(source, "readers", "orders", 7)
    for api, change, remedy in [
        ("Fetch", failing(TOPIC_AUTHORIZATION_FAILED), "topic orders: the mirror's user may not read"),
        ("ListOffsets", failing(INVALID_REQUEST), "topic orders: ListOffsets fails"),
        ("OffsetForLeaderEpoch", failing(INVALID_REQUEST), "topic orders: OffsetForLeaderEpoch fails"),
        ("OffsetFetch", failing(GROUP_AUTHORIZATION_FAILED), "readers"),
        ("DescribeConfigs", failing(TOPIC_AUTHORIZATION_FAILED), "topic orders: DescribeConfigs fails"),
        ("DescribeAcls", lambda response: response.update(ErrorCode=CLUSTER_AUTHORIZATION_FAILED), "Allow Describe"),
    ]:
        service.changes = {api: change}
        assert remedy in mirror.configure("--create", code=ERROR), api
    service.changes, service.versions = {}, {"Fetch": 4}
    assert "of Fetch" in mirror.configure("--create", code=ERROR)
    assert service.bootstrap not in mirror.run("--list")
    service.versions = {}
    mirror.create()
