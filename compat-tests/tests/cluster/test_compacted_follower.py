"""A follower copies a compacted log with its gaps, and serves it as the leader."""

from harness.clients.rdkafka import read_all
from harness.nodes.compaction import BUSY, COMPACTED, compacted, last_per_key, produce, record, record_fields
from harness.nodes.view import partitions, until_whole
from harness.topics import make_topic
from harness.waiting import until

TOPIC = "compacted"


def test_follower_that_was_away_leads_a_compacted_log(new_cluster):
    cluster = new_cluster("1+2", overrides=BUSY).start()
    make_topic(cluster, TOPIC, 1, 2, COMPACTED | {"min.insync.replicas": "1"})
    sent = produce(cluster.bootstrap, TOPIC, [record(number, keys=60) for number in range(100)])
    first = partitions(cluster, TOPIC)[0]
    leader, away = cluster.nodes[first.leader], next(cluster.nodes[n] for n in first.replicas if n != first.leader)
    away.terminate()
    sent += produce(leader.bootstrap, TOPIC, [record(number) for number in range(100, 1000)])
    assert len(compacted(leader, TOPIC)) < 500

    away.start()
    until_whole(cluster, TOPIC, 1)
    leader.terminate()
    until("the follower to lead", lambda: partitions(cluster, TOPIC, but=(leader.number,))[0].leader == away.number)
    sent += produce(away.bootstrap, TOPIC, [record(number) for number in range(1000, 1010)])
    found = [record_fields(message) for message in read_all(away.bootstrap, TOPIC)]
    written = sorted(record_fields(message) for message in sent)
    assert [record[0] for record in found] == sorted({record[0] for record in found})
    assert {key: record[:4] for key, record in last_per_key(found).items()} == {
        key: record[:4] for key, record in last_per_key(written).items()
    }
