"""Object storage that is slow, down, throttling, or returns wrong data.
`tests/campaign/test_bucket.py` has kills under load."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import tiering
from harness.checks import metrics
from harness.disks import bit_rot, logs
from harness.disks.client import error_in
from harness.nodes import view
from harness.ports import free_port
from harness.restores import BACKUPS, restore, until_backed_up
from harness.stores import s3
from harness.stores.proxy import Fault
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.markers import UNVERIFIED
from harness.wire.raw import batches

pytestmark = [
    pytest.mark.only("ottla", reason="the tests have no plug-in for S3, and Kafka does not verify remote records"),
    pytest.mark.xdist_group("s3"),
]

REQUEST_TIMED_OUT, KAFKA_STORAGE_ERROR = 7, 56
TIMEOUT, REMOTE_WAIT = "ottla.remote.request.timeout.ms", "remote.fetch.max.wait.ms"
#: A time in ms that no test outlasts.
FOREVER = 3_600_000
#: Segments of 10 MB, with 100 records of LARGE bytes.
LARGE, LARGE_SEGMENTS = 100_000, {"internal.segment.bytes": None, "segment.bytes": "10100000"}


@pytest.fixture
def prefix(unique) -> str:
    return unique("cluster")


@pytest.fixture
def start(new_broker, proxy, prefix):
    """Starts a broker that reaches its remote storage through the proxy, with metrics, no backups, and short backoffs
    after errors."""

    def make(overrides: dict[str, str] | None = None):
        own = {
            "ottla.http.address": f"127.0.0.1:{free_port()}",
            "ottla.remote.backup.interval.ms": "-1",
            "remote.log.manager.task.retry.backoff.ms": "20",
            "remote.log.manager.task.retry.backoff.max.ms": "200",
        }
        return new_broker(tiering.QUICK | s3.properties(proxy.endpoint, prefix) | own | (overrides or {})).start()

    return make


def metric(broker, name: str) -> float:
    """Returns a metric of the whole broker. Kafka's names are given without their prefix."""
    name = name if name.startswith("ottla_") else f"kafka_server_brokertopicmetrics_{name}"
    return metrics.of(broker)[metrics.sample(name)]


def values(broker, topic: str, end: int) -> list[bytes]:
    """Returns the values before an offset. Retries each Fetch that gets an error."""
    return [record.value for batch in tiering.fetch_batches(broker, topic, 0, end) for record in logs.records(batch)]


def is_not_for_owner(request) -> bool:
    """Spares the requests about ownership, because a broker starts no upload while it cannot write its heartbeat or
    list the claims."""
    return "ottla-owner" not in request.name + request.query


def reads_records(request) -> bool:
    return request.reads_records


def delete_topic(broker, topic: str) -> None:
    with Connection(broker) as connection:
        assert error_in(connection.ask("DeleteTopics", 3, {"TopicNames": [topic], "TimeoutMs": 30_000})) == 0


# ---- slow object storage


def test_serves_local_records_and_stops_when_store_hangs(start, proxy):
    broker = start({TIMEOUT: str(FOREVER), REMOTE_WAIT: str(FOREVER)})
    tiering.create(broker, "orders", replicas=[[1], [1]])
    for partition in (0, 1):
        tiering.fill(broker, "orders", 35, partition)
        tiering.until_remote(broker, "orders", 30, partition)
    both = requests.fetch(12, "orders", MaxWaitMs=FOREVER)
    both.body["Topics"][0]["Partitions"].append({"Partition": 1, "FetchOffset": 30, "PartitionMaxBytes": 1 << 20})
    with proxy.faulty(Fault.HANG, is_not_for_owner) as hung, Connection(broker) as connection:
        remote, local = connection.ask(*both)["Responses"][0]["Partitions"]
        assert (remote["ErrorCode"], remote["Records"] or b"") == (0, b"")
        assert [batch.base_offset for batch in batches(local["Records"])] == [30]
        connection.send(requests.fetch(12, "orders", MaxWaitMs=FOREVER))
        tiering.fill(broker, "orders", 10, 1)
        until("a hung download and upload", lambda: {"GET", "PUT"} <= {request.method for request in hung})
        assert broker.terminate() == 0
    tiering.check(broker.start(), "orders", 0, 45, 1)


