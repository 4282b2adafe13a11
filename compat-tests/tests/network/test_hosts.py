"""The failures that are injected into the private network really happen.
Otherwise, the tests that use them could not fail."""

import os
import socket
import subprocess
import time
from contextlib import closing, suppress

import pytest

from harness import settings
from harness.nodes.network import CLIENTS, SILENT, Network

pytestmark = pytest.mark.root("each host has its own network namespace")

#: The time in seconds for which a test waits for a packet that must not arrive.
QUIET = 0.1


@pytest.fixture(params=["ipv4", pytest.param("ipv6", marks=pytest.mark.long)])
def net(request, tmp_path):
    with closing(Network(tmp_path, request.param)) as network:
        for number in (1, 2, 3):
            network.add(number, f"node{number}")
        yield network


def listen(net, host: int, port: int = 1) -> socket.socket:
    with net.hosts[host].namespace.entered():
        return socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)


def connect(net, source: int, address: str, port: int = 1, timeout: float = settings.PATIENCE) -> socket.socket:
    with net.hosts[source].namespace.entered():
        return socket.create_connection((address, port), timeout)


def assert_silent(net, source: int, address: str, port: int = 1) -> None:
    with pytest.raises(TimeoutError):
        connect(net, source, address, port, QUIET)


def arriving(net, source: int, target: int, count: int = 100) -> list[int]:
    """Sends numbered datagrams, and returns the numbers in the order of their arrival."""
    family = socket.AF_INET6 if ":" in net.address(target) else socket.AF_INET
    with net.hosts[source].namespace.entered():
        sender = socket.socket(family, socket.SOCK_DGRAM)
    with net.hosts[target].namespace.entered():
        receiver = socket.socket(family, socket.SOCK_DGRAM)
    numbers = []
    with sender, receiver, suppress(TimeoutError):
        receiver.bind(("", 0))
        receiver.settimeout(settings.PATIENCE)
        for number in range(count):
            sender.sendto(bytes([number]), (net.address(target), receiver.getsockname()[1]))
        while len(numbers) < count:
            numbers += receiver.recv(1)
            receiver.settimeout(QUIET if len(numbers) > 20 else settings.PATIENCE)
    return numbers


def output(net, host: int, *command: str) -> str:
    return subprocess.run([*net.prefix(host), *command], capture_output=True, text=True).stdout.strip()


def resolved(net, host: int, name: str) -> set[str]:
    return {line.split()[0] for line in output(net, host, "getent", "ahosts", name).splitlines()}


def test_cuts_only_the_named_direction_and_port(net):
    with listen(net, 2), listen(net, 2, port=2):
        net.drop(1, 2, port=1)
        net.reject(3, 2)
        assert_silent(net, 1, net.address(2))
        connect(net, 1, net.address(2), port=2).close()
        with pytest.raises(ConnectionRefusedError):
            connect(net, 3, net.address(2))
        net.heal()
        connect(net, 1, net.address(2)).close()
        net.deafen(2)
        assert_silent(net, 3, net.address(2))
        assert arriving(net, 2, 3)
        connect(net, CLIENTS, net.name(2)).close()


def test_firewall_reports_the_attempts_that_it_drops(net):
    with listen(net, 2):
        net.allow_only([(1, 2, 1)])
        connect(net, 1, net.address(2)).close()
        assert_silent(net, 3, net.address(2))
        assert net.blocked() == {(3, 2, 1)}


def test_bad_links_lose_reorder_and_hold_packets(net):
    net.lose(40, node=1)
    assert len(arriving(net, 1, 2)) < 100
    net.heal()
    net.delay(50, 50)
    numbers = arriving(net, 1, 2)
    assert numbers != sorted(numbers)
    with listen(net, 2):
        net.delay(60_000, node=1)
        assert_silent(net, 1, net.address(2))
        connect(net, 3, net.address(2)).close()
        net.heal()
        connect(net, 1, net.address(2)).close()


def test_slow_link_holds_back_a_large_transfer(net):
    net.limit(2, 8)
    with listen(net, 2) as server, connect(net, 1, net.address(2)) as client, server.accept()[0] as accepted:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200_000)
        client.sendall(bytes(50_000))
        time.sleep(QUIET)
        early = len(accepted.recv(50_000))
        assert early < 50_000
        net.heal()
        assert early + len(accepted.recv(50_000 - early, socket.MSG_WAITALL)) == 50_000


def test_dead_host_closes_nothing_and_forgets_sockets(net):
    with listen(net, 2) as server, connect(net, 1, net.address(2)) as client:
        accepted, _ = server.accept()
        net.hosts[2].power_off()
        accepted.close()
        assert_silent(net, 1, net.address(2))
        net.hosts[2].boot()
        client.send(b"?")
        with pytest.raises(ConnectionResetError):
            client.recv(1)


def test_reset_aborts_connections_between_nodes(net):
    with listen(net, 2) as server, connect(net, 1, net.address(2)) as client, server.accept()[0]:
        net.reset(2)
        with pytest.raises(ConnectionResetError):
            client.recv(1)


def test_only_nodes_get_stale_or_failing_lookups(net):
    old = net.address(2)
    with listen(net, 2):
        net.swap(2, 3, publish=False)
        assert resolved(net, 1, net.name(2)) == {old} == {net.address(3)}
        net.dns.failing = True
        assert not resolved(net, 1, net.name(2))
        connect(net, CLIENTS, net.name(2)).close()
        net.heal()
        net.move(3)
        assert resolved(net, 1, net.name(2)) == {net.address(2)}
        assert_silent(net, 1, old)


def test_each_host_has_its_own_name_and_clock(net):
    assert output(net, 1, "uname", "-n") == "node1"
    assert resolved(net, 1, "node1") == {net.address(1)}
    assert not resolved(net, 2, "node1")
    net.set_clock(1, 30 * 86400)
    days = [round((int(output(net, host, "date", "+%s")) - time.time()) / 86400) for host in (1, 2)]
    assert days == [30, 0]


def test_returns_to_the_machines_network_when_closed(tmp_path):
    def surroundings():
        return os.getcwd(), [os.readlink(f"/proc/thread-self/ns/{kind}") for kind in ("net", "mnt")]

    before = surroundings()
    with closing(Network(tmp_path, "dual")) as net:
        assert surroundings() != before
        assert_silent(net, CLIENTS, SILENT)
    assert surroundings() == before
