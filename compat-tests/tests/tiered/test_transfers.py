"""Uploads and downloads over a link that is slow or corrupts data, their memory use, and settings that would make every
request invalid."""

import json
import subprocess
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from harness import settings, tiering
from harness.checks import metrics
from harness.clients import rdkafka
from harness.ports import free_port
from harness.stores import s3
from harness.stores.proxy import Fault, Request
from harness.waiting import until
from harness.wire import requests
from harness.wire.groups import Client
from harness.wire.raw import build_batch
from harness.wire.share import ShareGroup

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no object storage client"), pytest.mark.xdist_group("s3")]

TIMEOUT = "ottla.remote.request.timeout.ms"
MEMORY = "ottla.remote.cache.bytes"
OPTIONS = "ottla.remote.storage.options"
#: The size of a record in bytes.
LARGE = 100_000
#: The longest time in seconds for which a new group waits for its backup.
BACKUP_WAIT = 2
#: A segment has 100 such records, and is uploaded in two parts.
TWO_PARTS = {"internal.segment.bytes": None, "segment.bytes": "10100000"}


@pytest.fixture
def configured(new_broker, proxy, unique):
    """Creates a broker that reaches its remote storage through the proxy. It has metrics, and no backups."""

    def make(overrides: dict[str, str] | None = None):
        own = {"ottla.http.address": f"127.0.0.1:{free_port()}", "ottla.remote.backup.interval.ms": "-1"}
        return new_broker(tiering.QUICK | s3.properties(proxy.endpoint, unique("cluster")) | own | (overrides or {}))

    return make


def metric(broker, name: str) -> float:
    return metrics.of(broker)[metrics.sample(name)]


def checked(broker, option: str) -> tuple[int, str]:
    done = subprocess.run([*broker.command(), option], capture_output=True, text=True, timeout=settings.PATIENCE)
    return done.returncode, done.stdout + done.stderr


def writes_records(request: Request) -> bool:
    return request.method == "PUT" and request.name.endswith(".log")


def part_of(request: Request) -> str:
    return request.query.partition("&")[0].removeprefix("partNumber=")


def tier_two_parts(broker) -> None:
    tiering.fill(broker, tiering.create(broker, "large", TWO_PARTS), 105, size=LARGE)
    tiering.until_remote(broker, "large", 100)
    tiering.check(broker, "large", 0, 105, size=LARGE)


# ---- a slow link


@pytest.mark.long
def test_copies_when_each_part_takes_several_timeouts(configured, proxy):
    broker = configured({TIMEOUT: "4000"}).start()
    proxy.upload_rate = 900_000
    tier_two_parts(broker)
    assert len({request.name for request in proxy.requests if writes_records(request)}) == 1


@pytest.mark.long
def test_copies_when_parallel_parts_starve_each_other(configured, proxy):
    broker = configured({TIMEOUT: "2000"}).start()
    tiering.create(broker, "large", TWO_PARTS | {"remote.storage.enable": None}, replicas=[[1]] * 6)
    for partition in range(6):
        tiering.fill(broker, "large", 105, partition, size=LARGE)
    proxy.upload_rate = 3_000_000
    tiering.configure(broker, "large", {"remote.storage.enable": "true"})
    for partition in range(6):
        tiering.until_remote(broker, "large", 100, partition)
    assert len({request.name for request in proxy.requests if writes_records(request)}) == 6


def test_repeats_only_the_part_that_hangs(configured, proxy):
    broker = configured({TIMEOUT: "3000"}).start()
    with proxy.faulty(Fault.HANG, lambda r: writes_records(r) and part_of(r) == "2" and not hung) as hung:
        tier_two_parts(broker)
    assert Counter(part_of(request) for request in proxy.requests if writes_records(request)) == {"1": 1, "2": 2}
    assert metric(broker, "ottla_remote_retried_writes_total") == 1


@pytest.mark.long
def test_answers_first_commits_when_the_store_hangs(configured, proxy):
    broker = configured({"ottla.remote.backup.interval.ms": "3600000", TIMEOUT: "3600000"}).start()
    topic = tiering.offloaded(broker, "orders")
    until("the first round", lambda: metric(broker, "ottla_backup_timestamp_seconds"))
    with proxy.faulty(Fault.HANG, lambda request: "/offsets-" in request.name) as hung:
        for group in ("first", "second"):
            rdkafka.commit(broker.bootstrap, group, rdkafka.TopicPartition(topic, 0, 5))
        until("the backup's request", lambda: hung)