def test_finishes_a_download_when_its_fetch_has_ended(start, proxy):
    broker = start({REMOTE_WAIT: "1"})
    tiering.offloaded(broker, "orders")
    with proxy.faulty(Fault.HANG, reads_records) as hung:
        until("a download", lambda: tiering.fetch(broker, "orders", 0) and hung)
        assert not any(tiering.fetch(broker, "orders", 0)["Records"] for _ in range(3))
    # Any repeated download would hang.
    with proxy.faulty(Fault.HANG, lambda request: request in hung):
        tiering.fetch_records(broker, "orders", 0)
    proxy.delay = 0.2
    tiering.check(broker, "orders", 0, 35)


def test_reads_ahead_across_segments_when_first_one_hangs(start, proxy):
    broker = start({REMOTE_WAIT: "1"})
    tiering.offloaded(broker, "orders")
    with proxy.faulty(Fault.HANG, reads_records) as hung:
        parallel = lambda: len({request.name for request in hung})
        until("downloads of three segments", lambda: tiering.fetch(broker, "orders", 0) and parallel() == 3)


@pytest.mark.long
def test_keeps_the_cache_within_its_limit(start, proxy):
    limit = 16 << 20
    broker = start({"ottla.remote.cache.bytes": str(limit)})
    tiering.fill(broker, tiering.create(broker, "orders", LARGE_SEGMENTS), 805, size=LARGE)
    tiering.until_remote(broker, "orders", 800)
    sizes = []
    # Four consumers read different parts in turn.
    for step in range(0, 200, tiering.BATCH_RECORDS):
        for offset in range(step, 800, 200):
            assert batches(tiering.fetch_records(broker, "orders", offset)["Records"])[0].base_offset == offset
            sizes.append(metric(broker, "ottla_remote_cache_bytes"))
    assert 0 < max(sizes) <= limit


@pytest.mark.long
def test_ends_a_search_by_time_when_store_hangs(start, proxy):
    broker = start({TIMEOUT: str(FOREVER), "remote.list.offsets.request.timeout.ms": "200"})
    tiering.offloaded(broker, "orders")
    with proxy.faulty(Fault.HANG), Connection(broker) as connection:
        # Version 10 has a timeout of its own.
        for version, own in ((9, {}), (10, {"TimeoutMs": 100})):
            request = requests.list_offsets(version, "orders", 1)
            response = connection.ask(request.api, version, request.body | own)
            assert requests.only_partition(response, "orders")["ErrorCode"] == REQUEST_TIMED_OUT
    tiering.until_offset(broker, "orders", 1, 0)


@pytest.mark.long
def test_serves_all_consumers_when_limits_are_tiny(start):
    tiny = ("index.file.cache.total.size.bytes", "reader.max.pending.tasks", "reader.threads")
    broker = start({f"remote.log.{key}": "1" for key in tiny} | UNVERIFIED)
    histories = [tiering.History(broker, tiering.create(broker, f"orders{n}")).mix() for n in range(6)]
    with ThreadPoolExecutor(len(histories)) as consumers:
        list(consumers.map(tiering.History.check, histories))


# ---- failing object storage


@pytest.mark.parametrize(
    "fault",
    [Fault.REFUSE, *(pytest.param(f, marks=pytest.mark.long) for f in (Fault.THROTTLE, Fault.HANG))],
    ids=lambda fault: fault.name.lower(),
)
def test_keeps_local_segments_until_the_store_is_back(start, proxy, fault):
    broker = start({TIMEOUT: "1000"})
    with proxy.faulty(fault):
        tiering.fill(broker, tiering.create(broker, "orders"), 35)
        until("a failed copy", lambda: metric(broker, "remotecopyerrors_total"))
        until("the lag", lambda: metric(broker, "remotecopylagsegments") == 3)
        until("a warning", lambda: bit_rot.lines(broker, "WARN", "Uploading to the bucket has failed for orders-0"))
        assert [int(file.stem) for file in broker.segments("orders")] == [0, 10, 20, 30]
    tiering.until_remote(broker, "orders", 30)
    until("the end of the lag", lambda: metric(broker, "remotecopylagsegments") == 0)
    tiering.check(broker, "orders", 0, 35)


@pytest.mark.long
def test_stores_the_log_start_when_it_moves_during_an_upload(start, proxy):
    broker = start({TIMEOUT: str(FOREVER)})
    is_sent = lambda method, end: [one for one in proxy.requests if one.method == method and one.name.endswith(end)]
    with proxy.faulty(Fault.HANG, lambda one: one.method == "PUT" and f"/{10:020}-" in one.name) as hung:
        tiering.fill(broker, tiering.create(broker, "orders"), 25)
        until("the second upload", lambda: hung)
        tiering.delete_records(broker, "orders", 15)
        until("the deletion of the first segment", lambda: is_sent("DELETE", ".rsm-manifest"))
    until("the stored log start", lambda: is_sent("PUT", ".log-start"))


