"""The share coordinator: its five APIs, its topic, and the state after pruning and restarts."""

import pytest

from harness.nodes.view import TOPIC_CONFIGS
from harness.waiting import until
from harness.wire import requests, share
from harness.wire.connection import Connection
from harness.wire.groups import INVALID_REQUEST, Client
from harness.wire.share import (
    ACKNOWLEDGED,
    ARCHIVED,
    AVAILABLE,
    FENCED_LEADER_EPOCH,
    FENCED_STATE_EPOCH,
    REJECT,
    RELEASE,
    STATE_TOPIC,
    UNKNOWN_TOPIC_OR_PARTITION,
    ShareGroup,
    State,
    ack,
    delivered,
)

EARLIEST = -2


@pytest.fixture
def state(shares, unique):
    """A share partition without state. No leader uses it."""
    return shares.state(shares.client.create(unique("jobs"), 1))


def summary_fields(state: State) -> tuple:
    found = state.summary()
    return found["StateEpoch"], found["LeaderEpoch"], found["StartOffset"], found["DeliveryCompleteCount"]


def test_refuses_key_when_it_is_no_share_partition(shares, state):
    """kfake, May 2026: FindCoordinator accepted any key, which hid a client's wrong routing."""
    keys = [shares.name, f"{shares.name}:{state.topic_id}", f"{shares.name}:id:0", f"{shares.name}:{state.topic_id}:x"]
    for key in keys:
        answer = shares.client.ask("FindCoordinator", 6, {"KeyType": share.SHARE_KEY, "CoordinatorKeys": [key]})
        assert answer["Coordinators"][0]["ErrorCode"] == INVALID_REQUEST, key
    old = shares.client.ask("FindCoordinator", 5, {"KeyType": share.SHARE_KEY, "CoordinatorKeys": [state.key]})
    assert old["Coordinators"][0]["ErrorCode"] == INVALID_REQUEST
    assert share.coordinator(shares.client.connection, f"with:colon:{state.topic_id}:0", share.SHARE_KEY)[0] == 1


def test_creates_internal_topic_without_compaction(shares, jobs):
    [topic] = shares.client.ask(*requests.metadata(12, STATE_TOPIC))["Topics"]
    assert (topic["IsInternal"], len(topic["Partitions"])) == (True, 3)
    question = requests.describe_configs(4, TOPIC_CONFIGS, STATE_TOPIC, None)
    own = {
        one["Name"]: one["Value"]
        for one in shares.client.ask(*question)["Results"][0]["Configs"]
        if one["ConfigSource"] == 1
    }
    assert own == {
        "cleanup.policy": "delete",
        "compression.type": "producer",
        "min.insync.replicas": "1",
        "retention.ms": "-1",
        "segment.bytes": "104857600",
    }


def test_refuses_read_and_write_when_not_initialized(state):
    assert (state.read()["ErrorCode"], state.write(0), state.delete()) == (INVALID_REQUEST, INVALID_REQUEST, 0)
    assert summary_fields(state) == (0, 0, -1, -1)


def test_combines_writes_when_ranges_overlap(state):
    assert state.initialize(1, 10) == 0
    assert state.write(10, (10, 19, AVAILABLE, 1), StateEpoch=1, DeliveryCompleteCount=0) == 0
    assert state.write(-1, (12, 13, ACKNOWLEDGED, 1), (15, 15, AVAILABLE, 2), StateEpoch=1) == 0
    assert state.write(11, (19, 20, ARCHIVED, 1), StateEpoch=1, DeliveryCompleteCount=4) == 0
    found = state.read()
    assert (found["StateEpoch"], found["StartOffset"]) == (1, 11)
    assert [tuple(one.values()) for one in found["StateBatches"]] == [
        (11, 11, AVAILABLE, 1),
        (12, 13, ACKNOWLEDGED, 1),
        (14, 14, AVAILABLE, 1),
        (15, 15, AVAILABLE, 2),
        (16, 18, AVAILABLE, 1),
        (19, 20, ARCHIVED, 1),
    ]
    assert summary_fields(state) == (1, 0, 11, 4)


def test_has_no_count_when_version_is_0(state):
    assert (state.initialize(1, 0), state.write(3, version=0, StateEpoch=1)) == (0, 0)
    assert (state.summary(0)["StartOffset"], summary_fields(state)[3]) == (3, -1)


def test_changes_nothing_when_epoch_is_old_or_negative(state):
    assert (state.initialize(5, 7), state.read(3)["ErrorCode"]) == (0, 0)
    before = summary_fields(state)
    assert before[:3] == (5, 3, 7)
    assert state.write(9, StateEpoch=5, LeaderEpoch=2) == FENCED_LEADER_EPOCH
    assert state.write(9, StateEpoch=4, LeaderEpoch=3) == FENCED_STATE_EPOCH
    assert state.write(9, StateEpoch=-1, LeaderEpoch=3) == INVALID_REQUEST
    assert state.write(9, StateEpoch=5, LeaderEpoch=-1) == INVALID_REQUEST
    assert state.read(2)["ErrorCode"] == FENCED_LEADER_EPOCH
    assert state.initialize(4, 0) == FENCED_STATE_EPOCH
    assert summary_fields(state) == before


def test_forgets_ranges_when_initialized_or_deleted(state):
    assert (state.initialize(1, 0), state.write(0, (2, 3, ARCHIVED, 1), StateEpoch=1)) == (0, 0)
    assert state.initialize(2, 1) == 0
    assert (state.records(), state.read()["StartOffset"]) == ({}, 1)
    assert state.delete() == 0
    assert (state.read()["ErrorCode"], summary_fields(state)[2]) == (INVALID_REQUEST, -1)
    assert state.initialize(1, 0) == 0, "the old epoch fences nothing"


