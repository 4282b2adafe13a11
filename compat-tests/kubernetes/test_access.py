"""Tests the chart with TLS, SASL, clients outside of Kubernetes, and separate controllers."""

import json
import socket
import ssl
import urllib.request

import pytest

from harness.kubernetes.clients import Clients
from harness.kubernetes.release import PATIENCE, Release, run, slowly
from harness.nodes.certificates import CA
from harness.nodes.chains import is_served

pytestmark = pytest.mark.timeout(3600)

#: The address of the only machine, from kubernetes/cluster.
MACHINE = "10.77.0.1"


def issue(ca: CA, release: Release) -> dict[str, str]:
    """Stores a new key and certificate in the Secret `tls`, and returns that Secret's data."""
    made = ca.issue("ottla", f"DNS:*.ottla-nodes.{release.name}.svc,DNS:ottla.{release.name}.svc,IP:{MACHINE}")
    files = {"tls.key": made.key, "tls.crt": made.certificate, "ca.crt": ca.certificate}
    data = {key: file.read_text() for key, file in files.items()}
    release.secret("tls", data)
    return data


def serves(port: int, certificate: str) -> bool:
    return ssl.get_server_certificate((MACHINE, port)).split() == certificate.split()


@pytest.mark.explore
def test_serves_on_when_certificates_and_passwords_change(release, clients, tmp_path):
    ca = CA(tmp_path)
    own = issue(ca, release)
    users = {"admin": "a+/b=:#!c==", "ann": "first"}
    release.secret("users", users)
    release.secret("nodes", {"node": "old=#!"})
    release.deploy(
        tls={"secretName": "tls"},
        sasl={"usersSecretName": "users", "nodesSecretName": "nodes"},
        acls={"enabled": True, "superUsers": ["admin"]},
        external={"type": "NodePort"},
    )
    release.helm("test", "ottla")

    def auth(user: str, password: str, bootstrap: str = release.bootstrap) -> dict[str, str]:
        secure = {"security.protocol": "SASL_SSL", "ssl.ca.pem": own["ca.crt"], "bootstrap.servers": bootstrap}
        return secure | {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": password}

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
        release.deploy(sasl={"nodeUser": "node2"})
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
        tls={"secretName": "tls", "requireClientCertificates": True},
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
            except (ssl.SSLError, ConnectionError):
                return False

    assert not is_accepted()
    context.load_cert_chain(ca.issue("ann").store)
    assert is_accepted()
    assert clients.ask("describe", config, "events")["racks"] == ["north"] * 3
    voters = json.loads(release.admin("cluster", "status", "--json", "--brokers-only"))["quorum"]["voters"]
    assert sorted(voter["id"] for voter in voters) == [1000, 1001, 1002]
    assert release.crashes() == {}


@pytest.mark.explore
def test_advertises_its_name_when_behind_a_load_balancer(release):
    """No load balancer exists here, so the test uses the inner addresses of the Services."""
    external = {"type": "LoadBalancer", "host": "kafka-{id}.example.com"}
    sites = {"console": {"service": True}, "schemaRegistry": {"enabled": True}}
    release.deploy(replicas=1, replicationFactor=1, controllers={"count": 1}, external=external, **sites)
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
def test_leaves_pods_pending_when_machines_are_missing(release):
    release.install(placement={"separateMachines": True})
    placed = lambda: [pod["spec"].get("nodeName") for pod in release.get("pods").values()]
    slowly(
        "two refusals", lambda: sum("anti-affinity" in str(pod["status"]) for pod in release.get("pods").values()) == 2
    )
    assert sorted(placed(), key=str) == [None, None, "machine"]
