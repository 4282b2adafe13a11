"""Tests the image in a real container engine."""

import re
import subprocess
import time
from datetime import datetime
from pathlib import Path
from urllib.request import urlopen

import pytest
from confluent_kafka.admin import NewTopic

from harness import settings
from harness.clients.rdkafka import admin, create_topic, produce, read_all
from harness.nodes.containers import IMAGE, docker
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

COMPOSE = Path(__file__).parent.parent / "tests/image/compose"


def test_image_is_small_and_has_kafkas_interface(figure):
    size = int(docker("image", "inspect", "--format", "{{.Size}}", IMAGE))
    figure(f"size of the image: {size / 1e6:.0f} MB")
    assert size < 100e6
    assert "RocksDB" in docker("run", "--rm", IMAGE, "cat", "/usr/share/doc/ottla/THIRD-PARTY-NOTICES.txt")
    assert "CERTIFICATE" in docker("run", "--rm", IMAGE, "head", "-1", "/etc/ssl/certs/ca-certificates.crt")
    config = docker("image", "inspect", "--format", "{{json .Config}}", IMAGE)
    for part in (
        '"User":"appuser"',
        '"/var/lib/kafka/data":{}',
        '"9092/tcp":{}',
        '"/etc/kafka/docker/run"',
        '"Healthcheck"',
    ):
        assert part in config


def acknowledged(made) -> bool:
    """Creates a topic by a request for its metadata, and writes a record.
    Returns False if the broker does not serve yet."""
    try:
        client = Connection(made)
        client.ask(*requests.metadata(4, "first", may_create=True))
        return produce_v8(client, "first", build_batch([b"record"])) == (0, 0)
    except AssertionError, ConnectionError:
        return False


def test_acknowledges_a_record_after_the_start(container, figure):
    made = container().start()
    until("the first acknowledged record", lambda: acknowledged(made))
    at = time.time()
    # Python reads at most six digits of the fraction.
    started = datetime.fromisoformat(re.sub(r"(\.\d{6})\d*Z", r"\1+00:00", made.inspect("State.StartedAt"))).timestamp()
    figure(f"start of the container to the first acknowledged record: {at - started:.2f} s")


def test_serves_the_console_only_when_it_is_opened(container):
    """The options are those of docs/containers.md."""
    port = free_port()
    publish, page = ("-p", f"127.0.0.1:{port}:9405"), lambda: urlopen(f"http://localhost:{port}/topics").read().decode()
    closed = container(*publish).serving()
    with pytest.raises(OSError):
        page()
    docker("stop", closed.id)
    made = container(*publish, "-e", "KAFKA_OTTLA_CONSOLE_ADDRESS=0.0.0.0:9405").serving()
    until("the console", lambda: "The console is at" in made.log)
    assert create_topic(made.bootstrap, "greetings") in page()


def test_idle_broker_needs_little_memory(container, figure):
    if docker("image", "inspect", "--format", "{{.Architecture}}", IMAGE) != docker(
        "version", "--format", "{{.Server.Arch}}"
    ):
        pytest.skip("not applicable: QEMU itself needs more memory than the broker")
    made = container().serving()

    def megabytes(field: str) -> float:
        return int(re.search(rf"^{field}: +(\d+) kB", made.run("cat", "/proc/1/smaps_rollup"), re.M)[1]) / 1024

    # Most of the RSS is the program's code, which the kernel can evict. Only anonymous memory has to stay in RAM.
    until("an idle broker with less than 14 MB of anonymous memory", lambda: megabytes("Anonymous") < 14)
    anonymous, resident = megabytes("Anonymous"), megabytes("Rss")
    figure(f"memory of the idle broker with its HTTP port: {resident:.0f} MB RSS, {anonymous:.0f} MB anonymous")
    assert "200 OK" in made.run(
        "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/9404; printf 'GET /metrics HTTP/1.0\\r\\n\\r\\n' >&3; head -1 <&3"
    )


def test_becomes_healthy_and_stops_cleanly(container):
    made = container().serving()
    until("a healthy container", lambda: made.inspect("State.Health.Status") == "healthy")
    docker("stop", made.id)
    assert made.inspect("State.ExitCode") == 0
    assert "Kafka Server stopped" in made.log


def test_keeps_records_in_its_volume(container):
    first = container().serving()
    create_topic(first.bootstrap, "kept")
    produce(first.bootstrap, "kept", [{"value": "a record"}])
    docker("stop", first.id)
    second = container("--volumes-from", first.id).serving()
    assert [message.value() for message in read_all(second.bootstrap, "kept")] == [b"a record"]