def test_adds_no_segments_while_the_store_is_down(start, proxy):
    broker = start({TIMEOUT: "1000"})
    uploads = lambda: [request for request in proxy.requests if "/orders-" in request.name]
    # The store refuses all writes from the first upload on.
    with proxy.faulty(Fault.REFUSE, lambda request: request.method != "GET" and bool(uploads())):
        tiering.fill(broker, tiering.create(broker, "orders"), 15)
        until("a failed upload", lambda: uploads() and metric(broker, "remotecopyerrors_total"))
        failed = metric(broker, "remotecopyerrors_total")
        until("another failure", lambda: metric(broker, "remotecopyerrors_total") > failed)
        assert metric(broker, "remotelogmetadatacount") == 1
    tiering.until_remote(broker, "orders", 10)


@pytest.mark.long
@pytest.mark.parametrize("fault", list(Fault), ids=lambda fault: fault.name.lower())
def test_serves_no_wrong_record_when_downloads_fail(start, proxy, fault):
    broker = start({TIMEOUT: "1000", REMOTE_WAIT: "20"})
    tiering.offloaded(broker, "orders")
    with proxy.faulty(fault, reads_records):

        def has_failed() -> bool:
            assert not tiering.fetch(broker, "orders", 0)["Records"]
            return metric(broker, "remotefetcherrors_total") > 0

        until("a failed download", has_failed)
    assert values(broker, "orders", 35) == [tiering.value(at) for at in range(35)]


# ---- metrics


@pytest.mark.long
def test_counts_cache_hits_and_throttled_fetches(start):
    broker = start({"remote.log.manager.fetch.quota.window.size.seconds": "100"})
    tiering.fetch_records(broker, tiering.offloaded(broker, "orders"), 0)
    hits = metric(broker, "ottla_remote_cache_hits_total")
    tiering.fetch_records(broker, "orders", 0)
    assert metric(broker, "ottla_remote_cache_hits_total") > hits
    throttled = lambda: metric(broker, "ottla_remote_throttled_fetches_total")
    assert throttled() == 0
    view.configure(broker, view.BROKER_CONFIGS, "1", {"remote.log.manager.fetch.max.bytes.per.second": "1"})
    until("a throttled Fetch", lambda: not tiering.fetch(broker, "orders", 0)["Records"] and throttled())


# ---- corrupt data


def _overwrite_end(file: Path) -> None:
    file.write_bytes(file.read_bytes()[:-20] + b"\xff" * 20)


