"""What Strimzi's operator expects of an image: scripts, Secrets, stable settings and metrics."""

import shutil
import ssl
import urllib.request
from types import SimpleNamespace

import pytest
from confluent_kafka.admin import ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from harness import settings
from harness.checks import metrics
from harness.clients import registry
from harness.clients.rdkafka import admin, create_topic, produce, values
from harness.clients.visitor import Visitor
from harness.nodes.certificates import CA, librdkafka
from harness.strimzi import config
from harness.strimzi.operator import Operator
from harness.strimzi.pod import USER
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Place

pytestmark = [
    pytest.mark.only("ottla", reason="the scripts are those of Ottla's image"),
    pytest.mark.root(reason="a pod needs mounts and namespaces"),
]

BOTH = "broker,controller"
BROKER_LOGGER = 8
REGISTRY = {"ottla.schema.registry.address": "0.0.0.0:8081"}
CONSOLE = {"ottla.console.address": "0.0.0.0:9405"}


def reporter_name(name: str) -> str:
    """Returns the name in the dashboards for `strimziMetricsReporter`, given that in the ones for the JMX exporter."""
    if "raftchannelmetrics" in name:
        return name.replace("raftchannelmetrics", "raft_channel_metrics").removesuffix("_total")
    name = name.replace("raftmetrics", "raft_metrics").replace("current_state", "current_state_info")
    name = name.removesuffix("_total") + "persec_total" if name.endswith("_total") else name
    return name.replace("handleravgidle_percent", "handleravgidlepercent_total").replace("idle_percent", "idlepercent")


def missing_metrics(host: str, rename=str) -> list[str]:
    """Returns the metrics of Strimzi's dashboards and alerts that a node lacks, or has without a label."""
    sections = (settings.ROOT / "tests/metrics/dashboards.txt").read_text().split("\n\n")
    lines = [line for section in sections if section.startswith("# Strimzi") for line in section.splitlines()[1:]]
    wanted = {rename(name): set(labels) for name, *labels in map(str.split, lines)}
    assert len(wanted) > 34
    with urllib.request.urlopen(f"http://{host}:9404/metrics") as page:
        found = [(name, set(dict(labels))) for name, labels in metrics.parse(page.read().decode())]
    return [name for name, labels in wanted.items() if not any(name == it and labels <= has for it, has in found)]


def at(operator: Operator, key: str, node: int = 0) -> SimpleNamespace:
    """Returns a node with the address of a site as another pod reaches it."""
    address = operator.spec.config[key].replace("0.0.0.0", operator.pods[node].host)
    return SimpleNamespace(properties={key: address})


def write(operator: Operator, topic: str, replicas: int = 1) -> None:
    produce(operator.bootstrap, create_topic(operator.bootstrap, topic, replicas=replicas), [{"value": topic}])


def test_node_meets_the_contract(strimzi_cluster):
    # Ottla derives other values from these: a lower limit for requests, and remote.log.storage.system.enable.
    derived = {"ottla.memory.bytes": str(256 << 20), "socket.request.max.bytes": "104857600"}
    derived["ottla.remote.storage.url"] = "file:///tmp"
    loggers = {"logger.a.name": "kafka.log", "logger.a.level": "error", "logger.b.name": "b", "logger.b.level": "${x}"}
    operator = strimzi_cluster(BOTH, config=derived, metrics="strimziMetricsReporter", loggers=loggers, volumes=2)
    pod = operator.start().pods[0]
    assert pod.probe("liveness")
    assert [line for line in pod.log.splitlines() if " WARN " in line or " ERROR " in line] == []
    # The storage tool and the node each read both Secrets once.
    assert sorted(operator.secrets.requests) == ["s-pool-0"] * 2 + ["s-trustbundle"] * 2
    assert operator.differences(0) == {}
    assert operator.settings(0, BROKER_LOGGER)["kafka.log"]["Value"] == "ERROR"

    user = librdkafka(operator.ca, operator.clients_ca.issue("user"))
    for place in (Place(pod.host, config.MUTUAL, user), Place(pod.host, config.OUTSIDE)):
        with Connection(place) as client:
            (broker,) = client.ask("Metadata", 12, {"Topics": []})["Brokers"]
        assert (broker["Host"], broker["Port"], broker["Rack"]) == (pod.host, place.port, "zone-0")
    write(operator, "orders")
    assert missing_metrics(pod.host, reporter_name) == missing_metrics(pod.host) == []

    # The comparison does notice a setting that is not in the file.
    operator.ask(0, *requests.alter_configs(4, "0", {"log.retention.ms": "1000000"}))
    until("a difference", lambda: operator.differences(0) == {"log.retention.ms": ("1000000", None)})


