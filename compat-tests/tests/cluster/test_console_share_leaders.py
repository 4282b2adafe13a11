"""`kafka-console-share-consumer` has a session with each leader, and follows partitions that move."""

import subprocess

import pytest

from harness.checks.commands import running
from harness.nodes.mixed import rearrange
from harness.waiting import until
from harness.wire.groups import Client
from harness.wire.share import ShareGroup


@pytest.mark.long
def test_prints_each_record_once_when_leaders_move(new_cluster):
    cluster = new_cluster("3", overrides={"auto.leader.rebalance.enable": "false"}).start()
    first = Client(cluster.nodes[1])
    coordinator = lambda: cluster.nodes.get(first.ask("FindCoordinator", 0, {"Key": "workers"})["NodeId"])
    client = Client(until("a coordinator", coordinator))
    client.create("jobs", 2, copies=3)
    group = ShareGroup(client, "workers")
    fields = ["--formatter-property", "print.partition=true", "--formatter-property", "print.offset=true"]
    arguments = ["--topic", "jobs", "--group", "workers", *fields]
    with running("kafka-console-share-consumer", cluster.bootstrap, *arguments, stdout=subprocess.PIPE) as process:
        # Sessions begin, gain a partition, lose one, and end.
        for offset, leaders in enumerate([(1, 2), (2, 2), (3, 2), (1, 3)]):
            replicas = [[leader, *sorted({1, 2, 3} - {leader})] for leader in leaders]
            rearrange(cluster, "jobs", dict(enumerate(replicas)))
            for index, leader in enumerate(leaders):
                group.leader = cluster.nodes[leader]
                group.write("jobs", index=index)
            lines = sorted(process.stdout.readline() for _ in leaders)
            assert lines == [f"Partition:{index}\tOffset:{offset}\trecord 0\n" for index in (0, 1)]
            until("no lag", lambda: all(group.progress("jobs", index)[1] == 0 for index in (0, 1)))
