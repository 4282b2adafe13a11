"""A mirror stores the offsets of groups only when their output is copied, so an emergency cutover skips nothing.

Most tests hold the output back with an open transaction, which a cutover would abort.
"""

import itertools
import time

import pytest

from harness import mirroring, tiering
from harness.checks import metrics
from harness.mirroring import Mirror, bounds, commit, committed, filled, until_committed, until_copied
from harness.nodes import view
from harness.waiting import until
from harness.wire import requests
from harness.wire.groups import GROUP_CONFIGS, Client, Group
from harness.wire.members import Classic, Consumer, Streams
from harness.wire.raw import build_batch
from harness.wire.share import ACCEPT, ShareGroup, ack, delivered

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")

RESET = "share.auto.offset.reset"
#: Settings of a single broker with share groups.
QUEUES = {
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "share.coordinator.state.topic.num.partitions": "2",
}
_witnesses = itertools.count()


def let_rounds_pass(source, destination, topic: str, count: int = 4) -> None:
    """Waits until the mirror has noticed several new groups, one after the other."""
    for _ in range(count):
        group = f"witness-{next(_witnesses)}"
        commit(source, group, topic, bounds(source, topic)[1])
        until(f"an offset of {group}", lambda: (committed(destination, group, topic) or [-1])[0] >= 0)


def client_of(broker, *topics: str) -> Client:
    """Returns a client that knows the ids of these topics."""
    client = Client(broker)
    for topic in topics:
        client.topic_names[client.ask(*requests.metadata(12, topic))["Topics"][0]["TopicId"]] = topic
    return client


def queue(broker, name: str = "workers") -> ShareGroup:
    """Returns a share group for the topic `jobs`, without changing its configs."""
    return ShareGroup(client_of(broker, "jobs"), name, defaults={})


def work(group: ShareGroup, first: int, last: int) -> None:
    """Lets a member receive exactly these jobs, accept them, and leave."""
    with group.consumer("jobs") as session:
        count = last - first + 1
        assert session.take(count, MaxRecords=count, BatchSize=count) == delivered(first, last)
        assert session.close(ack(first, last, ACCEPT)) == 0
        session.member.leave()


def test_skips_no_input_when_the_copy_of_the_output_is_behind(pair):
    source, destination = pair()
    filled(source, "out", 0)
    commit(source, "app", filled(source, "in", 20), 5)
    mirror = Mirror(source, destination).create()
    until_committed(destination, "app", "in", 5)
    mirror.run("--pause", "--topics", "out")
    mirror.until_partition("out", state="PAUSED")
    tiering.fill(source, "out", 15)
    for group in ("app", "new"):
        commit(source, group, "in", 20)
    let_rounds_pass(source, destination, "in")
    until("a note", lambda: any("wait for the topic out" in note for note in mirror.describe()["notes"]))
    source.kill()

    assert "s old" in mirror.run("--stop")
    assert [committed(destination, group, "in") for group in ("app", "new")] == [(5, ""), (0, "")]


@pytest.mark.parametrize("is_emergency", [True, pytest.param(False, marks=pytest.mark.long)])
def test_keeps_purged_records_until_their_output_has_arrived(pair, is_emergency):
    source, destination = pair()
    output = tiering.History(source, filled(source, "out", 0))
    commit(source, "app", filled(source, "app-repartition", 20), 5)
    tiering.delete_records(source, "app-repartition", 5)
    mirror = Mirror(source, destination).create()
    until_committed(destination, "app", "app-repartition", 5)
    until_copied(source, destination, "app-repartition")
    # The offsets of a transaction can be visible before its output has a marker.
    output.write(7)
    commit(source, "app", "app-repartition", 20)
    tiering.delete_records(source, "app-repartition", 20)
    until_copied(source, destination, "out")
    let_rounds_pass(source, destination, "out", 8)
    assert bounds(destination, "app-repartition") == (5, 20)

    if is_emergency:
        source.kill()
        mirror.run("--stop")
        assert tiering.consume(destination, "out") == []
        assert committed(destination, "app", "app-repartition") == (5, "")
        tiering.check(destination, "app-repartition", 5, 20)
    else:
        output.end(7, commit=True)
        until_committed(destination, "app", "app-repartition", 20)
        until_copied(source, destination, "app-repartition")