@pytest.mark.long
def test_assigns_share_partitions_after_their_backup(configured, proxy):
    broker = configured({"ottla.remote.backup.interval.ms": "3600000", TIMEOUT: "3600000"}).start()
    topic = tiering.offloaded(broker, "orders")
    until("the first round", lambda: metric(broker, "ottla_backup_timestamp_seconds"))
    writes_positions = lambda request: request.method == "PUT" and "/offsets-" in request.name
    client = Client(broker)
    with client.connection:
        client.topic_names[client.ask(*requests.metadata(12, topic))["Topics"][0]["TopicId"]] = topic
        proxy.delay = 0.05
        has_given_up = False
        for count, group in enumerate(("first", "second", "third"), start=1):
            began = time.monotonic()
            ShareGroup(client, group).join(topic)
            # If the backup was too slow for one group, later groups do not wait for it until remote storage has caught
            # up.
            has_given_up |= time.monotonic() - began >= BACKUP_WAIT
            assert has_given_up or sum(map(writes_positions, proxy.answered)) >= count
        with proxy.faulty(Fault.HANG, writes_positions) as hung:
            ShareGroup(client, "impatient").join(topic)
            until("the backup's request", lambda: hung)


# ---- corrupt uploads


@pytest.mark.parametrize("checks_md5", [True, pytest.param(False, marks=pytest.mark.long)], ids=["md5", "no-md5"])
def test_keeps_no_upload_that_arrives_corrupt(configured, proxy, checks_md5):
    kinds = {("log", ""), ("log", "2"), ("indexes", ""), ("rsm-manifest", "")}

    def is_first_of_its_kind(request: Request) -> bool:
        kind = (request.name.rpartition(".")[2], part_of(request))
        is_first = request.method == "PUT" and kind in kinds
        if is_first:
            kinds.remove(kind)
        return is_first

    proxy.corrupts_upload = is_first_of_its_kind
    proxy.dropped_headers = set() if checks_md5 else {"content-md5"}
    broker = configured().start()
    tiering.check(broker, tiering.offloaded(broker, "small"), 0, 35)
    tier_two_parts(broker)
    assert not kinds


@pytest.mark.long
def test_reports_the_verification_when_bucket_is_tried(configured, proxy):
    status, output = checked(configured(), "--try-bucket")
    assert status == 0 and "verified by MD5" in output and "has conditional writes" in output, output
    assert any(part_of(request) == "2" for request in proxy.answered)
    proxy.dropped_headers = {"content-md5"}
    status, output = checked(configured(), "--try-bucket")
    assert status == 0 and output.count("by reading them back") == 2, output
    proxy.corrupts_upload = lambda request: part_of(request) == "1"
    status, output = checked(configured(), "--try-bucket")
    assert status == 1 and "the store has corrupted the data" in output, output


# ---- memory


@pytest.mark.long
def test_holds_back_uploads_when_their_memory_is_used(configured, proxy):
    broker = configured({MEMORY: str(64 << 20)}).start()
    tiering.create(broker, "large", TWO_PARTS, replicas=[[1]] * 4)
    with proxy.faulty(Fault.HANG, writes_records) as hung:
        for partition in range(4):
            tiering.fill(broker, "large", 105, partition, size=LARGE)
        until("four copies", lambda: metric(broker, "kafka_server_brokertopicmetrics_remotecopyrequests_total") == 4)
        until("two parts", lambda: len(hung) >= 2)
        assert (len(hung), metric(broker, "ottla_remote_upload_bytes")) == (2, 16 << 20)
    for partition in range(4):
        tiering.until_remote(broker, "large", 100, partition)


