"""The memory budget comes from a setting or the cgroup.
Beyond it, clients wait or are rejected, and the node keeps running."""

import gzip
import re
import resource
import socket
import struct
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Barrier

import pytest

from harness import settings
from harness.checks import metrics
from harness.clients.rdkafka import create_topic, read_all
from harness.ports import free_port
from harness.waiting import until
from harness.wire import idle_members, requests
from harness.wire.connection import Connection, Request
from harness.wire.groups import Client
from harness.wire.raw import batches, build_batch, fetch_v4, resealed, varint, written
from harness.wire.share import ShareGroup

MIB = 1 << 20
BROKER = 4
IN_CGROUP = pytest.mark.root("creates a cgroup")

pytestmark = pytest.mark.only("ottla", reason="Kafka has a heap instead of a memory budget")


def page() -> dict[str, str]:
    return {"ottla.http.address": f"127.0.0.1:{free_port()}"}


def used(broker, part: str) -> float:
    return metrics.of(broker)[metrics.sample("ottla_memory_used_bytes", pool=part)]


def test_shows_the_budget_and_refuses_what_cannot_fit(new_broker):
    broker = new_broker(page() | {"ottla.memory.bytes": 128 * MIB, "ottla.tail.cache.bytes": 3 * MIB}).start()
    assert "The memory budget is 128 MiB (ottla.memory.bytes). Pool limits in MiB: requests 16," in broker.log
    limits = {"requests": 16 * MIB, "compaction": 6 * MIB, "tail_cache": 3 * MIB}
    samples = metrics.of(broker)
    assert {part: samples[metrics.sample("ottla_memory_limit_bytes", pool=part)] for part in limits} == limits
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


def test_finishes_slow_uploads_when_they_fill_the_memory(new_broker):
    """Ten sites send 50 kB/s, and their batches need more than the 8 MiB for requests. Some have to wait."""
    broker = new_broker({"ottla.memory.bytes": 64 * MIB}).start()
    topic = create_topic(broker.bootstrap, "uploads")
    request = requests.produce(8, topic, build_batch([bytes(900_000)]), Acks=1)
    frame = request.frame()

    def upload(_) -> int | None:
        with Connection(broker) as client:
            for at in range(0, 400_000, 12_500):
                client.write(frame[at : at + 12_500])
                time.sleep(0.25)
            client.write(frame[400_000:])
            response = client.receive()
            return response and written(request.response(response, 1), topic)[0]

    with ThreadPoolExecutor(10) as pool:
        assert list(pool.map(upload, range(10))) == [0] * 10


@IN_CGROUP
def test_refuses_a_request_whose_entries_exceed_memory(new_broker, memory_limit):
    broker = new_broker()
    limit = memory_limit(broker, 128)
    topic = create_topic(broker.start().bootstrap, "narrow")

    def produce(partitions: int) -> Request:
        head = struct.pack(">hhiih", -1, 1, 30_000, 1, len(topic)) + topic.encode() + struct.pack(">i", partitions)
        return Request("Produce", 3, head + b"".join(struct.pack(">ii", index, -1) for index in range(partitions)))

    with Connection(broker) as client:
        client.send(produce(1_000_000))
        assert client.closed()
    assert limit.kills == 0
    until("the reason", lambda: "array elements are too many" in broker.log)
    with Connection(broker) as client:
        assert len(client.ask(*produce(65_000))["Responses"][0]["PartitionResponses"]) == 65_000
    assert limit.kills == 0


def zeros(count: int) -> bytes:
    """Returns a gzip batch with one record, which has a key and this many zeros."""
    body = b"\0\0\0\x02k" + varint(count) + bytes(count) + b"\0"
    return resealed(build_batch([b""], attributes=1)[:61] + gzip.compress(varint(len(body)) + body))


@IN_CGROUP
@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.parametrize("batch", [16_384, 4 * MIB], ids=["default", "split"])
def test_stores_highest_zstd_level_in_a_small_container(new_broker, memory_limit, tools, tmp_path, batch):
    """These records are about the largest that Java sends by default. It splits a batch that is too large."""
    broker = new_broker()
    limit = memory_limit(broker, 128)
    topic, payload = create_topic(broker.start().bootstrap, "packed"), tmp_path / "payload"
    payload.write_text("x" * 1_000_000)
    config = [f"bootstrap.servers={broker.bootstrap}", "compression.type=zstd", "compression.zstd.level=22"]
    config += [f"batch.size={batch}", "linger.ms=60000"]
    load = ["--topic", topic, "--num-records", "3", "--throughput", "-1", "--payload-file", str(payload)]
    tools.run("org.apache.kafka.tools.ProducerPerformance", *load, "--command-property", *config).ok()
    assert [message.value() for message in read_all(broker.bootstrap, topic)] == [payload.read_bytes()] * 3
    assert limit.kills == 0


@IN_CGROUP
def test_delivers_a_queued_record_that_exceeds_memory(new_broker, memory_limit):
    broker = new_broker(idle_members.SHARE_CONFIG | {"offsets.topic.num.partitions": "1"})
    limit = memory_limit(broker, 128)
    group = ShareGroup(Client(broker.start()), "workers", {"ottla.share.key.order.enable": "true"})
    topic = group.client.create("jobs", 1)
    with Connection(broker) as client:
        assert written(client.ask(*requests.produce(8, topic, zeros(120 * MIB))), topic) == (0, 0)
    with group.consumer(topic) as worker:
        assert until("the record", worker.poll) == {0: 1}
    assert limit.kills == 0


@IN_CGROUP
def test_stops_compaction_when_a_record_exceeds_memory(new_broker, memory_limit):
    """A compacted topic would refuse the record, so the topic becomes compacted later."""
    broker = new_broker({"log.cleaner.backoff.ms": 200})
    limit = memory_limit(broker, 128)
    topic = create_topic(broker.start().bootstrap, "table")
    bomb = zeros(120 * MIB)
    config = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    with Connection(broker) as client:
        assert written(client.ask(*requests.produce(8, topic, bomb)), topic) == (0, 0)
        client.ask(*requests.alter_configs(2, topic, config))

        def has_stopped() -> bool:
            client.ask(*requests.produce(8, topic, build_batch([b"v"], key=b"other")))
            return f"cannot compact {topic}-0: a record decompresses to more than {16 * MIB} bytes" in broker.log

        until("the end of the compaction", has_stopped)
        assert batches(fetch_v4(client, topic, 0, 0)[1])[0].data[21:] == bomb[21:]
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
    """Each consumer fetches different records that are still in the tail cache. Together, these have 240 MB."""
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
