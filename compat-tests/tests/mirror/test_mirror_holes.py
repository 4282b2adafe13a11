"""A cluster with a mirror loses a file within a log."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from types import SimpleNamespace

import pytest

from harness import settings, tiering
from harness.mirroring import ERROR, NEEDS_ATTENTION, Mirror, bounds, filled, log_of, producer_id, until_copied, write
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.relay import Relay

pytestmark = [
    pytest.mark.only("ottla", reason="no release of Kafka has mirrors"),
    pytest.mark.parametrize("lost", [0, 1], ids=["first", "middle"]),
]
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


def remove_segment(broker, lost: int) -> int:
    """Stops the broker, removes a segment, and returns its first offset."""
    assert broker.terminate() == 0
    segment = broker.segments("orders")[:-1][lost]
    segment.unlink()
    return int(segment.stem)


def lose_file(broker, lost: int) -> int:
    hole = remove_segment(broker, lost)
    broker.start()
    until("the leader", lambda: bounds(broker, "orders"))
    return hole


def test_copies_again_when_the_copy_has_lost_a_file(pair, lost):
    source, destination = pair()
    mirror = copied(source, destination)
    assert source.terminate() == 0
    lose_file(destination, lost)
    until("the kept segments", lambda: list(destination.data.glob("*-stray")))
    source.start()
    until("the removal of the kept segments", lambda: not list(destination.data.glob("*-stray")))
    mirror.run("--stop", "--drain", "--timeout", "30")
    assert log_of(destination, "orders") == log_of(source, "orders")


def test_keeps_a_prefix_when_the_switch_elects_a_hole(new_broker, new_cluster, lost):
    source = new_broker().start()
    cluster = new_cluster("1+2", overrides={"offsets.topic.num.partitions": "1"}).start()
    filled(source, "orders", 0, SMALL_SEGMENTS)
    mirror = Mirror(source, cluster).create({"replication.factor": "1"})
    [leader] = until("the leader", lambda: [node for node in cluster.brokers if bounds(node, "orders")])
    fill(source, leader)
    hole = remove_segment(leader, lost)
    assert "the brokers go on with the switch" in mirror.run("--stop", "--timeout", "1", code=ERROR)
    leader.start()
    mirror.until_partition("orders", state="STOPPED", offset=hole)
    assert log_of(leader, "orders") == [batch for batch in log_of(source, "orders") if batch.base_offset < hole]
    until("the first write", lambda: write(leader, "orders") == (0, hole))
    assert list(leader.data.glob("*-stray/*.log"))


@pytest.mark.long
def test_copies_again_when_a_file_is_lost_after_the_drain(pair, lost):
    source, destination = pair()
    # With an earlier producer, a switch writes markers. They would keep the copy from going on.
    producer_id(destination)
    copied(source, destination)
    drained, may_switch = threading.Event(), threading.Event()

    def hold_the_switch(request: bytes) -> None:
        if b'"Stop' in request:
            drained.set()
            may_switch.wait(settings.PATIENCE)

    with closing(Relay().to(destination)) as relay, ThreadPoolExecutor() as pool:
        relay.inspect = hold_the_switch
        tool = Mirror(source, SimpleNamespace(bootstrap=f"127.0.0.1:{relay.port}"))
        switch = pool.submit(tool.run, "--stop", "--drain")
        assert drained.wait(settings.PATIENCE)
        assert source.terminate() == 0
        lose_file(destination, lost)
        may_switch.set()
        until("the end of the first switch", lambda: "copies orders again" in destination.log)
        assert write(destination, "orders")[0] != 0
        source.start()
        switch.result()
    assert log_of(destination, "orders")[:-1] == log_of(source, "orders")
    assert write(destination, "orders") == (0, 41)


def test_fills_the_hole_when_its_cluster_fails_back(pair, lost):
    main, standby = pair()
    copied(main, standby).run("--stop")
    tiering.fill(standby, "orders", 5)
    tiering.fill(main, "orders", 3, size=50)
    hole = lose_file(main, lost)
    back = Mirror(standby, main, "back").create(code=NEEDS_ATTENTION)
    assert "lacks the 3 records from offset 40" in back.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    back.run("--recover", "--truncate", code=NEEDS_ATTENTION)
    refusal = back.run("--stop", "--drain", "--timeout", "1", code=ERROR)
    assert f"has lost records at offset {hole}" in refusal
    back.run("--recover", "--truncate")
    back.run("--stop", "--drain")
    assert log_of(main, "orders") == log_of(standby, "orders")


@pytest.mark.long
def test_fills_the_hole_when_a_follower_misses_the_failback(new_broker, new_cluster, lost):
    main = new_cluster("1+2", overrides={"offsets.topic.num.partitions": "1"}).start()
    standby = new_broker().start()
    leader, follower = main.brokers
    tiering.try_create(leader, "orders", SMALL_SEGMENTS, [[leader.number]])
    until("the leader", lambda: bounds(leader, "orders"))
    mirror = Mirror(main, standby).create()
    fill(leader, standby)
    mirror.run("--stop")
    lose_file(leader, lost)
    with Connection(leader) as connection:
        moved = {"PartitionIndex": 0, "Replicas": [leader.number, follower.number]}
        request = {"AllowReplicationFactorChange": True, "Topics": [{"Name": "orders", "Partitions": [moved]}]}
        connection.ask("AlterPartitionReassignments", 1, request)

    def stored(broker) -> bytes | None:
        with suppress(FileNotFoundError):
            return b"".join(segment.read_bytes() for segment in broker.segments("orders"))

    until("the follower's hole", lambda: stored(follower) == stored(leader))
    assert follower.terminate() == 0
    back = Mirror(standby, leader, "back").create(code=NEEDS_ATTENTION)
    back.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    back.run("--recover", "--truncate")
    until_copied(standby, leader, "orders")
    follower.start()
    until("all records on the follower", lambda: stored(follower) == stored(standby))


@pytest.mark.long
def test_keeps_the_hole_when_the_operator_skips_it(pair, lost):
    main, standby = pair()
    copied(main, standby).run("--stop")
    tiering.fill(standby, "orders", 5)
    lose_file(main, lost)
    kept = log_of(main, "orders")
    back = Mirror(standby, main, "back").create(code=NEEDS_ATTENTION)
    back.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    back.run("--recover", "--skip")
    back.until_partition("orders", state="MIRRORING", offset=45)
    assert log_of(main, "orders") == [*kept, log_of(standby, "orders")[-1]]


def test_fails_back_when_both_clusters_have_the_hole(pair, lost):
    main, standby = pair()
    filled(main, "orders", 40, SMALL_SEGMENTS)
    lose_file(main, lost)
    Mirror(main, standby).create().run("--stop", "--drain")
    tiering.fill(standby, "orders", 5)
    back = Mirror(standby, main, "back").create(code=NEEDS_ATTENTION)
    back.run("--start", "--topics", "orders")
    until_copied(standby, main, "orders")


def test_fills_a_second_hole_when_the_source_lacks_the_first(pair, lost):
    main, standby = pair()
    mirror = copied(main, standby)
    fill(main, standby)
    mirror.run("--stop")
    remove_segment(main, lost)
    first_kept, second_hole = main.segments("orders")[lost : lost + 2]
    second_hole.unlink()
    main.start()
    start = int(first_kept.stem)
    tiering.delete_records(standby, "orders", start)
    back = Mirror(standby, main, "back").create(code=NEEDS_ATTENTION)
    report = back.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    assert f"has lost records at offset {int(second_hole.stem)} " in report
    back.run("--recover", "--truncate")
    back.run("--stop", "--drain")
    assert [batch for batch in log_of(main, "orders") if batch.base_offset >= start] == log_of(standby, "orders")


@pytest.mark.long
def test_offers_only_the_skip_when_the_hole_is_in_the_bucket(pair, tmp_path, lost):
    main, standby = pair(tiering.properties(tmp_path / "store"))
    filled(main, "orders", 55, SMALL_SEGMENTS)
    Mirror(main, standby).create().run("--stop", "--drain")
    end = tiering.fill(standby, "orders", 5)
    hole = lose_file(main, lost)
    kept = log_of(main, "orders")
    tiering.configure(main, "orders", tiering.TIERED)
    tiering.until_remote(main, "orders", 50)
    back = Mirror(standby, main, "back").create(code=NEEDS_ATTENTION)
    report = back.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    assert f"may have lost records at offset {hole} " in report
    assert back.attempt("--recover", "--truncate").returncode != 0
    back.run("--recover", "--skip")
    back.until_partition("orders", state="MIRRORING", offset=end)
    assert log_of(main, "orders") == [*kept, log_of(standby, "orders")[-1]]


@pytest.mark.long
def test_finds_a_late_hole_when_the_search_takes_several_steps(pair, lost):
    main, standby = pair()
    filled(main, "orders", 0, {"segment.bytes": str(1 << 20)})
    # One step reads 16 MiB.
    tiering.fill(main, "orders", 225, size=200_000)
    lose_file(main, lost)
    Mirror(main, standby).create().run("--stop", "--drain")
    hole = lose_file(main, -2)
    back = Mirror(standby, main, "back").create(code=NEEDS_ATTENTION)
    assert f"has lost records at offset {hole} " in back.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    back.run("--recover", "--truncate")
    until_copied(standby, main, "orders")


def test_keeps_later_files_when_the_source_has_deleted_them(pair, lost):
    source, archive = pair()
    filled(source, "orders", 0, SMALL_SEGMENTS)
    mirror = Mirror(source, archive).create({"topic.properties.exclude": "retention.ms"})
    fill(source, archive)
    tiering.delete_records(source, "orders", 40)
    later = [file.read_bytes() for file in archive.segments("orders")[lost + 1 :]]
    hole = lose_file(archive, lost)
    assert f"deleted the offsets {hole} to 39" in mirror.until_failed("orders")
    end = tiering.fill(source, "orders", 5)
    mirror.run("--recover", "--skip")
    mirror.until_partition("orders", state="MIRRORING", offset=end)
    until("the warning", lambda: "may have the only copy" in archive.log)
    assert [file.read_bytes() for file in sorted(archive.data.glob("*-stray/*.log"))] == later
