"""Clients that ask for large responses and do not read them."""

import socket

from harness.clients.rdkafka import create_topic
from harness.wire.connection import Connection, Request


def properties(budget: int) -> dict[str, int]:
    """Returns the settings of a broker with `budget` bytes for unsent responses. Its sockets hold few bytes."""
    return {"queued.max.request.bytes": budget, "socket.request.max.bytes": 1 << 20, "socket.send.buffer.bytes": 65536}


def large_request(broker) -> Request:
    """Creates topics, and returns a request for their configs. Its response has 2 MB, and is quick to build."""
    config = {"leader.replication.throttled.replicas": ",".join(["1000000000:1000000000"] * 1400)}
    topics = [create_topic(broker.bootstrap, f"t{number}", config=config) for number in range(35)]
    resources = [{"ResourceType": 2, "ResourceName": name, "ConfigurationKeys": list(config)} for name in topics]
    return Request("DescribeConfigs", 4, {"Resources": resources, "IncludeSynonyms": True})


def send_unread(connection: Connection, request: Request) -> None:
    """Sends a request. The connection's socket takes only the beginning of a large response."""
    connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    connection.send(request)
