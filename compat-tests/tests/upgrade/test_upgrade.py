"""Ottla opens stored data directories, so a format cannot change by accident. `harness/nodes/stored.py` describes
their contents. After an intended change, raise the format's number and add new ones with `compat-tests/store-data`.
Those of version 0.4.0 and later must stay, because every release reads the formats of the releases before it."""

import subprocess

import pytest
from confluent_kafka import OFFSET_INVALID, TopicPartition

from harness import settings
from harness.clients import rdkafka
from harness.nodes import acls, compaction, retention, stored
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="the directories are Ottla's")

ARCHIVES = sorted(stored.DIRECTORY.glob("*.tar.gz"))
TOPICS = ("plain", "compacted", "outcomes")
TOPIC_AUTHORIZATION_FAILED = 29


def check_records(broker, added: list[str]) -> None:
    found = [(message.offset(), message.value().decode()) for message in rdkafka.read_all(broker.bootstrap, "plain")]
    assert found == list(enumerate(stored.PLAIN + added))[stored.LOG_START :]
    kept = rdkafka.read_all(broker.bootstrap, "compacted")
    assert len(kept) < len(stored.KEYED)
    assert all(message.value() == stored.KEYED[message.offset()]["value"] for message in kept)
    newest = {record["key"]: at for at, record in enumerate(stored.KEYED)}
    assert {message.key().decode(): message.offset() for message in kept} == newest


def check_transactions(broker) -> None:
    """A new producer aborts the open transaction, if its timeout has not done so."""
    client = rdkafka.producer(broker.bootstrap, transactional_id="open")
    rdkafka.repeated(lambda: client.init_transactions(settings.PATIENCE))
    rdkafka.until_stable(broker.bootstrap, "outcomes", 1)
    assert rdkafka.values(broker.bootstrap, "outcomes", 1) == {0: ["committed", "later"]}
    assert rdkafka.values(broker.bootstrap, "outcomes", 1, "read_uncommitted") == {0: list(stored.TRANSACTIONS)}
    assert retention.range_of(broker, "outcomes") == (0, 2 * len(stored.TRANSACTIONS)), "each has one marker"


def check_groups(broker) -> None:
    for group, expected in (stored.OFFSETS | dict.fromkeys(("aborted", "open"), OFFSET_INVALID)).items():
        client = rdkafka.consumer(broker.bootstrap, group)
        asked = [TopicPartition("plain", 0)]
        [place] = rdkafka.once_coordinated(lambda: client.committed(asked, timeout=settings.PATIENCE))
        client.close()
        assert place.offset == expected, group


def check_acl(broker) -> None:
    for address, error in ((acls.ADMINISTRATOR, 0), (acls.CLIENT, TOPIC_AUTHORIZATION_FAILED)):
        [topic] = Connection(broker, source=address).ask("Metadata", 9, {"Topics": [{"Name": "secret"}]})["Topics"]
        assert topic["ErrorCode"] == error, address


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name.removesuffix(".tar.gz"))
def test_keeps_all_data_when_it_opens_a_stored_directory(new_broker, archive):
    """The second startup opens files that both builds have written."""
    broker = new_broker(stored.PROPERTIES)
    subprocess.run(["tar", "--no-same-owner", "-xzf", archive, "-C", broker.directory], check=True)
    added: list[str] = []
    for value in ("first start", "second start"):
        retention.start(broker, *TOPICS)
        check_records(broker, added)
        check_transactions(broker)
        check_groups(broker)
        check_acl(broker)
        compaction.produce(broker.bootstrap, "plain", [{"value": value}])
        added.append(value)
        assert broker.terminate() == 0
    assert " ERROR " not in broker.log, broker.complaints()