@pytest.mark.parametrize(
    "options", [("--user", "12345:0"), ("--read-only", "--tmpfs", "/tmp")], ids=["any user", "read only"]
)
def test_runs_with_fewer_rights(container, options):
    made = container(*options).serving()
    create_topic(made.bootstrap, "written")


def test_advises_when_another_container_is_told_localhost(network, container):
    broker = container("--network", network, "--network-alias", "broker").serving()
    # Requests all topics, and waits. Clients that cannot connect to the advertised address do the same.
    metadata = r"\x00\x00\x00\x0e\x00\x03\x00\x01\x00\x00\x00\x01\xff\xff\xff\xff\xff\xff"
    ask = f"exec 3<>/dev/tcp/broker/{broker.port}; printf '{metadata}' >&3; cat <&3 > /dev/null"
    client = docker("run", "--detach", "--rm", "--network", network, IMAGE, "timeout", "60", "bash", "-c", ask)
    advice = f"was told to connect to 127.0.0.1:{broker.port}, but has not done so"
    until("the advice", lambda: advice in broker.log)
    docker("rm", "--force", client)


@pytest.mark.parametrize("example", ["kafka-combined", "kafka-dynamic-quorum"])
def test_starts_the_cluster_of_a_compose_file(network, container, example):
    text = (COMPOSE / f"{example}.env").read_text()
    nodes = []
    for number in (1, 2, 3):
        name, port = f"kafka-{number}", free_port()
        own = text.replace("KAFKA_NODE_ID=1", f"KAFKA_NODE_ID={number}").replace("//kafka-1:", f"//{name}:")
        own = own.replace("localhost:29092", f"127.0.0.1:{port}")
        nodes.append(container("--network", network, "--network-alias", name, port=port, environment=own).start())
    client = admin(nodes[0].bootstrap)
    until("three brokers", lambda: len(client.list_topics(timeout=settings.PATIENCE).brokers) == 3)
    topic = NewTopic("replicated", num_partitions=1, replication_factor=3)
    client.create_topics([topic])["replicated"].result(settings.PATIENCE)
    produce(nodes[0].bootstrap, "replicated", [{"value": "a record"}])
    assert [message.value() for message in read_all(nodes[2].bootstrap, "replicated")] == [b"a record"]


def test_tools_are_in_the_path(container):
    made = container().serving()
    tools = made.run("sh", "-c", "ls /opt/kafka/bin").split()
    assert "kafka-topics.sh" in tools and "kafka-storage.sh" in tools
    for tool in tools:
        plain = tool.removesuffix(".sh")
        assert made.run("which", tool, plain).split() == [f"/usr/local/bin/{tool}", f"/usr/local/bin/{plain}"]
    made.run("kafka-topics.sh", "--bootstrap-server", made.bootstrap, "--create", "--topic", "by-tool")
    listed = subprocess.run(
        ["docker", "exec", made.id, "kafka-topics", "--bootstrap-server", made.bootstrap, "--list"],
        capture_output=True,
        text=True,
    )
    assert listed.stdout.split() == ["by-tool"]


def test_has_the_scripts_of_strimzi():
    """Runs them as Strimzi's user, up to the point at which the start needs Kubernetes. tests/strimzi has the rest."""
    script = """
        mkdir -p /opt/kafka/custom-config /var/lib/kafka/data-0/kafka-log0/__cluster_metadata-0
        cd /opt/kafka/custom-config
        touch cluster.id metadata.version log4j2.properties
        printf '%s\\n' metadata.log.dir=/var/lib/kafka/data/kafka-log0 'ssl.keystore.key=${s:st/node:key}' \\
            config.providers=s config.providers.s.class=io.strimzi.kafka.KubernetesSecretConfigProvider > server.config
        /opt/kafka/kafka_liveness.sh && echo is live
        /opt/kafka/kafka_readiness.sh 2> /dev/null || echo "is not ready: $?"
        /opt/kafka/kafka_run.sh 2>&1
        ls /var/lib/kafka/data/kafka-log0
    """
    output = docker("run", "--rm", "--user", "1001:0", IMAGE, "bash", "-c", script)
    assert output.startswith("is live\nis not ready: 1\n") and output.rstrip().endswith("\n__cluster_metadata-0")
    assert "cannot read the Kubernetes Secret st/node: KUBERNETES_SERVICE_HOST is not set" in output
