"""Dead letters of share groups (KIP-1191), and the levels of `share.version`."""

import shutil

import pytest

from harness.clients.rdkafka import create_topic, produce
from harness.nodes.view import TOPIC_CONFIGS, configure
from harness.waiting import until
from harness.wire import requests, share
from harness.wire.dead_letters import COPY, SUITABLE, TOPIC, create, headers, letters
from harness.wire.groups import UNSUPPORTED_VERSION, Client
from harness.wire.raw import batches, resealed
from harness.wire.share import REJECT, RELEASE, ShareGroup, Sharer, ack, error

INVALID_CONFIG = 40
UPGRADE, SAFE_DOWNGRADE = 1, 2


@pytest.fixture
def dead(shares, unique):
    """The topic for the dead letters of `shares`."""
    return create(shares, unique("dlq.jobs"))


def test_writes_dead_letter_when_record_is_rejected(broker, shares, jobs, session, dead):
    shares.write(jobs, 4, key=b"key")
    session.take(4)
    assert session.acknowledge(ack(0, 3, share.ACCEPT, REJECT, share.GAP, REJECT)) == 0
    found = letters(broker, dead, 2)
    assert sorted(letter.headers() for letter in found) == [headers(shares, jobs, offset) for offset in (1, 3)]
    assert {(letter.key(), letter.value()) for letter in found} == {(None, None)}
    until("the end of the records", lambda: shares.progress(jobs)[1] == 0)


@pytest.mark.parametrize("ending", ["release", "close"])
def test_writes_dead_letter_when_limit_is_reached(broker, shares, jobs, session, dead, ending):
    shares.configure({"share.delivery.count.limit": "2", COPY: "true"})
    shares.write(jobs, key=b"key")
    session.take()
    assert session.acknowledge(ack(0, 0, RELEASE)) == 0
    assert session.take() == {0: 2}
    assert (session.close() if ending == "close" else session.acknowledge(ack(0, 0, RELEASE))) == 0
    [letter] = letters(broker, dead, 1)
    assert (letter.key(), letter.value()) == (b"key", b"record 0")
    assert letter.headers() == headers(shares, jobs, 0, 2, "Offset delivery count exceeded the threshold.")


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_copies_key_and_value_when_group_asks(broker, shares, jobs, session, dead, codec):
    shares.configure({COPY: "true"})
    records = [{"key": f"k{n}", "value": f"v{n}" * 100} for n in range(3)]
    produce(broker.bootstrap, jobs, records, compression_type=codec)
    session.take(3)
    assert session.acknowledge(ack(1, 1, REJECT)) == 0
    [letter] = letters(broker, dead, 1)
    assert (letter.key(), letter.value()) == (b"k1", b"v1" * 100)


def test_refuses_topic_name_when_it_is_internal(shares):
    assert shares.client.alter(shares.name, {TOPIC: "__consumer_offsets"}) == INVALID_CONFIG


@pytest.mark.only("kafka", reason="Ottla keeps the record until its dead letter is written")
def test_finishes_record_when_topic_is_missing(shares, jobs, session):
    shares.configure({TOPIC: "dlq.missing"})
    shares.write(jobs)
    session.take()
    assert session.acknowledge(ack(0, 0, REJECT)) == 0
    until("the end of the record", lambda: shares.progress(jobs)[1] == 0)


