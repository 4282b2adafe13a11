"""Several listeners, the limits of connections, and the timeout of idle connections."""

import pytest

from harness import settings
from harness.clients.rdkafka import admin
from harness.ports import free_port
from harness.wire import requests
from harness.wire.connection import Connection


@pytest.fixture
def limited(new_broker):
    """A broker with a second listener, a low limit of connections per address, and a short idle timeout."""
    broker = new_broker({"max.connections.per.ip": "8", "connections.max.idle.ms": "3000"})
    second = free_port()
    broker.properties |= {
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT",
        "listeners": broker.properties["listeners"] + f",OUTSIDE://127.0.0.1:{second}",
        "advertised.listeners": broker.properties["advertised.listeners"] + f",OUTSIDE://localhost:{second}",
    }
    broker.write_config()
    broker.start()
    broker.second = second
    return broker


def test_listeners_and_their_limits(limited):
    # One test covers all of this, because most of its time is the broker's startup.
    inside = admin(limited.bootstrap).list_topics(timeout=settings.PATIENCE).brokers[1]
    assert (inside.host, inside.port) == ("127.0.0.1", limited.port)
    outside = admin(f"127.0.0.1:{limited.second}").list_topics(timeout=settings.PATIENCE).brokers[1]
    assert (outside.host, outside.port) == ("localhost", limited.second)

    # The broker closes idle connections.
    with Connection(limited) as idle:
        assert idle.ask("ApiVersions", 0)["ErrorCode"] == 0
        assert idle.closed()

    # Of many simultaneous connections, the broker serves some and closes those above the limit.
    opened = [Connection(limited) for _ in range(20)]
    answered = 0
    for connection in opened:
        connection.send(requests.API_VERSIONS)
        answered += connection.receive() is not None
    assert 0 < answered <= 8
    for connection in opened:
        connection.close()
