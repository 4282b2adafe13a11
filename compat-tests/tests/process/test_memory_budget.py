"""The memory budget follows a key or the cgroup. Beyond it, clients wait or are refused, and the node lives on."""

import re
import resource
import socket
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Barrier

import pytest

from harness import settings
from harness.checks import metrics
from harness.clients.rdkafka import create_topic
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, resealed, varint, written

MIB = 1 << 20
BROKER = 4
IN_CGROUP = pytest.mark.root("creates a cgroup")

pytestmark = pytest.mark.only("ottla", reason="Kafka has a heap instead of a memory budget")


def page() -> dict[str, str]:
    return {"ottla.http.address": f"127.0.0.1:{free_port()}"}


def used(broker, part: str) -> float:
    return metrics.of(broker)[metrics.sample("ottla_memory_used_bytes", part=part)]


def test_shows_the_budget_and_refuses_what_cannot_fit(new_broker):
    broker = new_broker(page() | {"ottla.memory.bytes": 128 * MIB, "ottla.tail.cache.bytes": 3 * MIB}).start()
    assert "The memory budget is 128 MiB (ottla.memory.bytes). Limits of its parts in MiB: requests 16," in broker.log
    limits = {"requests": 16 * MIB, "compaction": 6 * MIB, "tail_cache": 3 * MIB}
    samples = metrics.of(broker)
    assert {part: samples[metrics.sample("ottla_memory_limit_bytes", part=part)] for part in limits} == limits
    with Connection(broker) as client:
        keys = {"log.cleaner.dedupe.buffer.size": str(6 * MIB), "socket.request.max.bytes": str(8 * MIB)}
        (result,) = client.ask(*requests.describe_configs(4, BROKER, "1", list(keys)))["Results"]
        assert {entry["Name"]: entry["Value"] for entry in result["Configs"]} == keys
        # A buffer can hold up to a quarter more than is reserved for it.
        client.write(struct.pack(">i", 8 * MIB) + bytes(3 * MIB))
        until("memory for the request", lambda: used(broker, "requests") >= 2 * MIB)
    until("free memory", lambda: used(broker, "requests") < MIB)
    with Connection(broker) as client:
        port = client.socket.getsockname()[1]
        client.write(struct.pack(">i", 8 * MIB + 1))
        assert client.closed()
    until("the warning", lambda: f"{port}: invalid receive (size = {8 * MIB + 1}" in broker.log)
    assert "raise socket.request.max.bytes" in broker.log


@IN_CGROUP
def test_refuses_to_start_in_a_tiny_container(new_broker, memory_limit):
    broker = new_broker()
    memory_limit(broker, 60)
    ended = subprocess.run(broker.command(), capture_output=True, text=True, timeout=settings.PATIENCE, check=False)
    assert ended.returncode == 1
    assert "60 MiB (the limit of the cgroup) is too small" in ended.stderr


@IN_CGROUP
@pytest.mark.heavy
@pytest.mark.parametrize("producers", [200, pytest.param(1000, marks=pytest.mark.long)])
def test_serves_a_burst_of_producers_in_a_small_container(new_broker, memory_limit, producers):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    broker = new_broker()
    limit = memory_limit(broker, 128)
    topic = create_topic(broker.start().bootstrap, "crowded")
    request = requests.produce(8, topic, build_batch([bytes(1_000_000)]), TimeoutMs=600_000)
    frame = memoryview(request.frame())
    connected = Barrier(producers, timeout=settings.PATIENCE)

    def produce(client: Connection) -> int | None:
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 128 << 10)
        connected.wait()
        client.write(frame)
        response = client.receive()
        return response and written(request.response(response, 1), topic)[0]

    with ExitStack() as stack, ThreadPoolExecutor(producers) as pool:
        clients = [stack.enter_context(Connection(broker, 5 * settings.PATIENCE)) for _ in range(producers)]
        assert list(pool.map(produce, clients)) == [0] * producers
    assert limit.kills == 0


@pytest.mark.long
@pytest.mark.root("mounts a file system")
def test_lets_a_medium_request_pass_when_large_ones_wait(new_broker, slow_disk):
    """The large requests sync their records, so they keep their memory while the disk holds its writes."""
    broker = new_broker({"ottla.memory.bytes": 128 * MIB, "ottla.log.dir.hang.timeout.ms": 600_000})
    disk = slow_disk(broker, "xfs")
    crowded = create_topic(broker.start().bootstrap, "crowded", 1, {"flush.messages": "1"})
    quiet = create_topic(broker.bootstrap, "quiet")

    def produce(topic: str, size: int) -> int:
        with Connection(broker) as client:
            return written(client.ask(*requests.produce(8, topic, build_batch([bytes(size)]), Acks=1)), topic)[0]

    assert [produce(crowded, 1), produce(quiet, 1)] == [0, 0]
    with ThreadPoolExecutor(40) as pool, disk.held(reads=False):
        burst = [pool.submit(produce, crowded, 1_000_000) for _ in range(40)]
        until("a line of large requests", lambda: "for memory" in broker.log)
        assert produce(quiet, 200_000) == 0
        assert not any(request.done() for request in burst)
    assert {request.result() for request in burst} == {0}