@pytest.mark.long
def test_names_the_group_when_a_pause_lets_the_log_start_pass_it(pair):
    source, destination = pair()
    filled(source, "out", 0)
    commit(source, "app", filled(source, "in", 20), 5)
    mirror = Mirror(source, destination).create()
    until_committed(destination, "app", "in", 5)
    mirror.run("--pause", "--topics", "out")
    mirror.until_partition("out", state="PAUSED")
    tiering.fill(source, "out", 15)
    commit(source, "app", "in", 20)
    tiering.delete_records(source, "in", 10)
    until_copied(source, destination, "in")
    until_committed(destination, "app", "in", 10)
    source.kill()
    assert destination.terminate() == 0
    destination.start()
    mirror.until_group("app", "BEHIND")

    _, named = mirror.run("--stop").split("already deleted here:\n")
    assert "app" in named.splitlines()[0]


@pytest.mark.long
def test_advances_again_when_the_source_deletes_the_topic_that_it_waits_for(pair):
    source, destination = pair()
    tiering.History(source, filled(source, "out", 0)).write(7)
    commit(source, "app", filled(source, "in"), 5)
    Mirror(source, destination).create()
    let_rounds_pass(source, destination, "in")
    assert committed(destination, "app", "in") == (0, "")
    Client(source).drop("out")
    until_committed(destination, "app", "in", 5)


@pytest.mark.long
def test_advances_behind_the_output_when_a_throttled_mirror_never_catches_up(pair):
    source, destination = pair()
    filled(source, "out", 0)
    commit(source, "app", filled(source, "in", 0), 0)
    Mirror(source, destination).create({"mirror.replication.throttled.rate": str(4 * tiering.BATCH_BYTES)})
    until_committed(destination, "app", "in", 0)
    seen = set()

    def has_advanced_twice() -> bool:
        time.sleep(0.3)
        done = tiering.fill(source, "in", 5, size=10)
        assert tiering.fill(source, "out", 20) == 4 * done
        commit(source, "app", "in", done)
        seen.add(offset := committed(destination, "app", "in")[0])
        assert 4 * offset <= bounds(destination, "out")[1]
        return len(seen) > 2

    tiering.fill(source, "out", 40)
    tiering.fill(source, "in", 10, size=10)
    until("two more offsets", has_advanced_twice)
    assert max(seen) < committed(source, "app", "in")[0]


@pytest.mark.long
def test_removes_the_offsets_of_a_group_that_is_deleted_at_the_source(pair, source_kind):
    source, destination = pair(kind=source_kind)
    for topic in ("in", "other", "moved"):
        filled(source, topic)
    groups = ("gone", "used", "excluded", "late")
    for group in groups:
        commit(source, group, "in", 5)
    mirror = Mirror(source, destination).create()
    for group in groups:
        until_committed(destination, group, "in", 5)
    mirror.configure("--alter", {"groups.exclude": "excluded"})
    commit(destination, "used", "other", 3)

    def delete(*ids: str) -> None:
        results = Client(source).ask("DeleteGroups", 1, {"GroupsNames": list(ids)})["Results"]
        assert not any(result["ErrorCode"] for result in results)

    # The deletion is noticed even if it happens while the destination is down.
    assert destination.terminate() == 0
    delete("gone", "used", "excluded")
    destination.start()
    until_committed(destination, "gone", "in", -1)
    mirror.run("--stop", "--drain", "--topics", "moved")
    delete("late")
    let_rounds_pass(source, destination, "in")
    assert [committed(destination, group, "in") for group in groups[1:]] == [(5, "")] * 3


