"""Eligible leader replicas (KIP-966) override the `min.insync.replicas` in a broker's properties file, and the broker
warns about it."""

import subprocess

import pytest

from harness import settings
from harness.nodes import view
from harness.waiting import until

pytestmark = [pytest.mark.only("ottla", reason="Kafka does not warn"), pytest.mark.long]

KEY, FEATURE = "min.insync.replicas", "eligible.leader.replicas.version"


def test_warns_when_eligible_replicas_lower_the_minimum(new_cluster):
    cluster = new_cluster("1+1", overrides={KEY: "1"})
    broker = cluster.nodes[2]
    broker.overrides[KEY] = "2"
    broker.configure()
    cluster.start()

    def features(*arguments: str) -> str:
        line = [settings.OTTLA_BIN, "kafka-features", "--bootstrap-server", cluster.bootstrap, *arguments]
        return subprocess.run(line, check=True, capture_output=True, text=True, timeout=settings.PATIENCE).stderr

    warnings = lambda: broker.log.count(f"{KEY} falls from 2 to 1")
    until("the warning in a new cluster", lambda: warnings() == 1)
    features("disable", "--feature", FEATURE)
    view.configure(broker, view.BROKER_CONFIGS, "", {KEY: None})
    until("the file's value", lambda: view.config_by(broker, view.BROKER_CONFIGS, "2", KEY) == "2")
    upgrade = ("upgrade", "--feature", f"{FEATURE}=1")
    assert f"--add-config {KEY}=2" in features(*upgrade, "--dry-run") and warnings() == 1
    assert f"--add-config {KEY}=2" in features(*upgrade)
    until("the warning after the upgrade", lambda: warnings() == 2)
    assert features(*upgrade) == ""
