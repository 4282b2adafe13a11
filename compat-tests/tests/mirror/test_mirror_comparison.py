"""What a cutover waits for, compares and reports. `test_mirror_access.py` has the ACLs and users."""

import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest

from harness import mirroring, tiering
from harness.cli import Ottla
from harness.clients import rdkafka
from harness.mirroring import (
    ERROR,
    NEEDS_ATTENTION,
    POLICY_VIOLATION,
    Mirror,
    bounds,
    commit,
    committed,
    filled,
    until_committed,
    until_copied,
    write,
)
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.relay import Relay

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")
#: A planned cutover that would outlast the test if it waited for its timeout.
PATIENT_CUTOVER = ("--stop", "--drain", "--timeout", "3600")


def test_names_the_topic_and_the_group_when_they_keep_changing(pair):
    source, destination = pair()
    for topic in ("orders", "heartbeats"):
        filled(source, topic)
    mirror = Mirror(source, destination).create()
    is_done = threading.Event()

    def keep_changing() -> None:
        while not is_done.wait(0.1):
            commit(source, "monitor", "heartbeats", write(source, "heartbeats")[1])

    with ThreadPoolExecutor() as threads:
        changes = threads.submit(keep_changing)
        try:
            until("the group", lambda: mirror.describe()["groups"])
            refusal = mirror.run("--stop", "--drain", "--timeout", "4", code=ERROR).split("error:")[-1]
            assert "group monitor, topic heartbeats: still changing at the source" in refusal
            assert "orders" not in refusal and "without --drain" not in refusal
            mirror.configure("--alter", {"topics.exclude": "__.*,heartbeats"})
            assert "heartbeats: it is excluded" in mirror.run("--stop", "--drain")
        finally:
            is_done.set()
        changes.result()
    assert write(destination, "orders") == (0, 10)