@IN_CGROUP
@pytest.mark.long
def test_survives_consumers_that_stall_at_the_log_end(new_broker, memory_limit):
    """Each consumer asks for other records that are still in the tail cache. Together, these have 240 MB."""
    broker = new_broker({"socket.send.buffer.bytes": 65536})
    limit = memory_limit(broker, 128)
    topic = create_topic(broker.start().bootstrap, "fresh")
    request = requests.produce(8, topic, build_batch([bytes(500_000)]), Acks=1)
    with ExitStack() as stack, Connection(broker) as producer:
        for _ in range(240):
            offsets = [written(producer.ask(*request), topic)[1] for _ in range(2)]
            stalled = stack.enter_context(Connection(broker))
            stalled.send(requests.fetch(11, topic, offsets[0]))
            assert stalled.socket.recv(1, socket.MSG_PEEK)
        assert limit.anonymous < 64 * MIB
    assert limit.kills == 0


def test_reads_requests_while_others_wait_for_a_follower(new_cluster):
    """The waiting requests have four times the size of the memory for requests."""
    patient = {"broker.session.timeout.ms": 600_000, "replica.lag.time.max.ms": 600_000}
    sizes = {"queued.max.request.bytes": 2 * MIB, "socket.request.max.bytes": MIB}
    cluster = new_cluster("3", overrides=patient | sizes).start()
    leader, follower = cluster.brokers[:2]
    batch = build_batch([bytes(200_000)])
    request = requests.produce(8, "slow", batch, TimeoutMs=600_000)
    with Connection(leader) as client, ThreadPoolExecutor(1) as sender:
        client.ask(*requests.create_topic(7, "slow", [[leader.number, follower.number]]))
        until("the first write", lambda: written(client.ask(*request), "slow")[0] == 0)
        follower.pause()
        sender.submit(client.send, *[request] * 40)
        try:
            until("all appends", lambda: leader.segments("slow")[0].stat().st_size >= 41 * len(batch))
        finally:
            follower.resume()
        assert [written(client.response(), "slow")[0] for _ in range(40)] == [0] * 40


def keyed(keys: range) -> bytes:
    """Returns a batch with one small record for each key."""
    bodies = (b"\0\0" + varint(delta) + b"\x0e%07d\x02v\0" % key for delta, key in enumerate(keys))
    head = build_batch([b""])
    head = head[:23] + struct.pack(">i", len(keys) - 1) + head[27:57] + struct.pack(">i", len(keys))
    return resealed(head + b"".join(varint(len(body)) + body for body in bodies))


@IN_CGROUP
@pytest.mark.long
def test_compacts_a_million_keys_in_several_passes(new_broker, memory_limit):
    broker = new_broker({"log.cleaner.backoff.ms": 200})
    limit = memory_limit(broker, 128)
    config = {"cleanup.policy": "compact", "segment.bytes": str(8 * MIB), "min.cleanable.dirty.ratio": "0"}
    topic = create_topic(broker.start().bootstrap, "table", config=config | {"min.compaction.lag.ms": "3600000"})
    batches = [keyed(range(first, first + 20_000)) for first in range(0, 1_000_000, 20_000)]
    # The last batches seal the segment with the last keys.
    fillers = [build_batch([bytes(1_000_000)], key=b"filler")] * 9
    with Connection(broker) as client:
        for batch in batches * 2 + fillers:
            assert written(client.ask(*requests.produce(8, topic, batch, Acks=1)), topic)[0] == 0
        client.ask(*requests.alter_configs(2, topic, {"min.compaction.lag.ms": "0"}))
    until("the last pass", lambda: re.search(r"compacted a log.* to=200000\d", broker.log), 10 * settings.PATIENCE)
    passes = re.findall(r"compacted a log.* keys=(\d+).* records_after=(\d+)", broker.log)
    assert max(int(keys) for keys, _ in passes) * 16 <= 6 * MIB
    assert int(passes[-1][1]) == 1_000_001
    assert limit.kills == 0
