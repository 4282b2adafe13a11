"""Provokes each reason why a consumer group or share group stalls or seems to, as far as a single broker allows
(docs/diagnosis.md)."""

import itertools
import re
import struct
import time

import pytest
from confluent_kafka import Producer

from harness import balancing, tiering
from harness.checks import balance
from harness.checks.console import offsets, write
from harness.checks.diagnosis import page, until_verdict
from harness.clients import browser
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire import idle_members, requests
from harness.wire.groups import Client
from harness.wire.share import ACCEPT, REJECT, RELEASE, ShareGroup, ack

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no diagnosis"), pytest.mark.xdist_group("console-verdicts")]

LETTERS = "errors.deadletterqueue.topic.name"
BACK_OFF = {"share.release.backoff.mode": "fixed", "share.release.backoff.ms": "60000"}
_numbers = itertools.count()


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    small = {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}
    properties = browser.address() | idle_members.SHARE_CONFIG | small | {"group.initial.rebalance.delay.ms": "0"}
    made = Broker(tmp_path_factory.mktemp("verdicts"), properties)
    yield made.start()
    made.kill()
    assert "panicked at" not in made.log


class Scene:
    """A group and a topic of the same name. Records are ten minutes old, unless they get another timestamp."""

    def __init__(self, broker, partitions: int, config: dict[str, str] | None):
        self.broker, self.client, self.name = broker, Client(broker), f"orders{next(_numbers)}"
        self.client.create(self.name, partitions)
        self.group, self.partitions = ShareGroup(self.client, self.name, config), partitions
        #: The fields of a commit that name the member, and the calls that end all members.
        self.identity, self.ends = {}, []

    def write(self, count: int, index: int = 0, **batch) -> None:
        self.group.write(self.name, count, index, **{"timestamp": tiering.minutes_ago(10)} | batch)

    def commit(self, offset: int, index: int = 0) -> None:
        answer = self.client.ask(*requests.offset_commit(9, self.name, self.name, offset, index, **self.identity))
        assert requests.only_partition(answer, self.name, index)["ErrorCode"] == 0

    def join(self, kind: str = "consumer", topic: str | None = None, name: str = "m"):
        topic = topic or self.name
        member = getattr(idle_members, kind)(self.broker, self.name, name * 22, topic if kind == "streams" else [topic])
        self.ends.append(member.leave)
        return member

    def read_from(self, offset: int) -> None:
        """Commits an offset of partition 0. Then a member gets all partitions."""
        self.commit(offset)
        member = self.join()
        idle_members.settle([member], self.partitions)
        self.identity = {"MemberId": member.identity["MemberId"], "GenerationIdOrMemberEpoch": member.epoch}

    def join_classic(self, assignment: bytes, **more) -> None:
        joined = self.client.ask(*requests.join_group(3, self.name, requests.subscription(self.name), 600_000, **more))
        synced = self.client.ask(*requests.sync_group(2, self.name, joined, {joined["MemberId"]: assignment}))
        assert synced["ErrorCode"] == 0
        leaving = {"GroupId": self.name, "MemberId": joined["MemberId"]}
        self.ends.append(lambda: self.client.ask("LeaveGroup", 1, leaving))

    def worker(self):
        session = self.group.consumer(self.name)
        self.ends += [session.connection.close, session.member.leave]
        return session

    def transaction(self) -> Producer:
        config = {"transactional.id": f"writer-of-{self.name}", "transaction.timeout.ms": 900_000}
        producer = Producer({"bootstrap.servers": self.broker.bootstrap} | config)
        producer.init_transactions()
        producer.list_topics(self.name)
        producer.begin_transaction()
        producer.produce(self.name, "x", timestamp=tiering.minutes_ago(10))
        producer.flush()
        return producer

    def shows(self, severity: str, kind: str, words: str = "") -> int | None:
        """Waits for a verdict, and returns the lag."""
        return until_verdict(self.broker, self.name, severity, kind, words)["lag"]


@pytest.fixture
def new_scene(broker):
    """The overview names only five groups, so each test deletes its own."""
    scenes: list[Scene] = []
    yield lambda partitions=1, config=None: scenes.append(Scene(broker, partitions, config)) or scenes[-1]
    for scene in scenes:
        for end in scene.ends:
            end()
        scene.client.ask("DeleteGroups", 2, {"GroupsNames": [scene.name]})


