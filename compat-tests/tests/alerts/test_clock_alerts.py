"""Alerts about the clocks of nodes."""

import pytest

from harness import settings
from harness.ports import free_port
from harness.waiting import until

pytestmark = [pytest.mark.only("ottla", reason="the alerts are for Ottla"), pytest.mark.long]


def test_fires_when_a_clock_is_unconfirmed_or_wrong(new_cluster, watch):
    cluster = new_cluster("1")
    first = cluster.nodes[1]
    first.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
    first.configure()
    second = cluster.add(2, "broker", "ottla")
    cluster.start()
    prometheus = watch(first)
    prometheus.until_silent("ClockSkew", "ClockUnconfirmed")
    cluster.stop()

    ahead = ("FAKETIME=+2d", "NO_FAKE_STAT=1", "FAKETIME_DONT_FAKE_MONOTONIC=1")
    first.prefix = ("env", "LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1", *ahead)
    first.start()
    until("the warning", lambda: "No other node has confirmed the clock" in first.log, 60 + settings.PATIENCE)
    prometheus.until_firing("ClockUnconfirmed")
    second.start()
    prometheus.until_firing("ClockSkew")
    prometheus.until_silent("ClockUnconfirmed")