@pytest.mark.long
def test_suggests_an_emergency_when_the_source_is_dead(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    source.kill()
    assert "use --stop without --drain" in mirror.run("--stop", "--drain", "--timeout", "1", code=ERROR)
    assert "not compared: ACLs and users" in mirror.run("--stop")


def test_reports_the_age_of_the_copy_but_not_the_outage_in_an_emergency(pair):
    source, destination = pair()
    for topic in ("orders", "logs"):
        filled(source, topic)
    commit(source, "billing", "orders", 7)
    mirror = Mirror(source, destination).create()
    mirror.until_group("billing", "READY")
    mirror.run("--pause", "--topics", "logs")
    mirror.until_partition("logs", state="PAUSED", offset=10)
    tiering.fill(source, "logs", 3)
    mirror.until_partition("logs", lag=3)
    source.kill()
    until("an error", lambda: mirror.describe()["errors"])
    preview = Ottla(destination.bootstrap).run("mirror", "cutover", "old", "--emergency", "--dry-run")
    assert "The last known lag is 3 records" in preview.stdout
    output = mirror.run("--stop", "--topics", "orders")
    assert re.search(r"received in the last \d+ s may be missing", output)
    assert re.search(r"Groups continue at offsets that are up to \d+ s old", output)
    assert output.count("note:") == 1 and "note: not compared: ACLs and users" in output

    # The ages are not stored.
    assert destination.terminate() == 0
    destination.start()
    mirror.until_partition("logs", state="PAUSED")
    output = mirror.run("--stop")
    assert "Cut over 1 topic, in addition to 1 earlier. Clients can now write here." in output
    assert "offsets that are of unknown age" in output and "the loss is unknown" in output


def test_refuses_at_once_when_a_trial_has_left_other_offsets(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    for group, here in (("ahead", 10), ("behind", 3), ("equal", 7)):
        commit(destination, group, "orders", here)
        commit(source, group, "orders", 7)
    commit(destination, "own", "orders", 5)
    assert "already moved here, --accept groups is right" in mirror.run(*PATIENT_CUTOVER, code=ERROR)
    refused = Ottla(destination.bootstrap).json(
        "mirror", "cutover", "old", "--yes", "--accept", "acls,users", code=ERROR
    )
    differences = {one["kind"]: one["objects"] for one in refused["comparison"]["differences"]}
    assert differences == {"groups": ["ahead in orders", "behind in orders"]}
    assert "expected one of `topics`" in mirror.run(*PATIENT_CUTOVER, "--accept", "group", code=ERROR)
    assert "--accept needs --drain" in mirror.run("--stop", "--accept", "groups", code=ERROR)
    assert "--accept groups" in Ottla(destination.bootstrap).error("mirror", "cutover", "old", "--dry-run")
    assert "Use --stop --drain first" in mirror.run("--delete", code=ERROR)
    assert write(destination, "orders")[0] == POLICY_VIOLATION

    with Connection(destination) as connection:
        connection.ask("DeleteGroups", 1, {"GroupsNames": ["ahead", "behind"]})
    done = mirror.attempt(*PATIENT_CUTOVER, "--json")
    assert done.returncode == 0, done
    counts = {"partitions": 1, "topics": 1, "groups": 3, "acls": 0, "scram_users": 0}
    assert json.loads(done.stdout)["comparison"]["compared"] == counts
    assert [committed(destination, group, "orders")[0] for group in ("ahead", "behind", "equal")] == [7] * 3


@pytest.mark.long
@pytest.mark.parametrize("is_emergency", [False, True], ids=["accepted", "emergency"])
def test_names_a_group_when_it_keeps_its_own_offsets(pair, is_emergency):
    source, destination = pair()
    commit(source, "readers", filled(source, "orders"), 7)
    mirror = Mirror(source, destination).create()
    until_committed(destination, "readers", "orders", 7)
    commit(destination, "readers", "orders", 10)
    if is_emergency:
        # After a restart, this cluster no longer knows the source's offsets.
        source.kill()
        assert destination.terminate() == 0
        destination.start()
        mirror.until_group("readers", "LOCAL")
    output = mirror.run("--stop") if is_emergency else mirror.run(*PATIENT_CUTOVER, "--accept", "groups")
    assert "skip or repeat records" in output and "readers in orders" in output
    assert committed(destination, "readers", "orders") == (10, "")


@pytest.mark.long
def test_waits_when_a_group_has_read_everything_but_has_members(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    with closing(rdkafka.consumer(source.bootstrap, "readers")) as member:
        member.subscribe(["orders"])
        rdkafka.read(member, lambda seen: seen.get(0) == 9)
        member.commit(asynchronous=False)
        until_committed(destination, "readers", "orders", 10)
        refusal = mirror.run("--stop", "--drain", "--timeout", "3", code=ERROR)
        assert "group readers: it still has members at the source" in refusal
        assert "still have members" in mirror.run("--stop", "--drain", "--accept", "groups")


def test_moves_the_log_start_when_records_were_just_deleted(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create(
        {f"refresh.{kind}.interval.ms": "3600000" for kind in ("topics", "offsets")}
    )
    until_copied(source, destination, "orders")
    tiering.delete_records(source, "orders", 4)
    assert "Compared with the source: starts and ends of 1 partition" in mirror.run("--stop", "--drain")
    assert bounds(destination, "orders") == (4, 10)

    # Both clusters now create a topic, and a forgotten producer writes to the source's.
    mirror.configure("--alter")
    filled(destination, "invoices", 0)
    filled(source, "invoices")
    until("the report", lambda: "topic invoices: the source has records" in str(mirror.describe()["errors"]))


@pytest.mark.long
def test_refuses_at_once_when_the_copy_has_weaker_replication(new_cluster):
    source, destination = (new_cluster("1+2", overrides=mirroring.SMALL).start() for _ in range(2))
    replicas = [[node.number for node in source.brokers]]
    for topic in ("orders", "invoices"):
        tiering.try_create(source.brokers[0], topic, {"min.insync.replicas": "2"}, replicas)
    few = Mirror(source, destination, "few")
    created = few.configure("--create", {"topics.include": "invoices", "replication.factor": "1"})
    for output in (created, few.run("--describe", "--watch"), few.run(*PATIENT_CUTOVER, code=ERROR)):
        assert "the replication factor is 1 here and 2 at the source" in output
    few.run(*PATIENT_CUTOVER, "--accept", "replicas")

    mirror = Mirror(source, destination).create({"topics.include": "orders"})
    tiering.configure(destination.brokers[0], "orders", {"min.insync.replicas": "1"})
    until("the note", lambda: mirror.describe()["notes"])
    assert "min.insync.replicas is 1 here and 2 at the source" in mirror.run(*PATIENT_CUTOVER, code=ERROR)
    tiering.configure(destination.brokers[0], "orders", {"min.insync.replicas": "2"})
    until("the end of the note", lambda: not mirror.describe()["notes"])
    mirror.run(*PATIENT_CUTOVER)


@pytest.mark.long
def test_names_the_remedy_when_a_record_arrives_after_the_drain(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()

    def write_during_the_stop(request: bytes) -> None:
        if b'"Stop' in request:
            mirror.run("--pause")
            mirror.until_partition("orders", state="PAUSED")
            write(source, "orders")

    with closing(Relay().to(destination)) as relay:
        relay.inspect = write_during_the_stop
        tool = Mirror(source, SimpleNamespace(bootstrap=f"127.0.0.1:{relay.port}"))
        output = tool.run("--stop", "--drain", code=NEEDS_ATTENTION)
    assert "orders-0: only the source has the offsets 10 to 10" in output and "copy the rest with --start" in output
    mirror.run("--start", "--topics", "orders")
    mirror.run("--stop", "--drain")
    assert write(destination, "orders") == (0, 11)


@pytest.mark.long
def test_names_the_partition_when_it_has_no_leader_in_an_emergency(new_broker, new_cluster):
    source = new_broker(mirroring.SMALL).start()
    cluster = new_cluster("1+2", overrides=mirroring.SMALL).start()
    filled(source, "orders", partitions=2)
    mirror = Mirror(source, cluster).create({"replication.factor": "1"})
    leader_of = lambda index: until("a leader", lambda: [it for it in cluster.brokers if bounds(it, "orders", index)])[
        0
    ]
    running, offline = leader_of(0), leader_of(1)
    for index, leader in enumerate((running, offline)):
        until_copied(source, leader, "orders", index)
    source.kill()
    assert offline.terminate() == 0
    assert "but orders-1 cannot take writes" in mirror.run("--stop", "--timeout", "3600", code=NEEDS_ATTENTION)
    assert write(running, "orders") == (0, 10)