def test_is_green_only_when_no_old_record_waits(new_scene):
    scene = new_scene()
    scene.write(3)
    scene.commit(1)
    assert scene.shows("note", "no members", "2 records, or 10 min") == 2
    scene.read_from(1)
    assert scene.shows("warning", "behind", "2 records, or 10 min") == 2
    assert f"warning: Group {scene.name}: behind." in balancing.run(scene.broker, "status").text
    assert scene.name not in balancing.run(scene.broker, "status", "--brokers-only").text
    scene.commit(3)
    assert scene.shows("good", "finished") == 0
    scene.write(4, timestamp=None)
    assert scene.shows("good", "keeps up") == 4


def test_knows_no_lag_when_a_partition_has_no_offset(new_scene):
    scene = new_scene(2)
    scene.write(5)
    scene.read_from(5)
    scene.shows("good", "finished")
    scene.write(5000, 1)
    assert scene.shows("unknown", "no offset", f"{scene.name}-1, so its lag there is unknown: up to 5,000") is None


def test_knows_no_age_when_records_have_no_timestamp(new_scene):
    scene = new_scene()
    scene.write(2, timestamp=-1)
    scene.read_from(0)
    assert scene.shows("unknown", "age unknown") == 2


def test_names_a_transaction_only_while_it_is_open(new_scene):
    scene = new_scene()
    scene.transaction().commit_transaction()
    scene.read_from(1)
    producer = scene.transaction()
    scene.shows("warning", "open transaction", f"offset 2 for an open transaction of writer-of-{scene.name}")
    assert "abort it" not in page(scene.broker, "/"), "only its timestamps are old"
    producer.abort_transaction()
    assert scene.shows("good", "finished") == 0, "markers and aborted records are no lag"


def test_counts_no_lag_when_records_are_purged(new_scene):
    scene = new_scene()
    scene.write(5000)
    scene.read_from(0)
    topics = [{"Name": scene.name, "Partitions": [{"PartitionIndex": 0, "Offset": -1}]}]
    balance.ask(scene.broker, "DeleteRecords", 1, {"Topics": topics, "TimeoutMs": 30_000})
    assert scene.shows("warning", "records deleted", "Up to 5,000") == 0
    assert "Next record" not in page(scene.broker, "/groups/show", group=scene.name)
    assert "5,000" not in page(scene.broker, "/topics/groups", topic=scene.name)
    scene.commit(6000)
    scene.shows("warning", "beyond the end", "ends at 5,000")


def test_warns_when_a_member_keeps_a_rebalance_open(new_scene):
    scene = new_scene(2)
    scene.read_from(0)
    scene.join(name="n")
    scene.shows("note", "rebalancing")
    scene.write(1)
    scene.shows("warning", "rebalancing", "Reconciling")


@pytest.mark.parametrize(("kind", "verdict"), [("consumer", "no partitions"), ("streams", "not ready")])
def test_warns_when_the_topic_of_a_member_is_missing(new_scene, kind, verdict):
    scene = new_scene()
    scene.join(kind, "misspelt").heartbeat()
    scene.shows("warning", verdict)


@pytest.mark.parametrize("kind", ["consumer", "share"])
def test_gives_a_note_when_a_new_group_awaits_partitions(new_scene, kind):
    """The member would get its partitions with its next heartbeat, which never comes."""
    scene = new_scene()
    scene.join(kind, topic := f"late-{scene.name}")
    scene.shows("warning", "no partitions")
    scene.client.create(topic, 1)
    scene.shows("note", "rebalancing", "Assigning")


def test_warns_when_no_member_has_a_partition_with_records(new_scene):
    scene = new_scene(2)
    scene.write(1, 1)
    scene.join_classic(requests.assignment(scene.name, [0]))
    scene.shows("warning", "unassigned", f"{scene.name}-1")


def test_blames_no_member_when_the_group_left_a_topic(new_scene):
    scene = new_scene()
    scene.write(3)
    scene.commit(0)
    scene.join_classic(requests.assignment(new_scene().name, [0]))
    scene.shows("note", "topic left", scene.name)


@pytest.mark.parametrize(
    ("protocol", "verdict"), [("consumer", ("warning", "no partitions")), ("connect", ("note", "no topics"))]
)
def test_survives_when_an_assignment_claims_gigabytes(new_scene, protocol, verdict):
    scene = new_scene()
    scene.join_classic(struct.pack(">hi", 0, 2**31 - 1), ProtocolType=protocol)
    scene.shows(*verdict)