CORRUPTIONS = {
    "missing": Path.unlink,
    "short": lambda file: file.write_bytes(file.read_bytes()[: file.stat().st_size // 2]),
    "overwritten": _overwrite_end,
}


def test_refuses_wrong_objects_until_they_are_put_back(new_broker, store):
    broker = new_broker(tiering.properties(store)).start()
    ends = ("log", "indexes", "rsm-manifest")
    cases = {f"{name}.{end}": (corrupt, f".{end}") for name, corrupt in CORRUPTIONS.items() for end in ends}
    for topic in cases:
        tiering.fill(broker, tiering.create(broker, topic), 25)
    originals = {}
    for topic, (corrupt, suffix) in cases.items():
        tiering.until_remote(broker, topic, 20)
        first = next(file for file in tiering.objects(store, topic) if file.suffix == suffix)
        originals[first] = first.read_bytes()
        corrupt(first)

    def is_refused(topic: str) -> bool:
        found = tiering.fetch(broker, topic, 0)
        assert not found["Records"], topic
        return found["ErrorCode"] == KAFKA_STORAGE_ERROR

    for topic, file in zip(cases, originals):
        until(f"an error for {topic}", lambda: is_refused(topic))
        assert len(bit_rot.lines(broker, "ERROR", f"{topic}-0", file.name)) == 1, topic
        assert tiering.fetch_batches(broker, topic, 10, 25)[0].base_offset == 10
    for file, data in originals.items():
        file.write_bytes(data)
    for topic in cases:
        assert values(broker, topic, 25) == [tiering.value(at) for at in range(25)], topic


def test_uploads_no_corrupt_batch_of_a_local_segment(new_broker, store):
    broker = new_broker(tiering.properties(store)).start()
    tiering.fill(broker, tiering.create(broker, "orders", {"remote.storage.enable": None}), 35)
    bit_rot.flip(broker.segments("orders")[1], tiering.BATCH_BYTES - 2)
    tiering.configure(broker, "orders", {"remote.storage.enable": "true"})
    tiering.until_remote(broker, "orders", 10)
    until("a report of the corruption", lambda: re.search(r"(ERROR|WARN) .*orders-0", broker.log))
    tiering.let_tasks_run(broker, "orders")
    copies = [file.read_bytes() for file in tiering.objects(store, "orders") if file.suffix == ".log"]
    assert copies and all(batch.crc_holds for copy in copies for batch in batches(copy))


# ---- sweeps


@pytest.mark.long
@pytest.mark.parametrize("is_killed", [False, True], ids=["late-response", "killed"])
def test_deletes_the_objects_of_a_failed_upload(start, bucket, proxy, prefix, is_killed):
    broker = start({TIMEOUT: "2000"})
    with proxy.faulty(Fault.HOLD_RESPONSE, lambda r: r.method == "PUT" and r.name.endswith(".indexes")) as held:
        tiering.fill(broker, tiering.create(broker, "orders"), 35)
        until("a stored object", lambda: held and held[0] in proxy.answered)
        broker.kill() if is_killed else until("a failed copy", lambda: metric(broker, "remotecopyerrors_total"))
    tiering.until_remote(broker.start() if is_killed else broker, "orders", 30)
    until("the objects of three segments", lambda: len(bucket.names(f"{prefix}/orders-")) == 9)
    assert held[0].name not in bucket.names(f"{prefix}/")
    tiering.check(broker, "orders", 0, 35)


@pytest.mark.long
def test_keeps_an_interrupted_copy_when_it_is_whole(start, new_broker, bucket, proxy, prefix):
    live = start(BACKUPS | {TIMEOUT: "4000"})
    tiering.create(live, "orders")
    until_backed_up(live)
    with proxy.faulty(Fault.HOLD_RESPONSE, lambda r: r.method == "PUT" and r.name.endswith(".rsm-manifest")) as held:
        tiering.fill(live, "orders", 35)
        until("a stored manifest", lambda: held and held[0] in proxy.answered)
        live.kill()
    # The restore test knows only the upload that the live cluster has not finished.
    restore_test = new_broker(tiering.QUICK | BACKUPS | s3.properties(proxy.endpoint, prefix))
    restore(restore_test, "--test")

    tiering.until_remote(live.start(), "orders", 30)
    until("a decision", lambda: re.search("interrupted upload of offsets 0 to 9|Deleted the remote segment", live.log))
    assert held[0].name in bucket.names(f"{prefix}/")
    tiering.check(restore_test.start(), "orders", 0, 10)
    tiering.check(live, "orders", 0, 35)
    tiering.configure(live, "orders", {"retention.ms": "1"})
    until("the expiry of both copies", lambda: not bucket.names(f"{prefix}/orders-"))


@pytest.mark.parametrize("is_killed", [pytest.param(False, marks=pytest.mark.long), True], ids=["down", "killed"])
def test_deletes_only_own_objects_of_a_deleted_topic(start, bucket, proxy, prefix, is_killed):
    broker = start()
    tiering.offloaded(broker, "orders")
    tiering.offloaded(broker, "other")
    of_orders = lambda: bucket.names(f"{prefix}/orders-")
    directory, _, file = min(of_orders()).rpartition("/")
    foreign = {f"{prefix}/notes.txt", f"{directory}/notes.txt", f"{prefix}/orders-ASNFZ4mrze_-3LqYdlQyEQ/0/{file}"}
    # This object belongs to an upload that the catalog does not know.
    bucket.put(f"{directory}/{30:020}-ASNFZ4mrze_-3LqYdlQyEQ.log", b"from a late upload")
    for name in foreign:
        bucket.put(name, b"not from a broker")
    with proxy.faulty(Fault.REFUSE, lambda request: request.method == "DELETE") as refused:
        delete_topic(broker, "orders")
        until("a refused deletion", lambda: refused)
        broker.kill() if is_killed else until("a warning", lambda: "stay in the bucket for now" in broker.log)
    if is_killed:
        broker.start()
    until("the sweep", lambda: of_orders() <= foreign)
    tiering.offloaded(broker, "later")
    assert foreign <= bucket.names(f"{prefix}/")
    tiering.check(broker, "other", 0, 35)