@pytest.mark.long
@pytest.mark.parametrize("family", ["ipv4", "ipv6"])
def test_opens_metrics_to_other_pods_when_the_cluster_asks_for_them(strimzi_cluster, family):
    operator = strimzi_cluster(BOTH, family=family).start()
    write(operator, "orders")
    with pytest.raises(OSError, match="refused"):
        missing_metrics(operator.pods[0].host)
    operator.spec.metrics = "jmxPrometheusExporter"
    operator.roll()
    write(operator, "more")
    assert missing_metrics(operator.pods[0].host) == []


@pytest.mark.long
def test_explains_why_a_pod_cannot_start(strimzi_cluster, tmp_path):
    operator = strimzi_cluster(BOTH).start()
    operator.pods[0].terminate()
    operator.pods[0].remove()

    def refusal(**options) -> str:
        pod = operator.create(0, **options)
        assert pod.process.wait(settings.PATIENCE) == 1
        assert pod.probe("liveness") and not pod.probe("readiness")
        pod.container.remove()
        return pod.log

    assert "set runAsUser: 1001" in refusal(user=1000)

    # A volume returns to the pool with an outdated metadata log, and is chosen for the metadata.
    current, outdated = (tmp_path / f"s-pool-0/data-{volume}/kafka-log0/__cluster_metadata-0" for volume in (0, 1))
    outdated.mkdir(parents=True)
    shutil.chown(outdated.parent, USER)
    operator.spec.volumes, operator.spec.metadata_volume = 2, 1
    assert "Delete the outdated one" in refusal() and list(current.glob("*.log"))
    operator.spec.volumes, operator.spec.metadata_volume = 1, 0

    del operator.secrets.data["s-trustbundle"]["clients-ca.crt"]
    assert "the Secret st/s-trustbundle has no key clients-ca.crt" in refusal()
    (operator.secrets.account / "token").write_text("expired")
    assert "cannot read the Kubernetes Secret st/s-pool-0: it responded with status 401" in refusal()
    (operator.secrets.account / "ca.crt").write_text(CA(operator.ca.directory / "other").certificate.read_text())
    assert "UnknownIssuer" in refusal()
    operator.pods.clear()


@pytest.mark.long
def test_finds_secret_by_pattern_in_the_pods_namespace(strimzi_cluster):
    operator = strimzi_cluster(BOTH, config={"ottla.http.host.names": "${strimzisecrets:names:*.txt}"})
    operator.secrets.data["names"] = {"2.txt": "second", "1.txt": "first,", "1.txt.old": "other"}
    assert operator.start().settings(0)["ottla.http.host.names"]["Value"] == "first,second"


@pytest.mark.long
def test_registry_and_console_are_turned_on_in_the_config(strimzi_cluster):
    operator = strimzi_cluster("controller", "broker", config={"offsets.topic.replication.factor": "1"}).start()
    sites = ("schema.registry", "console")
    operator.spec.config |= REGISTRY | CONSOLE | {f"ottla.{it}.authentication.listener": "PLAIN-9092" for it in sites}
    operator.roll()
    schema_id = registry.Api(at(operator, *REGISTRY, 1)).register("orders-value", registry.record("Order"))
    write(operator, "orders")
    assert Visitor(at(operator, *CONSOLE, 1), source="0.0.0.0").offsets("orders") == [0]

    # With TLS, both use the node's certificate, and here the passwords of the listener with SCRAM.
    client = admin(operator.bootstrap)
    user = UserScramCredentialUpsertion("ann", ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), b"secret")
    client.alter_user_scram_credentials([user])["ann"].result(settings.PATIENCE)
    operator.spec.config |= {f"ottla.{it}.authentication.listener": "TLS-9093" for it in sites}
    operator.spec.config |= {f"ottla.{it}.ssl.enable": "true" for it in sites}
    operator.spec.config["allow.everyone.if.no.acl.found"] = "true"
    operator.roll()
    tls = ssl.create_default_context(cafile=operator.ca.certificate)
    api = lambda password: registry.Api(at(operator, *REGISTRY, 1), registry.basic("ann", password), tls)
    assert api("secret").get("/subjects/orders-value/versions/1")["id"] == schema_id
    assert api("wrong").call("GET", "/subjects").status == 401
    with urllib.request.urlopen(f"https://{operator.pods[1].host}:9405/topics", context=tls) as page:
        assert "/login" in page.url


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.parametrize("roles", [[BOTH], ["controller", "controller", BOTH, "broker"]], ids=["alone", "quorum"])
def test_keeps_the_metadata_when_it_moves_to_another_volume_and_back(strimzi_cluster, roles, tmp_path):
    operator = strimzi_cluster(*roles).start()
    written = []
    for volume in (1, 0):
        written.append(f"before-{volume}")
        write(operator, written[-1])
        operator.spec.volumes, operator.spec.metadata_volume = 2, volume
        operator.roll()
        logs = tmp_path.glob("*/data-*/*/__cluster_metadata-0")
        assert [log.parent.parent.name for log in logs] == [f"data-{volume}"] * len(roles)
        assert [values(operator.bootstrap, topic, 1) for topic in written] == [{0: [topic]} for topic in written]
    write(operator, "afterwards")