def test_follows_a_queue_when_a_dead_letter_is_due(new_scene):
    scene = new_scene(config={LETTERS: "dlq.late"})
    scene.write(3)
    worker = scene.worker()
    assert scene.shows("unknown", "no offset", "first fetch") is None
    worker.take(3)
    assert worker.acknowledge(ack(0, 1, REJECT), ack(2, 2)) == 0
    scene.shows("critical", "dead letter fails", "dlq.late")
    scene.client.ask(*requests.create_topic(7, "dlq.late", [[1]], {"errors.deadletterqueue.group.enable": "true"}))
    assert scene.shows("warning", "dead letters", "2 dead letters in dlq.late") == 0
    assert f'href="/topics/resend?group={scene.name}' in page(scene.broker, "/groups/show", group=scene.name)
    assert "(dead letters: 1" in balancing.run(scene.broker, "status").text
    assert balancing.run(scene.broker, "resend-dead-letters", scene.name, "--discard", "--yes").status == 0
    scene.shows("good", "finished")


@pytest.mark.parametrize(("counts_open", "words"), [("false", "offsets back"), ("true", "records are open")])
def test_names_the_limit_when_a_queue_is_full(new_scene, counts_open, words):
    config = {"share.partition.max.record.locks": "100", "ottla.share.count.open.records.enable": counts_open}
    scene = new_scene(config=config)
    scene.write(100)
    scene.write(100)
    scene.worker().take(100)
    assert scene.shows("warning", "queue full", words) == 200


@pytest.mark.parametrize(
    ("ordered", "verdict"), [("false", ("note", "back-off")), ("true", ("warning", "blocked key"))]
)
def test_names_the_wait_when_a_job_has_failed(new_scene, ordered, verdict):
    scene = new_scene(config=BACK_OFF | {"ottla.share.key.order.enable": ordered})
    scene.write(4, key=b"customer-17")
    worker = scene.worker()
    worker.take()
    assert worker.acknowledge(ack(0, 0, RELEASE)) == 0
    scene.shows(*verdict)
    shown = page(scene.broker, "/groups/show", group=scene.name)
    assert ("customer-17</code> holds back 3 records" in shown) == (ordered == "true")


def test_names_the_transaction_when_a_queue_waits_for_it(new_scene):
    scene = new_scene(config={"share.isolation.level": "read_committed"})
    producer, worker = scene.transaction(), scene.worker()
    until("the first fetch", lambda: worker.fetch() and scene.group.progress(scene.name)[0] == 0)
    scene.shows("warning", "open transaction", f"writer-of-{scene.name}")
    producer.abort_transaction()


def test_warns_when_the_workers_of_a_queue_have_left(new_scene):
    scene = new_scene()
    scene.write(1000)
    with scene.group.consumer(scene.name) as worker:
        worker.take()
        worker.member.leave()
    assert scene.shows("warning", "no members", "Start its workers") == 1000
    assert scene.group.alter_offsets(scene.name, {0: 400}) == 0
    assert "<dd>600</dd>" in page(scene.broker, "/groups/show", group=scene.name)


def test_prints_no_control_code_when_a_group_id_has_one(broker):
    member = idle_members.consumer(broker, "red\x1b[31m", "m" * 22, ["misspelt"])
    assert "Group red?[31m:" in balancing.run(broker, "status").text
    member.leave()


@pytest.mark.long
def test_gives_only_notes_when_a_wait_has_just_begun(new_scene):
    uncommitted, unassigned = new_scene(2), new_scene(2)
    uncommitted.read_from(0)
    unassigned.join_classic(requests.assignment(unassigned.name, [0]))
    for scene, kind in ((uncommitted, "no offset"), (unassigned, "unassigned")):
        scene.write(1, 1, timestamp=None)
        scene.shows("note", kind, f"{scene.name}-1")
    queue = new_scene(config=BACK_OFF | {"ottla.share.key.order.enable": "true"})
    queue.write(2, key=b"customer-17", timestamp=None)
    worker = queue.worker()
    worker.take()
    assert worker.acknowledge(ack(0, 0, RELEASE)) == 0
    queue.shows("note", "blocked key")