@pytest.mark.only("ottla", reason="Kafka erases the outcomes")
@pytest.mark.parametrize("updates", ["0", "500"], ids=["snapshot", "update"])
def test_keeps_outcomes_when_initialization_is_repeated(new_broker, updates):
    """The request of a reset may arrive again after the first deliveries."""
    broker = new_broker({"share.coordinator.snapshot.update.records.per.snapshot": updates}).start()
    shares = ShareGroup(Client(broker), "workers")
    topic = shares.client.create("jobs", 1)
    shares.write(topic, 10)
    assert shares.alter_offsets(topic, {0: 2}) == 0
    with shares.session(topic) as session:
        session.take(8)
        assert session.acknowledge(ack(5, 5)) == 0
        epoch = summary_fields(shares.state(topic))[0]
        for restarts in (False, True):
            if restarts:
                broker.kill()
                shares.client.connect(broker.start())
            state = shares.state(topic)
            assert state.initialize(epoch, 2) == 0
            assert (summary_fields(state), state.records()) == ((epoch, 0, 2, 1), {5: (ACKNOWLEDGED, 1)})


def test_refuses_state_when_partition_is_unknown(state):
    for topic_id, index in ((state.topic_id, 1), ("BBBBBBBBBBBBBBBBBBBBBA", 0)):
        unknown = State(state.connection, state.group, topic_id, index)
        assert unknown.initialize(1) == UNKNOWN_TOPIC_OR_PARTITION


@pytest.mark.parametrize("api", share.STATE_APIS)
def test_returns_no_result_when_request_names_nothing(state, api):
    state.summary()
    for fields in ({"GroupId": ""}, {"Topics": []}, {"Topics": [{"TopicId": state.topic_id}]}):
        assert state.connection.ask(api, 0, state.body() | fields)["Results"] == []


def test_delivers_gaps_when_state_has_them(shares, jobs, session):
    """KAFKA-18494: records between the stored ranges were never delivered."""
    shares.write(jobs, 10)
    state = shares.state(jobs)
    ranges = (2, 3, ACKNOWLEDGED, 1), (5, 5, AVAILABLE, 1), (7, 8, ARCHIVED, 1)
    assert state.write(0, *ranges, StateEpoch=summary_fields(state)[0], DeliveryCompleteCount=4) == 0
    assert session.take(6) == {0: 1, 1: 1, 4: 1, 5: 2, 6: 1, 9: 1}


def warnings(broker, text: str) -> list[str]:
    return [line for line in broker.log.splitlines() if " WARN " in line and text in line]


@pytest.mark.only("ottla", reason="the warning is Ottla's")
@pytest.mark.parametrize("start", [3, 4])
def test_warns_when_state_is_beyond_the_log_end(broker, shares, jobs, session, start):
    shares.write(jobs, 3)
    assert shares.alter_offsets(jobs, {0: start}) == 0
    # Only a loaded share partition knows this error.
    until("the load", lambda: session.poll() == {} and session.acknowledge(ack(9, 9)) != UNKNOWN_TOPIC_OR_PARTITION)
    shares.write(jobs, 3)
    assert session.take() == delivered(start, 5)
    text = f'"{shares.name}" has state up to offset {start} of {jobs}-0, but the log ends at 3.'
    assert len(warnings(broker, text)) == (start > 3)


@pytest.mark.only("ottla", reason="the warning is Ottla's")
def test_warns_once_when_groups_fetch_without_state(new_broker):
    broker = new_broker().start()
    client = Client(broker)
    topic = ShareGroup(client, "usual").prepare(client.create("jobs", 1))
    for name in ("first", "second"):
        with ShareGroup(client, name).session(topic) as session:
            until("an error", lambda: share.error(session.fetch(MaxWaitMs=200)))
    [warning] = warnings(broker, "has no state")
    assert '"first" fetches from jobs-0' in warning and "--reset-offsets" in warning


def test_keeps_state_when_pruned_and_killed(new_broker):
    """The idle group's only records are at the start of the log, so pruning needs a new snapshot of them."""
    prefix = "share.coordinator."
    often = {"state.topic.prune.interval.ms": "100", "cold.partition.snapshot.interval.ms": "200"}
    small = {"state.topic.num.partitions": "1", "snapshot.update.records.per.snapshot": "3"}
    own = {prefix + key: value for key, value in (often | small).items()}
    broker = new_broker(own | {"offsets.topic.num.partitions": "1"}).start()
    client = Client(broker)
    topic, idle, busy = client.create("jobs", 1), ShareGroup(client, "idle"), ShareGroup(client, "busy")
    idle.write(topic, 20)
    first, second = idle.consumer(topic), busy.consumer(topic)
    first.take(20), second.take(20)
    assert first.acknowledge(ack(0, 1), ack(3, 3, RELEASE), ack(4, 4, REJECT), ack(6, 19)) == 0
    offset = lambda at: requests.only_partition(client.ask(*requests.list_offsets(5, STATE_TOPIC, at)), STATE_TOPIC)
    written = offset(-1)["Offset"]
    for number in range(1, 19):
        assert second.acknowledge(ack(number, number)) == 0
    until("the pruning", lambda: offset(EARLIEST)["Offset"] >= written)
    epoch = first.member.describe()["GroupEpoch"]

    broker.kill()
    client.connect(broker.start())
    first.member.beat()
    assert (first.member.owned, first.member.describe()["GroupEpoch"]) == ({(topic, 0)}, epoch)
    first.connection = Connection(broker)
    assert share.error(first.fetch()) == share.SHARE_SESSION_NOT_FOUND
    with idle.session(topic) as first, busy.session(topic) as second:
        assert first.take(3) == {2: 1, 3: 2, 5: 1}
        assert second.take(2) == delivered(0, 0) | delivered(19, 19)