@pytest.mark.only("ottla", reason="Kafka archives the record without a dead letter")
@pytest.mark.parametrize("fault", ["missing", "not-enabled", "checks-schemas"])
def test_keeps_record_until_dead_letter_is_written(broker, shares, jobs, session, unique, fault):
    dead = unique("dlq.late")
    shares.configure({TOPIC: dead})
    if fault == "not-enabled":
        shares.client.create(dead, 1)
    if fault == "checks-schemas":
        create_topic(broker.bootstrap, dead, config=SUITABLE | {"confluent.value.schema.validation": "true"})
    shares.write(jobs, 2)
    session.take(2)
    assert session.acknowledge(ack(0, 1, REJECT, share.ACCEPT)) == 0
    until("a warning", lambda: any(" WARN " in line and dead in line for line in broker.log.splitlines()))
    assert (shares.state(jobs).records()[0], shares.progress(jobs)) == ((share.ARCHIVING, 1), (0, 1))
    assert session.poll() == {}
    if fault == "missing":
        create(shares, dead)
    elif fault == "checks-schemas":
        configure(broker, TOPIC_CONFIGS, dead, {"ottla.schema.validation.mode": "count"})
    else:
        configure(broker, TOPIC_CONFIGS, dead, SUITABLE)
    assert [letter.headers() for letter in letters(broker, dead, 1)] == [headers(shares, jobs, 0)]
    until("the end of the record", lambda: shares.progress(jobs) == (2, 0))


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka archives the records without dead letters")
@pytest.mark.parametrize("rejected", [1, 1500])
def test_stops_at_lock_limit_until_letters_have_a_topic(broker, shares, jobs, session, unique, rejected):
    dead, locks, total, taken = unique("dlq.late"), 2000, 3000, {}
    shares.configure({TOPIC: dead})
    for _ in range(total // 100):
        shares.write(jobs, 100)

    def work_up_to(count: int) -> None:
        while len(taken) < count:
            taken.update(new := session.take())
            assert session.acknowledge(*(ack(at, at, REJECT if at < rejected else share.ACCEPT) for at in new)) == 0

    work_up_to(locks)
    assert (len(taken), session.poll(MaxWaitMs=500)) == (locks, {})
    create(shares, dead)
    work_up_to(total)
    assert taken == share.delivered(0, total - 1)
    assert len(letters(broker, dead, rejected)) == rejected
    until("the end of the records", lambda: shares.progress(jobs) == (total, 0))


@pytest.mark.only("ottla", reason="Kafka drops the record's headers")
@pytest.mark.parametrize("copies", ["true", "false"])
def test_keeps_own_headers_in_dead_letter(broker, shares, jobs, session, dead, copies):
    shares.configure({COPY: copies})
    own = [("trace", b"1"), ("trace", None), ("other", b"")]
    produce(broker.bootstrap, jobs, [{"value": "v", "headers": own}])
    session.take()
    assert session.acknowledge(ack(0, 0, REJECT)) == 0
    assert [letter.headers() for letter in letters(broker, dead, 1)] == [own + headers(shares, jobs, 0)]


@pytest.mark.only("ottla", reason="the header about omitted parts is Ottla's")
def test_writes_dead_letters_when_batch_is_malformed(new_broker):
    """Produce refuses such a batch, so the test changes the segment and corrects the checksum."""
    broker = new_broker().start()
    group = ShareGroup(Client(broker), "workers", {COPY: "true"})
    topic, dead = group.client.create("jobs", 1), create(group, "dlq.jobs")
    group.write(topic, 2)
    group.write(topic)
    broker.terminate()
    [segment] = broker.segments(topic)
    first, second = batches(segment.read_bytes())
    # The value of the second record now claims 63 bytes.
    segment.write_bytes(resealed(first.data.replace(b"\x10record 1", b"\x7erecord 1")) + second.data)
    # The stored indexes would reveal the change as corruption.
    shutil.rmtree(broker.data / "__cluster_metadata-2147483647")
    group.client.connect(broker.start())
    with group.consumer(topic) as session:
        session.take(3)
        assert session.acknowledge(ack(0, 2, REJECT)) == 0
    assert [(letter.value(), letter.headers()) for letter in letters(broker, dead, 3)] == [
        (b"record 0", headers(group, topic, 0)),
        (None, [("__dlq.ottla.omitted", b"record"), *headers(group, topic, 1)]),
        (b"record 0", headers(group, topic, 2)),
    ]
    until("the end of the records", lambda: group.progress(topic) == (3, 0))


def set_level(client: Client, level: int, kind: int = UPGRADE) -> None:
    update = {"Feature": "share.version", "MaxVersionLevel": level, "UpgradeType": kind}
    assert client.ask("UpdateFeatures", 2, {"FeatureUpdates": [update]})["ErrorCode"] == 0
    client.catch_up()


def refusals(group: ShareGroup, topic: str) -> set[int]:
    """Returns the error codes of all APIs that clients use."""
    with group.session(topic) as session:
        codes = {error(session.fetch()), session.acknowledge(ack(0, 0))}
    member = Sharer(group, "a", [topic])
    codes |= {member.try_join()["ErrorCode"], member.describe()["ErrorCode"]}
    return codes | {group.alter_offsets(topic, {0: 0}), group.delete_offsets(topic)}


def test_serves_more_when_share_version_rises(new_broker):
    """Level 1 has no dead letters. At level 2, this broker also creates their topic."""
    broker = new_broker(
        {"offsets.topic.num.partitions": "1", "errors.deadletterqueue.auto.create.topics.enable": "true"}
    )
    broker.format_options = lambda: ["--feature", "share.version=0"]
    client = Client(broker.start())
    topic, group = client.create("jobs", 1), ShareGroup(client, "group", {TOPIC: "dlq.created"})
    assert refusals(group, topic) == {UNSUPPORTED_VERSION}

    set_level(client, 1)
    group.write(topic)
    with group.consumer(topic) as session:
        session.take()
        assert session.acknowledge(ack(0, 0, REJECT)) == 0
        assert (group.progress(topic)[1], client.partition_count("dlq.created")) == (0, 0)
        set_level(client, 2)
        group.write(topic)
        assert session.take() == {1: 1}
        assert session.acknowledge(ack(1, 1, REJECT)) == 0
        assert [letter.headers() for letter in letters(broker, "dlq.created", 1)] == [headers(group, topic, 1)]
    question = requests.describe_configs(4, TOPIC_CONFIGS, "dlq.created", list(SUITABLE))
    assert client.ask(*question)["Results"][0]["Configs"][0]["Value"] == "true"

    set_level(client, 0, SAFE_DOWNGRADE)
    assert refusals(group, topic) == {UNSUPPORTED_VERSION}