def test_blames_one_queue_when_queues_share_dead_letters(new_scene):
    failing, healthy = (new_scene(config={LETTERS: "dlq.both"}) for _ in range(2))
    healthy.client.ask(*requests.create_topic(7, "dlq.both", [[1]], {"errors.deadletterqueue.group.enable": "true"}))
    for scene, outcome in ((failing, REJECT), (healthy, ACCEPT)):
        scene.write(1)
        worker = scene.worker()
        worker.take()
        assert worker.acknowledge(ack(0, 0, outcome)) == 0
    failing.shows("warning", "dead letters", "up to 1 dead letter")
    healthy.shows("good", "finished")
    # The diagnosis reads only a limited number of bytes.
    write(healthy.broker, "dlq.both", [{"value": "x" * 600_000}] * 3)
    healthy.shows("unknown", "dead letters", "which other queues use")
    assert balancing.run(healthy.broker, "resend-dead-letters", healthy.name, "--yes").status == 0
    healthy.shows("good", "finished")


@pytest.mark.long
def test_charts_no_lag_when_only_a_marker_follows(new_scene, broker):
    scene = new_scene()
    scene.transaction().commit_transaction()
    until("the marker", lambda: offsets(broker, scene.name) == (0, 2))
    scene.commit(1)
    points = lambda: re.findall(r"UTC\|(\d+) record", page(broker, "/groups/show", group=scene.name))
    # The last point is the page's own measurement.
    assert set(until("a sample", lambda: points()[:-1])) == {"0"}


@pytest.mark.long
def test_warns_when_a_stopped_group_misses_a_single_import(new_scene, broker):
    scene = new_scene()
    scene.commit(0)
    until("a sample", lambda: page(broker, "/groups/show", group=scene.name).count("UTC|0 records") > 1)
    scene.write(100)
    assert scene.shows("warning", "no members") == 100


@pytest.mark.long
def test_shows_verdict_and_lag_when_the_screen_is_narrow(new_scene, tab):
    queue = new_scene(config=BACK_OFF | {"ottla.share.key.order.enable": "true", LETTERS: "dlq.seen"})
    queue.client.ask(*requests.create_topic(7, "dlq.seen", [[1]], {"errors.deadletterqueue.group.enable": "true"}))
    queue.write(1200, key=b"customer-17")
    worker = queue.worker()
    for offset, outcome in enumerate((REJECT, RELEASE)):
        worker.take()
        assert worker.acknowledge(ack(offset, offset, outcome)) == 0
    for offset in (0, 2, 3):
        scene = new_scene()
        scene.write(2)
        scene.read_from(offset)
    queue.shows("warning", "blocked key")
    for name, path in (("queue", "/groups/show"), ("overview", "/"), ("list", "/groups")):
        tab.open(path, group=queue.name)
        tab.inspect(f"troubled-{name}")
    assert tab.rows("Groups")[0][:3] == [queue.name, "blocked key", "1,199\n10 min"]
    tab.page.set_viewport_size({"width": 390, "height": 800})
    assert tab.main.locator(".table").evaluate("it => it.scrollWidth <= it.clientWidth")
    assert tab.main.get_by_text("1,199").is_visible()


@pytest.mark.long
@pytest.mark.timeout(500)
def test_tells_stuck_from_slow_when_minutes_have_passed(new_scene, broker):
    stuck, slow, fast, stopped, stuck_queue, slow_queue = scenes = [new_scene() for _ in range(6)]
    for scene in scenes:
        scene.write(1000)
    for scene in (stuck, slow, fast):
        scene.read_from(0)
    stopped.commit(0)
    idle, worker = stuck_queue.worker(), slow_queue.worker()
    idle.take()
    assert idle.close() == 0
    steps = itertools.count(1)

    def is_decided() -> bool:
        time.sleep(1)
        step = next(steps)
        for scene in (slow, stopped, slow_queue):
            scene.write(5)
        slow.commit(step)
        fast.commit(step)
        [offset] = worker.take(MaxRecords=1, ShareAcquireMode=1)
        assert worker.acknowledge(ack(offset, offset)) == 0
        listed = page(broker, "/groups")
        return listed.count(">stuck<") == listed.count(">falling behind<") == 2

    until("the verdicts", is_decided, 300)
    slow.shows("warning", "falling behind", "more partitions")
    slow_queue.shows("warning", "falling behind", "share the load")
    stopped.shows("warning", "no members")
    fast.shows("note", "backlog")
    stuck.shows("warning", "stuck", "at offset 0")
    stuck_queue.shows("warning", "stuck", "No member holds a record")
