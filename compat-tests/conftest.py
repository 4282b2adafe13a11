"""Fixtures for the broker under test, topics and JVMs."""

import itertools
import os
import random
import shutil
from contextlib import ExitStack, nullcontext
from pathlib import Path

import pytest

from harness import balancing, settings
from harness.clients.jvm import Jvm
from harness.clients.member import Member
from harness.disks.disk import private_mounts
from harness.disks.skips import if_applicable
from harness.disks.slow import SlowDisk
from harness.nodes.broker import Broker
from harness.nodes.cluster import Cluster
from harness.nodes.memory_limit import MemoryLimit
from harness.nodes.secure_cluster import SecureCluster
from harness.stores.proxy import Proxy
from harness.stores.s3 import S3
from harness.stores.server import NoStore
from harness.wire.groups import Client
from harness.wire.relay import Relay
from harness.wire.share import ShareGroup

pytest_plugins = ["harness.orphans", "harness.selection", "harness.signals", "harness.weights"]

_brokers: list[Broker] = []
_names = itertools.count(1)


# ---- the broker under test


@pytest.fixture(scope="session")
def broker(tmp_path_factory):
    """The broker that most tests share. It must survive all tests and must never panic."""
    # Many records have old timestamps, and retention must not delete them during the tests.
    shared = Broker(tmp_path_factory.mktemp("broker"), {"log.initial.task.delay.ms": "3600000"})
    _brokers.append(shared)
    shared.start()
    yield shared
    alive, log = shared.alive(), shared.log
    shared.kill()
    shutil.rmtree(shared.data, ignore_errors=True)
    assert alive, f"the broker died during the session:\n{shared.tail()}"
    assert "panicked at" not in log, f"the broker panicked, see {shared.log_file}"


@pytest.fixture
def new_broker(tmp_path):
    """Creates separate brokers for a test, without starting them: `new_broker({"key": "value"}).start()`."""
    mine: list[Broker] = []

    def make(overrides: dict[str, str] | None = None, directory: Path | None = None, target: str = settings.TARGET):
        made = Broker(directory or tmp_path / f"broker{len(mine) + 1}", overrides, target)
        mine.append(made)
        _brokers.append(made)
        return made

    yield make
    panicked = [b for b in mine if "panicked at" in b.log]
    for made in mine:
        if made.alive():
            made.kill()
        shutil.rmtree(made.data, ignore_errors=True)
        _brokers.remove(made)
    assert not panicked, f"the broker panicked:\n{panicked[0].tail()}"


@pytest.fixture
def new_cluster(tmp_path):
    """Creates clusters without starting them: `new_cluster("3", hosts="ipv4").start()`. With `secure`, all
    listeners have TLS and SASL."""
    mine: list[Cluster] = []

    def make(layout: str = "3", secure: bool = False, **options) -> Cluster:
        made = (SecureCluster if secure else Cluster)(tmp_path / f"cluster{len(mine) + 1}", layout, **options)
        mine.append(made)
        return made

    yield make
    logs = {}
    # A cluster with hosts returns this thread to the network in which the cluster was created.
    for made in reversed(mine):
        made.close()
        nodes = [*made.nodes.values(), *made.replaced]
        logs |= {str(node.log_file): node.log for node in nodes if node.target == "ottla"}
        for node in nodes:
            shutil.rmtree(node.data, ignore_errors=True)
    panicked = [name for name, log in logs.items() if "panicked at" in log]
    assert not panicked, f"panics: {panicked}"


@pytest.fixture
def slow_disk(new_broker, new_cluster):
    """Gives a broker or a node a disk of its own, before its first start: `slow_disk(broker).limit(ms=20)`. More
    arguments are those of `SlowDisk`. The disks are torn down before the brokers' fixtures, which would delete file by
    file."""
    with ExitStack() as stack:
        mine: list[SlowDisk] = []

        def make(broker: Broker, *arguments, **options) -> SlowDisk:
            disk = SlowDisk(broker.data, *arguments, **options)
            with if_applicable():
                if not mine:
                    stack.enter_context(private_mounts())
                mine.append(disk)
                stack.callback(disk.close)
                disk.create()
            stack.callback(lambda: broker.alive() and broker.kill())
            stack.callback(disk.limit)
            disk.take()
            return disk

        yield make


