"""Real clients read from a broker whose kernel encrypts the responses (kTLS). The broker runs in a virtual machine."""

import os
import platform
import random
import subprocess
from types import SimpleNamespace

import pytest

from harness import settings
from harness.clients.rdkafka import create_topic, produce, read_all
from harness.nodes import vm
from harness.nodes.certificates import librdkafka, trust_store
from harness.wire import requests
from harness.wire.connection import Connection, Place

#: The cipher suite of each listener. The last one belongs to TLS 1.2.
SUITES = {
    "SMALL": "TLS_AES_128_GCM_SHA256",
    "LARGE": "TLS_AES_256_GCM_SHA384",
    "CHACHA": "TLS_CHACHA20_POLY1305_SHA256",
    "OLD": "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
}
#: 4 MB of records, which need many Fetch requests.
VALUES = [
    random.Random(number).randbytes(size).hex().encode()
    for number, size in enumerate([1, 8000, 8500, 50_000, 130_000] * 10)
]

pytestmark = [
    pytest.mark.long,
    pytest.mark.heavy,
    # The first test includes the start of the machine, whose processor is emulated.
    pytest.mark.timeout(600),
    pytest.mark.only("ottla", reason="Kafka does not use kTLS"),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="not applicable: amd64 only: the machine emulates it"),
    pytest.mark.skipif(not settings.KERNEL_PACKAGE.exists(), reason="not applicable: needs Debian's kernel for amd64"),
]


@pytest.fixture(scope="module")
def machine(tmp_path_factory):
    overrides = {"listener.name.old.ssl.enabled.protocols": "TLSv1.2"}
    broker, ca, addresses = vm.with_tls(tmp_path_factory.mktemp("kernel") / "broker", SUITES, overrides)
    try:
        broker.begin()
        broker.wait_started(3 * settings.PATIENCE)
        produce(
            broker.bootstrap,
            create_topic(broker.bootstrap, "records"),
            [{"value": value} for value in VALUES],
            batch_size=100_000,
        )
        yield SimpleNamespace(broker=broker, ca=ca, addresses=addresses)
        assert broker.alive() and "panicked at" not in broker.log, broker.tail()
    finally:
        broker.kill()


def read(machine, listener: str) -> list[bytes]:
    config = librdkafka(machine.ca) | {"max.partition.fetch.bytes": 300_000}
    return [message.value() for message in read_all(machine.addresses[listener], "records", **config)]


@pytest.mark.parametrize("listener", ["SMALL", "LARGE", "CHACHA"])
def test_kernel_encrypts_for_librdkafka(machine, listener):
    # For the first consumer, the broker tries the cipher on another connection.
    assert read(machine, listener) == VALUES
    before = machine.broker.encrypted_connections()
    assert read(machine, listener) == VALUES
    assert machine.broker.encrypted_connections() - before == 1


def test_responses_are_whole_when_the_client_reads_late(machine):
    """The responses are larger than the buffers of the sockets, so the kernel takes only parts of them at a time."""
    host, port = machine.addresses["SMALL"].split(":")
    asked = requests.fetch(11, "records")
    with Connection(Place(host, int(port), librdkafka(machine.ca))) as connection:
        first = connection.ask(*asked)
        assert len(requests.only_partition(first, "records")["Records"]) > 500_000
        connection.send(*[asked] * 20)
        assert read(machine, "SMALL") == VALUES
        assert [connection.response() == first for _ in range(20)] == [True] * 20


def test_tls_1_2_and_producers_stay_without_the_kernel(machine):
    before = machine.broker.encrypted_connections()
    assert read(machine, "OLD") == VALUES
    name = create_topic(machine.broker.bootstrap, "written")
    produce(machine.addresses["LARGE"], name, [{"value": value} for value in VALUES[:5]], **librdkafka(machine.ca))
    assert machine.broker.encrypted_connections() == before


def test_java_client_reads_all_when_it_changes_keys(machine, tmp_path):
    """Java asks for new keys after 128 GiB. Here it does so after 1 MiB."""
    (tmp_path / "security").write_text("jdk.tls.keyLimits=AES/GCM/NoPadding KeyUpdate 2^20\n")
    pairs = {"security.protocol": "SSL", "max.partition.fetch.bytes": 300_000, **trust_store(machine.ca)}
    (tmp_path / "client").write_text("".join(f"{key}={value}\n" for key, value in pairs.items()))
    assert read(machine, "LARGE") == VALUES
    before = machine.broker.encrypted_connections()
    command = [
        settings.ROOT / "kafka/run-class",
        settings.KAFKA_TOOLS_VERSION,
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "--bootstrap-server",
        machine.addresses["LARGE"],
        "--command-config",
        tmp_path / "client",
        "--topic",
        "records",
        "--partition",
        "0",
        "--offset",
        "earliest",
        "--max-messages",
        str(len(VALUES)),
    ]
    options = {"KAFKA_JVM_OPTS": f"-XX:TieredStopAtLevel=1 -Djava.security.properties={tmp_path / 'security'}"}
    done = subprocess.run(command, env=os.environ | options, capture_output=True, timeout=settings.PATIENCE)
    assert done.returncode == 0 and b"SSLException" not in done.stderr, done.stderr
    assert done.stdout.splitlines() == VALUES
    # Older kernels cannot change a key, so the broker ends the connection, and the client opens a new one.
    connections = machine.broker.encrypted_connections() - before
    assert connections == 1 if machine.broker.release >= (6, 14) else connections > 1