def test_gives_the_log_start_to_members_that_have_not_committed(pair, source_kind):
    source, destination = pair({"group.initial.rebalance.delay.ms": "0"}, kind=source_kind)
    tiering.delete_records(source, filled(source, "in"), 5)
    client = client_of(source, "in")
    members = [Classic(Group(client, "classic"), "in").join()]
    members += [kind(Group(client, kind.TYPE), "a", ["in"]).join() for kind in (Consumer, Streams)]
    for member in members:
        until("the assignment", lambda: (member.beat(), member.owned)[1])
    mirror = Mirror(source, destination).create()
    for member in members:
        until_committed(destination, member.group.name, "in", 5)

    classic, *modern = members
    for member in modern:
        assert member.commit(("in", 0)) == 0
    for member in members:
        member.leave()
    # The classic group never had an offset, so it begins where its own settings say.
    until_committed(destination, classic.group.name, "in", -1)
    mirror.run("--stop", "--drain")
    for kind in (Consumer, Streams):
        group = Group(client_of(destination, "in"), kind.TYPE)
        kind(group, "b", ["in"]).join()
        assert (group.type(), group.offsets()) == (kind.TYPE, {("in", 0): 7})


def test_delivers_the_waiting_jobs_when_the_source_is_dead(pair, source_kind):
    source, destination = pair(QUEUES, QUEUES, kind=source_kind)
    filled(source, "jobs", 5)
    workers = ShareGroup(client_of(source, "jobs"), "workers")
    assert workers.client.alter("later", {RESET: "earliest"}) == 0
    work(workers, 0, 4)
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "jobs")
    here = queue(destination)
    until("the start offset of a group without lag", lambda: here.progress("jobs")[0] == 5)
    tiering.fill(source, "jobs", 10)
    # Kafka reports the start offset from before the last acknowledgement.
    first = 0 if source_kind == "kafka" else 5
    until("the backlog", lambda: here.progress("jobs") == (first, 15 - first))
    until("the configs", lambda: view.config_by(destination, GROUP_CONFIGS, "later", RESET) == "earliest")
    state = here.state("jobs")
    stored = state.summary()
    let_rounds_pass(source, destination, "jobs", 2)
    assert state.summary() == stored, "an unchanged start offset is not written again"
    source.kill()

    mirror.run("--stop")
    work(here, first, 14)
    work(queue(destination, "later"), 0, 14)


@pytest.mark.long
def test_refuses_a_planned_cutover_when_a_queue_would_repeat_jobs(pair, source_kind):
    source, destination = pair(QUEUES, QUEUES, kind=source_kind)
    filled(source, "jobs", 10)
    workers = ShareGroup(client_of(source, "jobs"), "workers")
    with workers.consumer("jobs") as session:
        assert session.take(10, MaxRecords=10, BatchSize=10) == delivered(0, 9)
        assert session.close(ack(5, 9, ACCEPT)) == 0
        session.member.leave()
    mirror = Mirror(source, destination).create()
    assert "last acknowledged records again" in mirror.run("--stop", "--drain", code=mirroring.ERROR)

    with workers.consumer("jobs") as session:
        assert session.take(5, MaxRecords=5, BatchSize=5) == delivered(0, 4, 2)
        assert session.close(ack(0, 4, ACCEPT)) == 0
        session.member.leave()
    mirror.run("--stop", "--drain")
    assert queue(destination).progress("jobs")[0] == 10


@pytest.mark.long
def test_refuses_a_failback_when_a_queue_may_have_lost_its_output(pair):
    main, standby = pair(QUEUES, QUEUES)
    for topic in ("jobs", "out"):
        filled(main, topic, 10)
    forth = Mirror(main, standby).create()
    for topic in ("jobs", "out"):
        until_copied(main, standby, topic)
    forth.run("--stop")
    # The standby never sees this group, nor its output.
    workers = ShareGroup(client_of(main, "jobs"), "workers")
    work(workers, 0, 9)
    tiering.fill(main, "out", 5, size=50)
    back = Mirror(standby, main, "back").create()
    back.run("--start", "--topics", ".*", code=mirroring.NEEDS_ATTENTION)
    back.run("--recover")
    until_copied(standby, main, "out")
    assert '"workers" has offsets from before the failback' in back.run("--stop", "--drain", code=mirroring.ERROR)

    assert workers.alter_offsets("jobs", {0: 0}) == 0
    back.run("--stop", "--drain")
    work(workers, 0, 9)