@pytest.fixture
def memory_limit():
    """Limits a broker or a node to some MiB, from its next start: `limit = memory_limit(broker, 128)`."""
    with ExitStack() as stack:

        def make(broker: Broker, megabytes: int) -> MemoryLimit:
            with if_applicable():
                limit = MemoryLimit(megabytes)
            stack.callback(limit.close)
            limit.apply(broker)
            return limit

        yield make


@pytest.fixture
def relayed(new_broker):
    """A broker that clients can only reach through a relay."""
    relay = Relay()
    broker = new_broker({"advertised.listeners": f"PLAINTEXT://127.0.0.1:{relay.port}"}).start()
    yield broker, relay.to(broker)
    relay.close()


# ---- names and topics


@pytest.fixture
def unique(request):
    """Creates names that no other test uses: `unique("group")`."""
    worker = os.environ.get("PYTEST_XDIST_WORKER", "gw0")
    return lambda prefix: f"{prefix}-{worker}-{next(_names)}"


@pytest.fixture
def topic(broker, unique):
    """Creates a topic on the shared broker and returns its name: `topic(partitions=3, config={...})`."""
    from harness.clients.rdkafka import create_topic

    def make(partitions: int = 1, config: dict[str, str] | None = None, name: str | None = None) -> str:
        return create_topic(broker.bootstrap, name or unique("topic"), partitions, config)

    return make


@pytest.fixture
def shares(broker, unique):
    """A new share group id on the shared broker. The group reads from the start of the log."""
    client = Client(broker)
    yield ShareGroup(client, unique("shares"))
    client.connection.close()


@pytest.fixture
def jobs(shares, unique):
    """An empty topic with one partition. The empty group `shares` has state for it, without a start offset."""
    return shares.prepare(shares.client.create(unique("jobs"), 1))


@pytest.fixture
def new_member():
    """Starts group members, with the arguments of `Member`. Those that still run at the end are killed."""
    members: list[Member] = []

    def start(*arguments, **config) -> Member:
        members.append(Member(*arguments, **config))
        return members[-1]

    yield start
    for member in members:
        member.kill()


# ---- object stores


@pytest.fixture(scope="session")
def bucket(tmp_path_factory):
    """An S3-compatible server. Its startup takes seconds, so its short tests have the xdist_group `s3`."""
    try:
        server = S3(tmp_path_factory.mktemp("s3"))
    except NoStore as reason:
        pytest.skip(f"not applicable: {reason}")
    with server:
        yield server


@pytest.fixture
def proxy(bucket):
    """A proxy between a test's brokers and `bucket`, which can inject faults."""
    with Proxy(bucket.port) as made:
        yield made


# ---- Java


@pytest.fixture(scope="session")
def tools(tmp_path_factory):
    """A JVM that runs the main classes of Kafka 4.3.1's tools, like Kafka's shell scripts."""
    with Jvm(settings.KAFKA_TOOLS_VERSION, tmp_path_factory.mktemp("tools")) as jvm:
        yield jvm


@pytest.fixture(scope="session")
def java(tmp_path_factory):
    """A JVM with the Java client 4.4.0 and the scenarios below java/."""
    with Jvm(settings.KAFKA_BROKER_VERSION, tmp_path_factory.mktemp("java")) as jvm:
        yield jvm


# ---- workers

_port_shares: set[int] = set()


def pytest_configure_node(node):
    """Gives a worker its share of the ports. The successor of a crashed worker gets the share that became free."""
    node.workerinput["port_share"] = next(share for share in itertools.count() if share not in _port_shares)
    _port_shares.add(node.workerinput["port_share"])


def pytest_testnodedown(node):
    _port_shares.discard(node.workerinput["port_share"])


def pytest_configure(config):
    if hasattr(config, "workerinput"):
        os.environ["COMPAT_PORT_SHARE"] = str(config.workerinput["port_share"])


# ---- around each test


@pytest.fixture
def tmp_path(tmp_path, request):
    """The directory of a test. One that is marked `balances` gets it on a file system with enough room."""
    with (balancing.roomy if request.node.get_closest_marker("balances") else nullcontext)(tmp_path) as path:
        yield path


def pytest_runtest_setup(item):
    """Gives each test the same random numbers in each run with the same seed."""
    random.seed(f"{settings.SEED} {item.name}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed:
        for broker in _brokers:
            report.sections.append((f"broker {broker.directory}", broker.complaints()))
    return report
