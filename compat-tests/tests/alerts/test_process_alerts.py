"""Alerts about the limits of a process, and about its revocation lists."""

import resource
import shutil
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from harness.clients import browser
from harness.nodes import chains, sasl
from harness.nodes.certificates import CA
from harness.ports import free_port
from harness.wire import requests, slow_readers
from harness.wire.connection import Connection

pytestmark = [pytest.mark.only("ottla", reason="the alerts are for Ottla"), pytest.mark.long]


@pytest.fixture
def page() -> dict[str, str]:
    """The setting that enables a broker's metrics endpoint."""
    return {"ottla.http.address": f"127.0.0.1:{free_port()}"}


def test_fires_when_a_revocation_list_is_truncated_or_expires_soon(new_broker, page, watch, tmp_path):
    ca, file = CA(tmp_path / "ca"), tmp_path / "lists.crl"
    shutil.copy(ca.revocation_list(hours=7), file)
    broker = new_broker(page | {"ottla.ssl.crl.location": str(file)})
    chains.add_listener(broker)
    prometheus = watch(broker.start())
    prometheus.until_silent("RevocationListUnusable", "RevocationListExpires")
    file.write_bytes((chains.FILES / "der.crl").read_bytes()[:-1])
    prometheus.until_firing("RevocationListUnusable")
    prometheus.until_silent("RevocationListExpires")
    ca.revocation_list(hours=5).rename(file)
    prometheus.until_firing("RevocationListExpires")
    prometheus.until_silent("RevocationListUnusable")


def test_fires_when_clients_read_no_responses(new_broker, page, watch):
    broker = new_broker(page | slow_readers.properties(budget=8 << 20)).start()
    prometheus, large = watch(broker), slow_readers.large_request(broker)
    prometheus.until_silent("SlowReadersClosed")
    with ExitStack() as connections:
        for _ in range(10):
            slow_readers.send_unread(connections.enter_context(Connection(broker)), large)
        prometheus.until_firing("SlowReadersClosed")


def test_fires_when_requests_fill_their_memory(new_broker, page, watch):
    """Two incomplete frames fill 71% of the 8 MiB. Their connections stay open because no other request is waiting for
    memory."""
    broker = new_broker(page | {"ottla.memory.bytes": 64 << 20}).start()
    prometheus, size = watch(broker), 2_990_000
    prometheus.until_silent("MemoryRunsOut")
    with Connection(broker) as first, Connection(broker) as second:
        for client in (first, second):
            client.write(size.to_bytes(4) + bytes(size - 1))
        prometheus.until_firing("MemoryRunsOut")
    prometheus.until_silent("MemoryRunsOut")


def test_fires_when_connections_use_up_their_descriptors(new_broker, page, watch):
    """The broker reserves a quarter of its file descriptors for files, so new clients have to wait long before all
    descriptors are in use."""
    limit, broker = 4096, new_broker(page)
    broker.prefix = ("prlimit", f"--nofile={limit}")
    prometheus = watch(broker.start())
    prometheus.until_silent("FileDescriptorsRunOut")
    with ExitStack() as stack:
        own = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (own[1], own[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, own)
        for _ in range(limit * 3 // 4):
            stack.enter_context(Connection(broker))
        prometheus.until_firing("FileDescriptorsRunOut")
    prometheus.until_silent("FileDescriptorsRunOut")


@contextmanager
def flooded(broker, connections: int = 4):
    """Sends small requests faster than the broker answers, and drops the responses."""
    frames = requests.API_VERSIONS.frame() * 10_000

    def send(end: socket.socket) -> None:
        while True:
            end.sendall(frames)

    def drop(end: socket.socket) -> None:
        while end.recv(1 << 20):
            time.sleep(0.005)

    with ExitStack() as stack, ThreadPoolExecutor(2 * connections) as threads:
        ends = [stack.enter_context(Connection(broker)).socket for _ in range(connections)]
        for end in ends:
            threads.submit(send, end)
            threads.submit(drop, end)
        try:
            yield
        finally:
            # The threads end with their connections.
            broker.kill()


@pytest.mark.heavy
def test_fires_when_requests_leave_no_worker_idle(new_broker, page, watch):
    broker = new_broker(page)
    broker.prefix = ("env", "TOKIO_WORKER_THREADS=1")
    prometheus = watch(broker.start())
    prometheus.until_silent("BrokerBusy")
    # The metric is a moving average. After an idle time, it would need over two minutes to reach the limit.
    broker.kill()
    with flooded(broker.start()):
        prometheus.until_firing("BrokerBusy")


def test_fires_when_logins_to_the_console_fail(new_broker, page, watch):
    protocols = {"listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT"}
    logins = sasl.listener("PLAINTEXT", ("ann", "secret"), {"ann": "secret"}, ("PLAIN",))
    broker = new_broker(
        page | browser.address() | protocols | logins | {"sasl.mechanism.inter.broker.protocol": "PLAIN"}
    )
    prometheus = watch(broker.start())
    prometheus.until_silent("ConsoleLoginsFail")
    form = {"token": browser.token(browser.request(broker, "/login")[2]), "user": "ann", "password": "guess"}
    for _ in range(10):
        browser.request(broker, "/login", form, Origin=f"http://{broker.properties[browser.ADDRESS]}")
    prometheus.until_firing("ConsoleLoginsFail")
