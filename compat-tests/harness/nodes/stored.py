"""Writes the data directories for the upgrade tests, which later builds must be able to open. `compat-tests/store-data`
runs this module.

The test expects the same contents in all stored directories. Store new kinds of contents under new topic names.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from confluent_kafka import TopicPartition

from harness import settings
from harness.clients import rdkafka
from harness.nodes import acls, compaction, view
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection

DIRECTORY = settings.ROOT / "tests/upgrade/data"
#: Records and offsets never expire, so the age of a stored directory does not matter.
PROPERTIES = {
    **acls.PROPERTIES,
    **compaction.BUSY,
    "log.retention.ms": "-1",
    "offsets.retention.minutes": str(2**31 - 1),
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
}
#: The topic `plain` has these values, in several segments. Those before LOG_START are deleted.
PLAIN, LOG_START = [f"{number:0100}" for number in range(400)], 170
#: The topic `compacted` got these records. The cleaner has removed most of them.
KEYED = [compaction.record(number) for number in range(400)]
#: The topic `outcomes` has one transaction for each of these ids, in this order. Each id is also the record's value.
TRANSACTIONS = ("committed", "aborted", "open", "later")
#: The offsets in `plain` that each group has committed. Transactions of the same names committed the last two.
OFFSETS = {"outsider": 200, "member": len(PLAIN), "committed": 300, "later": 300}
#: The only ACL. It takes the topic `secret` from all other addresses.
ACL = acls.acl("all", "topic", "secret", acls.ADMINISTRATOR)


def write_records(broker: Broker) -> None:
    rdkafka.create_topic(broker.bootstrap, "plain", 1, {"internal.segment.bytes": "16384"})
    compaction.produce(broker.bootstrap, "plain", [{"value": value} for value in PLAIN])
    client, place = rdkafka.admin(broker.bootstrap), TopicPartition("plain", 0, LOG_START)
    rdkafka.with_leaders(client).delete_records([place])[place].result(settings.PATIENCE)
    rdkafka.create_topic(broker.bootstrap, "compacted", 1, compaction.COMPACTED)
    compaction.produce(broker.bootstrap, "compacted", KEYED)
    assert len(compaction.compacted(broker, "compacted")) < len(KEYED)


def write_groups(broker: Broker) -> None:
    rdkafka.commit(broker.bootstrap, "outsider", TopicPartition("plain", 0, OFFSETS["outsider"]))
    member = rdkafka.consumer(broker.bootstrap, "member")
    member.subscribe(["plain"])
    rdkafka.read(member, lambda seen: seen.get(0) == len(PLAIN) - 1)
    member.commit(asynchronous=False)
    member.close()


def write_transaction(broker: Broker, name: str) -> None:
    """Writes a record and an offset in a transaction, which ends as its name says."""
    client = rdkafka.producer(broker.bootstrap, transactional_id=name, transaction_timeout_ms=900_000)
    rdkafka.repeated(lambda: client.init_transactions(settings.PATIENCE))
    client.begin_transaction()
    client.produce("outcomes", name)
    assert client.flush(settings.PATIENCE) == 0
    group = rdkafka.consumer(broker.bootstrap, name)
    places = [TopicPartition("plain", 0, OFFSETS["committed"])]
    client.send_offsets_to_transaction(places, group.consumer_group_metadata(), settings.PATIENCE)
    group.close()
    if name != "open":
        (client.abort_transaction if name == "aborted" else client.commit_transaction)(settings.PATIENCE)
        until("the markers", lambda: view.transactions(broker)[name].startswith("Complete"))


def write_acl(broker: Broker) -> None:
    rdkafka.create_topic(broker.bootstrap, "secret")
    [created] = Connection(broker).ask("CreateAcls", 3, {"Creations": [ACL]})["Results"]
    assert created["ErrorCode"] == 0, created


def store(name: str, killed: bool) -> Path:
    """Fills a new broker, ends it, and returns the archive of its data directory."""
    with tempfile.TemporaryDirectory() as directory:
        broker = Broker(Path(directory), PROPERTIES, "ottla").start()
        try:
            write_records(broker)
            write_groups(broker)
            write_acl(broker)
            rdkafka.create_topic(broker.bootstrap, "outcomes")
            for transaction in TRANSACTIONS:
                write_transaction(broker, transaction)
            assert killed or broker.terminate() == 0
        finally:
            broker.kill()
        archive = DIRECTORY / f"{name}-{'killed' if killed else 'stopped'}.tar.gz"
        subprocess.run(["tar", "--sparse", "--numeric-owner", "-czf", archive, "-C", directory, "data"], check=True)
    return archive


if __name__ == "__main__":
    for killed in (False, True):
        print(store(sys.argv[1], killed))
