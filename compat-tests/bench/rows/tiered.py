"""Benchmarks of tiered storage. Kafka has Aiven's plug-in, so both brokers write the same objects into a directory."""

import os
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from bench import far_store, system
from bench.run import Brokers, Run, Single
from harness import settings, tiering
from harness.nodes import view
from harness.nodes.certificates import CA
from harness.nodes.placement import replicas_are
from harness.stores import s3
from harness.waiting import until
from harness.wire.connection import Connection

#: Kafka 4.4.0 cannot load the plug-in.
KAFKA_VERSION = settings.KAFKA_TOOLS_VERSION
#: The size of a record in bytes. With small records, the client would be slower than the store.
_RECORD = 16 << 10
#: The maximum time in seconds for the upload of a topic.
_PATIENCE = 600
#: Uploads and deletions begin within a second.
_PROMPT = {"remote.log.manager.task.interval.ms": "1000", "log.retention.check.interval.ms": "1000"}
#: The plug-in has no cache by default. It would then read a whole chunk for each Fetch.
_PLUG_IN = {
    "rsm.config.chunk.size": str(4 << 20),
    "rsm.config.fetch.chunk.cache.class": "io.aiven.kafka.tieredstorage.fetch.cache.MemoryChunkCache",
    "rsm.config.fetch.chunk.cache.size": str(256 << 20),
    "rsm.config.fetch.chunk.cache.prefetch.max.size": str(16 << 20),
}


def copies_and_reads(run: Run) -> None:
    """Measures the upload of 2 GB, and a consumer of the uploaded records. Ottla also reads from a distant store."""
    with _store() as store, run.single(_properties(run, store, 1), version=KAFKA_VERSION) as node:
        # The first topic warms up Kafka's JVM.
        for topic, size in (("warm", 500e6), ("measured", 2000e6)):
            count, upload = _upload(run, node, lambda name: map(str, tiering.objects(store, name)), topic, size)
            read = node.load("consume", topic=topic, count=count)
        run.record("upload to a directory: CPU-s/GB", upload)
        run.record_throughput("remote read from a directory", read)
        # The plug-in's backend for S3 is not among the jars of the tests.
        if not run.is_kafka:
            _read_far(run, node, store, topic, count)


def s3_over_tls(run: Run) -> None:
    """Measures the upload of 2 GB to SeaweedFS over HTTPS, and a consumer of the uploaded records."""
    if run.is_kafka:
        return
    with _store() as directory:
        ca = CA(directory / "ca")
        with s3.S3(directory, ca.issue("store")) as server:
            properties = tiering.QUICK | s3.properties(server.https_endpoint, "bench") | _PROMPT
            with run.single(properties, start=False) as node:
                node.broker.prefix = ("env", f"SSL_CERT_FILE={ca.certificate}", *node.broker.prefix)
                node.broker.start()
                count, upload = _upload(run, node, lambda name: server.names(f"bench/{name}-"), "measured", 2000e6)
                read = node.load("consume", topic="measured", count=count)
    run.record("upload to S3 over TLS: CPU-s/GB", upload)
    run.record_throughput("remote read from S3 over TLS", read)


def new_replica(run: Run) -> None:
    """Measures the time until a new replica is in sync, when most records are only in the store."""
    total, local, topic = run.scaled(5000e6), run.scaled(100e6), "large"
    with _store() as store, run.three(_properties(run, store, 3), KAFKA_VERSION) as (nodes, cluster):
        leader, segment = cluster.nodes[1], max(1 << 20, local // 4)
        tiering.create(leader, topic, _config(segment) | {"local.retention.bytes": str(local)})
        _produce(nodes, topic, total)
        tiering.until_remote(leader, topic, 1)
        kept = lambda: len(leader.segments(topic)) <= local // segment + 2
        until("the deletion of local segments", kept, _PATIENCE)
        os.sync()
        began = time.monotonic()
        with Connection(leader) as connection:
            moves = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Replicas": [1, 2]}]}]
            connection.ask("AlterPartitionReassignments", 0, {"TimeoutMs": 30_000, "Topics": moves})
        until("the new replica", replicas_are(cluster, topic, 0, [1, 2]), _PATIENCE)
        name = f"new replica of {total / 1e9:g} GB with {local / 1e6:g} MB local: in sync after, s"
        run.record(name, time.monotonic() - began)


@contextmanager
def _store() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="bench-store-", dir=system.DIRECTORY) as directory:
        yield Path(directory)


def _properties(run: Run, store: Path, brokers: int) -> dict[str, str]:
    if run.is_kafka:
        return tiering.aiven_properties(store, brokers) | _PLUG_IN | _PROMPT
    return tiering.properties(store, brokers, "ottla") | _PROMPT


def _config(segment_bytes: int) -> dict[str, str | None]:
    return {"internal.segment.bytes": None, "segment.bytes": str(segment_bytes), "min.insync.replicas": "1"}


def _produce(nodes: Brokers, topic: str, size: int) -> None:
    nodes.load("produce", topic=topic, size=_RECORD, count=size // _RECORD, acks=1)


def _upload(
    run: Run, node: Single, names: Callable[[str], Iterable[str]], topic: str, size: float
) -> tuple[int, float]:
    """Fills a topic, and then tiers it. Returns the number of remote records, and the upload's CPU seconds per GB.
    `names` lists the objects of a topic."""
    broker, untiered = node.broker, {"remote.storage.enable": None, "local.retention.bytes": None}
    tiering.create(broker, topic, _config(max(1 << 20, run.scaled(128 << 20))) | untiered)
    _produce(node, topic, max(4 << 20, run.scaled(size)))
    os.sync()
    *sealed, active = broker.segments(topic)
    used, count = node.cpu(), int(active.stem)
    view.configure(broker, view.TOPIC_CONFIGS, topic, {"remote.storage.enable": "true"})
    # Requests would cost the broker CPU time, so this lists the objects instead.
    copied = lambda: sum(name.endswith(".rsm-manifest") for name in names(topic)) >= len(sealed)
    until(f"the copy of {topic}", copied, _PATIENCE)
    used = node.cpu() - used
    tiering.configure(broker, topic, {"local.retention.bytes": "1"})
    tiering.until_remote(broker, topic, count)
    os.sync()
    return count, used / (count * _RECORD) * 1e9


def _read_far(run: Run, node: Single, store: Path, topic: str, count: int) -> None:
    """Restarts the broker with the same objects behind a delay, and compares a consumer with the baseline
    downloader."""
    files = [file for file in tiering.objects(store, topic) if file.suffix == ".log"]
    with far_store.serving(store) as port:
        node.broker.terminate()
        # This store accepts no writes.
        node.broker.properties |= {"ottla.remote.backup.interval.ms": "-1"}
        node.broker.properties |= s3.properties(f"http://127.0.0.1:{port}", "")
        node.broker.write_config()
        tiering.until_offset(node.broker.start(), topic, tiering.LAST_TIERED, count - 1)
        bare = far_store.bare_rate(port, {str(file.relative_to(store)): file.stat().st_size for file in files})
        read = node.load("consume", topic=topic, count=count)
    name = f"{far_store.DELAY * 1000:g} ms per request"
    run.record_throughput(f"{name}, one consumer", read)
    run.record(f"{name}, bare program: MB/s", bare)
    run.record(f"{name}, one consumer: % of the bare program", read["mb_per_s"] / bare * 100)