@pytest.mark.long
def test_holds_back_compacted_backups_when_memory_is_used(configured, proxy):
    broker = configured({MEMORY: str(32 << 20), "ottla.remote.backup.interval.ms": "100"}).start()
    assert tiering.try_create(broker, "state", {}, [[1]] * 4)["ErrorCode"] == 0
    for partition in range(4):
        tiering.fill(broker, "state", 45, partition, size=LARGE, key=b"key")
    with proxy.faulty(Fault.HANG, lambda request: request.method == "PUT" and request.name.endswith(".part")) as hung:
        tiering.configure(broker, "state", {"cleanup.policy": "compact"})
        until("two chunks", lambda: len(hung) >= 2)
        assert (metric(broker, "ottla_remote_upload_bytes"), len(hung)) == (8 << 20, 2)
    until("all backups", lambda: metric(broker, "ottla_backup_compacted_bytes_total") > 4 * 45 * LARGE)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("batch_records", [1, 10], ids=["small-batches", "large-batches"])
def test_downloads_once_when_many_partitions_are_read(configured, proxy, batch_records):
    """The sizes are an eighth of the default ones with 300 partitions."""
    partitions = range(38)
    memory = 32 << 20
    broker = configured({MEMORY: str(memory)}).start()
    tiering.create(broker, "wide", TWO_PARTS | {"segment.bytes": "4050000"}, replicas=[[1]] * len(partitions))
    batch = build_batch([b"x" * LARGE] * batch_records)
    for partition in partitions:
        tiering.until_served(broker, "wide", partition)
        for _ in range(40 // batch_records + 1):
            assert tiering.append(broker, "wide", batch, partition)["ErrorCode"] == 0
    for partition in partitions:
        tiering.until_remote(broker, "wide", 40, partition)
    proxy.requests.clear()
    consumer = rdkafka.consumer(broker.bootstrap, fetch_max_bytes=6 << 20, queued_max_messages_kbytes=8 << 10)
    consumer.assign([rdkafka.TopicPartition("wide", partition, 0) for partition in partitions])
    for _ in range(len(partitions) * (40 + batch_records)):
        assert not consumer.poll(settings.PATIENCE).error()
        time.sleep(0.005)
    consumer.close()
    ranges = [request.range.removeprefix("bytes=").split("-") for request in proxy.requests if request.reads_records]
    downloaded = sum(int(last) + 1 - int(first) for first, last in ranges)
    assert 1 <= downloaded / (len(partitions) * 40 * LARGE) <= 1.2


# ---- wrong settings


def test_names_wrong_variables_when_config_is_checked(new_broker):
    broker = new_broker({"ottla.remote.storage.url": "s3://records/cluster"})
    good = ("env", "--ignore-environment", "AWS_ENDPOINT_URL=http://127.0.0.1:1")
    for variable, word in [
        ("AWS_ENDPOINT_URL=host:9000", "endpoint"),
        ("AWS_ACCESS_KEY_ID=example\n", "access_key_id"),
        ("AWS_ACCESS_KEY_ID=example", "SecretAccessKey"),
        ("AWS_REGION=eu:west", "region"),
        ("AWS_METADATA_ENDPOINT=some host", "metadata_endpoint"),
    ]:
        broker.prefix = (*good, variable)
        status, output = checked(broker, "--check-config")
        assert status == 1 and word in output, output


@pytest.mark.parametrize("wrong", ["token", "role", "Token", "AccessKeyId"])
def test_fails_cleanly_when_provider_sends_a_line_break(configured, proxy, wrong):
    texts = {"token": "abc", "role": "broker", "Token": "abc", "AccessKeyId": s3.KEY_ID} | {wrong: "a\nb"}
    document = json.dumps(texts | {"SecretAccessKey": s3.SECRET, "Expiration": "2200-01-01T00:00:00Z"})

    class InstanceMetadata(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(texts.get(self.path.rpartition("/")[2] or "role", document).encode())

        do_PUT = do_GET

    with HTTPServer(("127.0.0.1", free_port()), InstanceMetadata) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        provider = f"metadata_endpoint=http://127.0.0.1:{server.server_port}"
        broker = configured({OPTIONS: f"endpoint={proxy.endpoint},{provider}"})
        broker.prefix = ("env", "--ignore-environment")
        status, output = checked(broker, "--try-bucket")
        server.shutdown()
    assert status == 1 and "has an invalid character" in output, output
