"""Tests the chart with TLS, SASL, clients outside of Kubernetes, and separate controllers."""

import json
import socket
import ssl
import urllib.request
from contextlib import ExitStack

import pytest

from harness.kubernetes.clients import Clients
from harness.kubernetes.release import MACHINE, ONE_NODE, PATIENCE, Release, run, slowly, values_for_one_machine
from harness.nodes.certificates import CA
from harness.nodes.chains import is_served

pytestmark = pytest.mark.timeout(3600)

PLAIN = {"name": "clients", "port": 9092, "protocol": "PLAINTEXT"}
SECURE = {"name": "secure", "port": 9093, "protocol": "SASL_SSL"}


def issue(ca: CA, release: Release) -> dict[str, str]:
    """Stores a new key and certificate in the Secret `tls`, and returns that Secret's data."""
    names = [f"DNS:{host}.{release.name}.svc" for host in ("*.ottla-nodes", "ottla", "ottla-console")]
    made = ca.issue("ottla", ",".join([*names, f"IP:{MACHINE}"]))
    files = {"tls.key": made.key, "tls.crt": made.certificate, "ca.crt": ca.certificate}
    data = {key: file.read_text() for key, file in files.items()}
    release.secret("tls", data)
    return data


def serves(port: int, certificate: str) -> bool:
    return ssl.get_server_certificate((MACHINE, port)).split() == certificate.split()


