"""Alerts about corrupt records, lost records and failed log dirs. No test here needs root."""

import pytest

from harness.disks import bit_rot
from harness.disks.logs import CORRUPTIONS
from harness.disks.numbers import FIVE_PER_SEGMENT, TOPIC, Numbers
from harness.nodes import log_dirs
from harness.wire import requests

pytestmark = [pytest.mark.only("ottla", reason="the alerts are for Ottla"), pytest.mark.long]


def test_fires_when_the_only_replica_is_corrupt(tmp_path, watch):
    with bit_rot.CorruptibleMachines(tmp_path, "1", bit_rot.COLD | bit_rot.FAST_SCRUB) as machines:
        node = machines.nodes[1]
        prometheus = watch(node)
        Numbers(machines, [1], FIVE_PER_SEGMENT).write(28)
        prometheus.until_silent("CorruptionFound", "CorruptionNotRepaired")
        bit_rot.spots(node.segments(TOPIC)[0])[2].flip("value")
        prometheus.until_firing("CorruptionFound", "CorruptionNotRepaired")
        # The first branch of the rule covers brokers that have been running for a while. The second one also fires if
        # there was no scrape before the corruption.
        assert prometheus.branches("CorruptionFound") == [True, True]


def test_fires_when_a_broker_starts_without_a_segment(tmp_path, watch):
    """The follower replicates the missing records at once, possibly before the next scrape."""
    with bit_rot.CorruptibleMachines(tmp_path, "1+2", {}) as machines:
        follower, numbers = machines.nodes[3], Numbers(machines, [2, 3], FIVE_PER_SEGMENT)
        prometheus = watch(follower)
        numbers.write(28)
        prometheus.until_silent("ReplicasHaveLostRecords")
        machines.terminate(follower)
        CORRUPTIONS["removed middle segment"](follower.segments(TOPIC))
        machines.boot()
        numbers.assert_everywhere(28)
        prometheus.until_firing("ReplicasHaveLostRecords")


def test_fires_when_a_log_dir_is_gone(tmp_path, watch):
    machines = bit_rot.CorruptibleMachines(tmp_path, "1", {"replica.high.watermark.checkpoint.interval.ms": "500"})
    node, second = machines.nodes[1], log_dirs.second_dir(machines.nodes[1])
    node.overrides["log.dirs"] = f"{node.data},{second}"
    node.configure()
    with machines:
        prometheus, numbers = watch(node), Numbers(machines, [1])
        log_dirs.move(node, TOPIC, [0], second)
        prometheus.until_silent("LogDirectoryFailed")
        log_dirs.take_away(second)
        numbers.client.ask(node, *requests.produce(8, TOPIC, numbers.next_batch()))
        prometheus.until_firing("LogDirectoryFailed")
