"""A cluster with a mirror loses a segment file in the middle of a log."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from types import SimpleNamespace

import pytest

from harness import settings, tiering
from harness.disks import consent
from harness.mirroring import NEEDS_ATTENTION, Mirror, bounds, filled, log_of, until_copied, write
from harness.waiting import until
from harness.wire.relay import Relay

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")

SMALL_SEGMENTS = {"internal.segment.bytes": tiering.TIERED["internal.segment.bytes"]}


def fill(source, leader) -> None:
    """Writes in steps, so that both logs get several segments."""
    for _ in range(8):
        tiering.fill(source, "orders", 5)
        until_copied(source, leader, "orders")


def copied(source, destination) -> Mirror:
    filled(source, "orders", 0, SMALL_SEGMENTS)
    mirror = Mirror(source, destination).create()
    fill(source, destination)
    return mirror


def remove_segment(broker, index: int = 1) -> int:
    """Stops the broker, removes a segment, and returns the first offset of the gap."""
    assert broker.terminate() == 0
    segment = broker.segments("orders")[index]
    segment.unlink()
    return int(segment.stem)


def lose_file(broker, index: int = 1) -> int:
    """Like `remove_segment`, but then starts the broker and accepts the loss of the records."""
    gap = remove_segment(broker, index)
    consent.elect_uncleanly(broker.start(), "orders")
    until("the leader", lambda: bounds(broker, "orders"))
    return gap


def test_copies_again_when_the_copy_has_lost_a_file(pair):
    source, destination = pair()
    mirror = copied(source, destination)
    lose_file(destination)
    assert "--recover" in mirror.until_failed("orders")
    mirror.run("--recover")
    assert list(destination.data.glob("*-stray/*.log"))
    until_copied(source, destination, "orders")
    mirror.run("--stop", "--drain", "--timeout", "30")
    assert log_of(destination, "orders") == log_of(source, "orders")


@pytest.mark.long
def test_keeps_the_later_records_when_the_cutover_elects_a_gap(new_broker, new_cluster):
    source = new_broker().start()
    cluster = new_cluster("1+2", overrides={"offsets.topic.num.partitions": "1"}).start()
    filled(source, "orders", 0, SMALL_SEGMENTS)
    mirror = Mirror(source, cluster).create({"replication.factor": "1"})
    [leader] = until("the leader", lambda: [node for node in cluster.brokers if bounds(node, "orders")])
    fill(source, leader)
    gap = remove_segment(leader)
    mirror.run("--stop", "--timeout", "1", code=NEEDS_ATTENTION)
    consent.elect_uncleanly(leader.start(), "orders")
    until("the first write", lambda: write(leader, "orders") == (0, 40))
    offsets = [at for at, _ in tiering.consume(leader, "orders")]
    assert offsets[:gap] == list(range(gap)) and gap not in offsets and offsets[-2:] == [39, 40]


@pytest.mark.long
def test_reports_the_loss_when_a_file_is_lost_after_the_drain(pair):
    source, destination = pair()
    copied(source, destination)
    drained, may_cut_over = threading.Event(), threading.Event()

    def hold_the_cutover(request: bytes) -> None:
        if b'"Stop' in request:
            drained.set()
            may_cut_over.wait(settings.PATIENCE)

    with closing(Relay().to(destination)) as relay, ThreadPoolExecutor() as pool:
        relay.inspect = hold_the_cutover
        tool = Mirror(source, SimpleNamespace(bootstrap=f"127.0.0.1:{relay.port}"))
        cutover = pool.submit(tool.run, "--stop", "--drain", code=NEEDS_ATTENTION)
        assert drained.wait(settings.PATIENCE)
        # Otherwise the mirror would repair the log before the cutover.
        Mirror(source, destination).run("--pause")
        gap = lose_file(destination, -1)
        may_cut_over.set()
        assert f"only the source has the offsets {gap} to 39" in cutover.result()


@pytest.mark.long
def test_fills_the_gap_when_a_follower_misses_the_failback(new_broker, new_cluster):
    """The salvaged log has another replica, so a new epoch begins at its gap."""
    main = new_cluster("1+2", overrides={"offsets.topic.num.partitions": "1"}).start()
    standby = new_broker().start()
    leader, follower = main.brokers
    tiering.try_create(leader, "orders", SMALL_SEGMENTS, [[leader.number, follower.number]])
    until("the leader", lambda: bounds(leader, "orders"))
    mirror = Mirror(main, standby).create({"replication.factor": "1"})
    fill(leader, standby)
    mirror.run("--stop")
    assert follower.terminate() == 0
    lose_file(leader)

    def stored(broker) -> bytes | None:
        with suppress(FileNotFoundError):
            return b"".join(segment.read_bytes() for segment in broker.segments("orders"))

    back = Mirror(standby, leader, "back").create()
    assert "orders: the logs differ" in back.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    back.run("--recover")
    until_copied(standby, leader, "orders")
    follower.start()
    until("all records on the follower", lambda: stored(follower) == stored(standby))


@pytest.mark.long
def test_fails_back_when_both_clusters_have_the_gap(pair):
    main, standby = pair()
    filled(main, "orders", 40, SMALL_SEGMENTS)
    lose_file(main)
    Mirror(main, standby).create().run("--stop", "--drain")
    tiering.fill(standby, "orders", 5)
    back = Mirror(standby, main, "back").create()
    back.run("--start", "--topics", "orders")
    until_copied(standby, main, "orders")


@pytest.mark.long
def test_keeps_later_files_when_the_source_has_deleted_them(pair):
    source, archive = pair()
    filled(source, "orders", 0, SMALL_SEGMENTS)
    mirror = Mirror(source, archive).create({"topic.properties.exclude": "retention.ms"})
    fill(source, archive)
    tiering.delete_records(source, "orders", 40)
    lose_file(archive)
    kept = tiering.consume(archive, "orders")
    assert kept[-1][0] == 39
    end = tiering.fill(source, "orders", 5)
    mirror.until_failed("orders")
    assert tiering.consume(archive, "orders") == kept
    mirror.run("--recover")
    mirror.until_partition("orders", state="MIRRORING", offset=end)
    assert any(tiering.value(39) in file.read_bytes() for file in archive.data.glob("*-stray/*.log"))