def credentials(own: dict[str, str], bootstrap: str, user: str, password: str) -> dict[str, str]:
    secure = {"security.protocol": "SASL_SSL", "ssl.ca.pem": own["ca.crt"], "bootstrap.servers": bootstrap}
    return secure | {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": password}


@pytest.mark.explore
def test_serves_on_when_tls_sasl_and_acls_are_turned_on(release, clients, tmp_path):
    """Follows the manual's steps. One client writes until its listener is removed, and another from the first step."""
    own = issue(CA(tmp_path), release)
    release.secret("nodes", {"node": "of-nodes"})
    release.secret("ann", {"password": "of-ann"})
    ann = credentials(own, f"ottla.{release.name}.svc:9093", "ann", "of-ann")
    release.deploy()
    with ExitStack() as until_the_end:
        with clients.load({"bootstrap.servers": release.bootstrap}, "plain"):
            release.deploy(
                tls={"secretName": "tls"},
                nodes={"protocols": ["PLAINTEXT", "SASL_SSL"], "secretName": "nodes"},
                listeners=[PLAIN, SECURE],
                users=[{"name": "ann", "secretName": "ann"}],
            )
            until_the_end.enter_context(clients.load(ann, "secure"))
            release.deploy(nodes={"protocols": ["SASL_SSL", "PLAINTEXT"]})
        rules = [{"principal": "ann", "producer": True, "consumer": True, "topic": "secure", "group": "secure"}]
        acls = {"enabled": True, "superUsers": ["ann"], "rules": rules}
        release.deploy(nodes={"protocols": ["SASL_SSL"]}, listeners=[SECURE], acls=acls)
        release.deploy(acls={"superUsers": []})
    assert clients.ask("write", ann, "plain") == "TOPIC_AUTHORIZATION_FAILED"
    for pod in release.get("pods", "--selector", "ottla-node").values():
        for port in (9070, 9071, 9092):
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection((pod["status"]["podIP"], port), timeout=PATIENCE)
    assert release.unused_settings() == []
    assert release.crashes() == {}


@pytest.mark.explore
def test_creates_topics_users_and_acls_when_they_are_missing(release, clients, tmp_path):
    ca = CA(tmp_path)
    own = issue(ca, release)
    release.secret("nodes", {"node": "of-nodes"})
    release.secret("ann", {"word": "it's $(any) text"})
    release.secret("extra", {"file": "mounted"})
    orders = {"name": "orders", "partitions": 3, "config": {"retention.ms": "2d", "segment.bytes": 10485760}}
    release.deploy(
        tls={"secretName": "tls"},
        nodes={"protocols": ["SASL_SSL"], "secretName": "nodes"},
        listeners=[SECURE | {"mechanisms": ["SCRAM-SHA-512", "SCRAM-SHA-256"]}],
        console={"service": True},
        topics=[orders, {"name": "other"}],
        users=[{"name": "ann", "secretName": "ann", "secretKey": "word"}],
        acls={"enabled": True, "rules": [{"principal": "ann", "producer": True, "topic": "ord", "prefixed": True}]},
        extraVolumes=[{"name": "extra", "secret": {"secretName": "extra"}}],
        extraVolumeMounts=[{"name": "extra", "mountPath": "/extra"}],
        **ONE_NODE,
    )
    ann = credentials(own, f"ottla.{release.name}.svc:9093", "ann", "it's $(any) text")
    assert clients.ask("write", ann, "orders") == "written"
    assert clients.ask("write", ann, "other") == "TOPIC_AUTHORIZATION_FAILED"
    assert release.kubectl("exec", "ottla-0", "--", "cat", "/extra/file") == "mounted"

    state = lambda: [release.admin("kafka-topics", "--describe", "--topic", "orders"), release.admin("acl", "list")]
    before, pods = state(), release.pods()
    assert all(part in before[0] for part in ("PartitionCount: 3", "retention.ms=172800000", "segment.bytes=10485760"))
    release.deploy(topics=[orders | {"partitions": 4}, {"name": "orders2"}])
    assert (state(), release.pods()) == (before, pods)
    assert clients.ask("write", ann | {"sasl.mechanism": "SCRAM-SHA-256"}, "orders") == "written"
    assert "orders2" in release.admin("topic", "list")

    address = release.get("services")["ottla-console"]["spec"]["clusterIP"]
    context = ssl.create_default_context(cafile=ca.certificate)
    connection = socket.create_connection((address, 9405), timeout=PATIENCE)
    context.wrap_socket(connection, server_hostname=f"ottla-console.{release.name}.svc").close()
    assert release.unused_settings() == []


@pytest.mark.explore
def test_serves_on_when_certificates_and_passwords_change(release, clients, tmp_path):
    ca = CA(tmp_path)
    own = issue(ca, release)
    users = {"admin": "a+/b=:#!c==", "ann": "first"}
    release.secret("users", users)
    release.secret("nodes", {"node": "old=#!"})
    release.deploy(
        tls={"secretName": "tls"},
        nodes={"protocols": ["SASL_SSL"], "secretName": "nodes"},
        listeners=[SECURE | {"port": 9092}, SECURE | {"name": "external", "type": "NodePort", "nodePort": 30092}],
        users=[{"name": name, "secretName": "users", "secretKey": name} for name in users],
        acls={"enabled": True, "superUsers": ["admin"]},
    )
    release.helm("test", "ottla")

    def auth(user: str, password: str, bootstrap: str = release.bootstrap) -> dict[str, str]:
        return credentials(own, bootstrap, user, password)

    outside = auth("admin", users["admin"], f"{MACHINE}:30092")
    with clients.load(auth("admin", users["admin"]), "inside"), Clients().load(outside, "outside"):
        ports = [30093, 30094, 30095]
        assert Clients().ask("describe", outside, "outside")["addresses"] == [f"{MACHINE}:{port}" for port in ports]
        release.admin("kafka-topics", "--create", "--topic", "anns")
        assert clients.ask("write", auth("ann", "first"), "anns") == "TOPIC_AUTHORIZATION_FAILED"
        release.admin("kafka-acls", "--add", "--allow-principal", "User:ann", "--producer", "--topic", "anns")

        pods = release.pods()
        renewed = issue(ca, release)["tls.crt"]
        slowly("the new certificate on all brokers", lambda: all(serves(port, renewed) for port in ports))
        release.secret("users", users | {"ann": "second"})
        release.deploy()
        assert clients.ask("write", auth("ann", "second"), "anns") == "written"
        assert clients.ask("write", auth("ann", "first"), "anns") == "_AUTHENTICATION"
        assert release.pods() == pods

        release.secret("nodes", {"node": "old=#!", "node2": "new"})
        release.deploy(podAnnotations={"passwords": "both"})
        release.deploy(nodes={"user": "node2"})
        release.secret("nodes", {"node2": "new"})
        release.deploy(podAnnotations={"passwords": "new"})
    assert release.crashes() == {}


@pytest.mark.explore
def test_rolls_when_controllers_are_separate(release, clients, tmp_path):
    ca = CA(tmp_path)
    own = issue(ca, release)
    release.deploy(
        controllers={"separate": True},
        placement={"racksFromZones": True},
        tls={"secretName": "tls"},
        nodes={"protocols": ["SSL"]},
        listeners=[PLAIN | {"protocol": "SSL", "requireClientCertificates": True}],
    )
    release.helm("test", "ottla")
    config = {"bootstrap.servers": release.bootstrap, "security.protocol": "SSL", "ssl.ca.pem": own["ca.crt"]}
    config |= {"ssl.key.pem": own["tls.key"], "ssl.certificate.pem": own["tls.crt"]}
    with clients.load(config, "events"):
        before = release.pods()
        release.deploy(config={"num.partitions": 2})
        assert len(before) == 6 and not set(before.values()) & set(release.pods().values())
    address = release.get("services")["ottla"]["spec"]["clusterIP"]
    context = ssl.create_default_context(cafile=ca.certificate)

    def is_accepted() -> bool:
        connection = socket.create_connection((address, 9092), timeout=PATIENCE)
        with context.wrap_socket(connection, server_hostname=f"ottla.{release.name}.svc") as client:
            try:
                return is_served(client)
            except ssl.SSLError, ConnectionError:
                return False

    assert not is_accepted()
    context.load_cert_chain(ca.issue("ann").store)
    assert is_accepted()
    assert clients.ask("describe", config, "events")["racks"] == ["north"] * 3
    voters = json.loads(release.admin("cluster", "status", "--json", "--brokers-only"))["quorum"]["voters"]
    assert sorted(voter["id"] for voter in voters) == [1000, 1001, 1002]
    assert release.unused_settings() == []
    assert release.crashes() == {}


@pytest.mark.explore
def test_advertises_its_name_when_behind_a_load_balancer(release):
    """No load balancer exists here, so the test uses the inner addresses of the Services."""
    external = PLAIN | {"name": "external", "port": 9094, "type": "LoadBalancer", "host": "kafka-{id}.example.com"}
    sites = {"console": {"service": True}, "schemaRegistry": {"enabled": True}}
    release.deploy(listeners=[PLAIN, external], **ONE_NODE, **sites)
    address = {name: service["spec"]["clusterIP"] for name, service in release.get("services").items()}
    for name in ("ottla-external-bootstrap", "ottla-external-0"):
        assert "broker 0 at kafka-0.example.com:9094" in run("kcat", "-L", "-m", "60", "-b", f"{address[name]}:9094")
    page = urllib.request.Request(f"http://{address['ottla-console']}:9405", headers={"Host": "ottla-console:9405"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(page) as response:
        assert "Ottla" in response.read().decode()
    with opener.open(f"http://{address['ottla']}:8081/subjects") as response:
        assert json.load(response) == []


@pytest.mark.explore
def test_starts_on_one_machine_when_the_manuals_command_replaces_the_defaults(release):
    release.install(placement={"separateMachines": True})
    placed = lambda: [pod["spec"].get("nodeName") for pod in release.get("pods").values()]
    slowly(
        "two refusals", lambda: sum("anti-affinity" in str(pod["status"]) for pod in release.get("pods").values()) == 2
    )
    assert sorted(placed(), key=str) == [None, None, "machine"]
    release.uninstall()
    release.kubectl("delete", "pvc", "--all")
    release.install("--wait", "--set", values_for_one_machine(), placement={"separateMachines": True})
    release.helm("test", "ottla")