@pytest.mark.long
def test_holds_a_start_offset_back_and_keeps_the_progress_of_local_workers(pair):
    source, destination = pair(QUEUES, QUEUES)
    output = tiering.History(source, filled(source, "out", 0))
    output.write(7)
    filled(source, "jobs", 20)
    workers = ShareGroup(client_of(source, "jobs"), "workers")
    assert workers.alter_offsets("jobs", {0: 5}) == 0
    mirror = Mirror(source, destination).create()
    let_rounds_pass(source, destination, "jobs")
    here = queue(destination)
    until("the log start", lambda: here.progress("jobs")[0] == 0)
    output.end(7, commit=True)
    until("the start offset", lambda: here.progress("jobs")[0] == 5)

    work(here, 5, 9)
    assert workers.alter_offsets("jobs", {0: 15}) == 0
    let_rounds_pass(source, destination, "jobs")
    mirror.until_group("workers", "LOCAL")
    assert here.progress("jobs")[0] == 10
    assert "workers" in mirror.run("--stop", "--drain", code=mirroring.ERROR)


@pytest.mark.long
def test_follows_group_configs_until_the_first_cutover(pair):
    source, destination = pair()
    for topic in ("moved", "stays"):
        filled(source, topic)
    there, limit = Client(source), "share.delivery.count.limit"
    for group in ("app", "excluded"):
        assert there.alter(group, {RESET: "earliest", limit: "3"}) == 0
    mirror = Mirror(source, destination).create({"groups.exclude": "excluded"})
    values = lambda group: [view.config_by(destination, GROUP_CONFIGS, group, key) for key in (RESET, limit)]
    until("the configs", lambda: values("app") == ["earliest", "3"])
    assert there.alter("app", {RESET: None, limit: "4"}) == 0
    until("the changes", lambda: values("app") == ["latest", "4"])
    assert values("excluded") == ["latest", "5"]

    mirror.run("--stop", "--drain", "--topics", "moved")
    Client(destination).drop("moved")
    mirror.until_partition("moved", state="MIRRORING")
    assert there.alter("app", {RESET: "earliest", limit: "2"}) == 0
    until("only the new key", lambda: values("app") == ["earliest", "4"])


def test_holds_the_positions_of_connectors_until_their_records_have_arrived(pair):
    source, destination = pair()
    output = tiering.History(source, filled(source, "out", 0))
    filled(source, "connect-offsets", 0, {"cleanup.policy": "compact"})

    def store_position(value: bytes) -> None:
        batch = build_batch([value], key=b'["files",{"name":"a"}]')
        assert tiering.append(source, "connect-offsets", batch)["ErrorCode"] == 0

    store_position(b"first")
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "connect-offsets")
    output.write(7)
    store_position(b"second")
    mirror.until_partition("connect-offsets", state="MIRRORING", lag=1)
    let_rounds_pass(source, destination, "out")
    assert bounds(destination, "connect-offsets") == (0, 1)
    output.end(7, commit=True)
    mirror.run("--stop", "--drain")
    assert bounds(destination, "connect-offsets") == (0, 2)


@pytest.mark.long
def test_keeps_its_connection_when_it_probes_a_broker_that_is_not_the_coordinator(new_cluster, new_broker):
    source = new_cluster("1+2", overrides=mirroring.SMALL).start()
    (destination,) = mirroring.started(new_broker(mirroring.properties()))
    # This creates the offsets topic.
    Client(source.brokers[0]).ask("FindCoordinator", 0, {"Key": "app"})
    # Some of these patterns stand for a group of the other broker.
    patterns = ",".join(f"app-{number}.*" for number in range(20))
    Mirror(source.brokers[0], destination).create({"acls.include": "", "groups.include": patterns})
    # A broker closes a connection after 15 seconds of such errors.
    time.sleep(20)
    assert not any("mistakes this broker" in broker.log for broker in source.brokers)


@pytest.mark.long
def test_asks_for_many_groups_in_one_request(pair):
    source, destination = pair()
    groups = [f"group-{number}" for number in range(150)]
    filled(source, "in")
    for group in groups:
        commit(source, group, "in", 7)
    Mirror(source, destination).create()
    for group in groups:
        until_committed(destination, group, "in", 7)
    samples = metrics.of(source).items()
    name = "kafka_network_requestmetrics_requests_total"
    count = lambda api: sum(value for (key, labels), value in samples if key == name and ("request", api) in labels)
    assert 0 < count("OffsetFetch") <= 2 * count("ListGroups")
