"""The memory for requests is limited, and the limit does not harm healthy clients."""

import gzip
import socket
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier

import pytest

from harness import settings
from harness.clients.rdkafka import create_topic
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, resealed, varint, written

MIB = 1 << 20


def alive(broker) -> bool:
    with Connection(broker) as another:
        return another.ask("ApiVersions", 0)["ErrorCode"] == 0


def bomb(unfolded: int) -> bytes:
    """Returns a gzip batch with one record, whose value has this many zeros."""
    length = 1 + 1 + 1 + 1 + len(varint(unfolded)) + unfolded + 1
    head = varint(length) + b"\0" + varint(0) + varint(0) + varint(-1) + varint(unfolded)
    squeezed = gzip.compress(head + bytes(unfolded) + varint(0), compresslevel=9)
    plain = build_batch([b""], attributes=1)
    return resealed(plain[:61] + squeezed)


def test_a_compression_bomb(new_broker):
    """Sends 300 MB of zeros in 300 kB. One topic makes the broker read the records, the other makes it compress them
    again."""
    broker = new_broker().start()
    create_topic(broker.bootstrap, "looked-into")
    create_topic(broker.bootstrap, "recompressed", config={"compression.type": "lz4"})
    records = bomb(300 * MIB)
    assert len(records) < MIB
    before = broker.resident
    for name in ("looked-into", "recompressed"):
        with Connection(broker) as connection:
            # Each broker may have its own limits, so the batch may be stored or refused.
            connection.ask(*requests.produce(8, name, records))
    assert alive(broker)
    if broker.target == "ottla":
        assert broker.resident - before < 100 * MIB


@pytest.mark.parametrize("budget", [2 * MIB, 16 * MIB])
def test_serves_all_when_half_sent_requests_fill_memory(new_broker, budget):
    broker = new_broker({"queued.max.request.bytes": budget, "socket.request.max.bytes": MIB}).start()
    topic = create_topic(broker.bootstrap, "crowded")
    request = requests.produce(8, topic, build_batch([bytes(1_000_000)]), Acks=1)
    frame = request.frame()
    producers = 100
    begun = Barrier(producers, timeout=settings.PATIENCE)

    def produce(_) -> int | None:
        with Connection(broker) as connection:
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 128 << 10)
            connection.write(frame[:150_000])
            begun.wait()
            connection.write(frame[150_000:])
            response = connection.receive()
            return response and written(request.response(response, 1), topic)[0]

    with ThreadPoolExecutor(producers) as pool:
        assert list(pool.map(produce, range(producers))) == [0] * producers
