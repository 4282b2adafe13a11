"""Tests that the chart refuses harmful changes, and that a repair stays possible."""

import re
from pathlib import Path

import pytest

from harness.kubernetes.release import ONE_NODE, Failed, Release, slowly

pytestmark = pytest.mark.timeout(3600)

CHANGE = {"config": {"num.partitions": 2}}


def stop(release: Release, name: str) -> Path:
    """Keeps a pod from starting, until the returned file on its volume is removed."""
    volume = release.get("pv")[release.get("pvc")[f"data-{name}"]["spec"]["volumeName"]]
    file = Path(volume["spec"]["hostPath"]["path"], "quorum.txt")
    file.write_text("of another cluster")
    release.kubectl("exec", name, "--", "kill", "1")
    slowly("a refused start", lambda: "of another cluster" in str(release.get("pods")[name]["status"]))
    return file


def restart(release: Release, name: str) -> None:
    old = release.pods()[name]
    release.kubectl("delete", f"pod/{name}", "--wait=false")
    release.replaced(name, old)


def template(release: Release) -> dict:
    return release.get("statefulsets")["ottla"]["spec"]["template"]


def test_changes_nothing_when_an_upgrade_or_scaling_is_unsafe(release):
    release.secret("nodes", {"node": "password"})
    release.deploy(replicas=4)
    before, pods = template(release), release.pods()
    for replicas in (0, 3, 5):
        with pytest.raises(Failed, match="with helm upgrade instead"):
            release.kubectl("scale", "statefulset/ottla", "--replicas", str(replicas))
    with pytest.raises(Failed, match="with helm upgrade instead"):
        release.kubectl("patch", "statefulset/ottla", "--patch", '{"spec": {"replicas": 3}}')
    with pytest.raises(Failed, match="(?s)num.partitions.*The new settings are invalid"):
        release.install(config={"num.partitions": "many"})
    with pytest.raises(Failed, match="Change nodes.protocols in three upgrades"):
        release.install(nodes={"protocols": ["SASL_PLAINTEXT", "PLAINTEXT"], "secretName": "nodes"})
    file = stop(release, "ottla-0")
    with pytest.raises(Failed, match="these are not ready: ottla-0\\."):
        release.install(**CHANGE)
    assert (template(release), release.pods()) == (before, pods)
    # A pod that is deleted now gets none of the refused values.
    file.unlink()
    restart(release, "ottla-0")


@pytest.mark.explore
def test_allows_a_repair_when_a_broker_is_down(release):
    release.deploy()
    first = template(release)
    release.install(resources={"requests": {"memory": "1Pi"}, "limits": {"memory": "1Pi"}})
    slowly("a stuck update", lambda: "Insufficient memory" in str(release.get("pods")))
    # Only the last pod is down, so this needs no override.
    release.helm("rollback", "ottla")
    release.settle()

    file, stopped = stop(release, "ottla-0"), release.pods()["ottla-0"]
    release.install(skipChecks=True, **CHANGE)
    assert template(release) != first
    # While the other two pods restart, none may be ready, and the hook would then allow the rollback.
    slowly("the update to reach the stopped pod", lambda: release.pods().get("ottla-0", stopped) != stopped)
    with pytest.raises(Failed, match="these are not ready: ottla-0"):
        release.helm("rollback", "ottla", "1")
    with pytest.raises(Failed, match="another operation"):
        release.install(skipChecks=True)
    release.helm("rollback", "ottla", "1", "--no-hooks")
    assert template(release) == first
    file.unlink()
    restart(release, "ottla-0")
    release.helm("test", "ottla")


@pytest.mark.explore
def test_keeps_all_records_when_scaled_back_without_the_policy(release, clients):
    config = {"bootstrap.servers": release.bootstrap}
    release.deploy(**ONE_NODE | {"replicas": 2}, refuseManualScaling=False)
    with clients.load(config, "events"):
        release.kubectl("scale", "statefulset/ottla", "--replicas", "1")
        slowly("the end of a pod", lambda: len(release.pods()) == 1)
        release.kubectl("scale", "statefulset/ottla", "--replicas", "2")
        release.settle()
    with pytest.raises(Failed, match="conflict with"):
        release.install(replicas=3)
    release.install("--force-conflicts", replicas=3)
    release.settle()
    assert release.registered() == [0, 1, 2]


@pytest.mark.explore
def test_refuses_more_replicas_when_the_stored_minimum_is_too_low(release, clients):
    release.deploy(**ONE_NODE)
    release.admin("topic", "create", "old")
    with pytest.raises(Failed, match="stores min.insync.replicas=1, but the values need 2") as refusal:
        release.deploy(replicas=3, replicationFactor=3)
    release.kubectl(*re.search("`kubectl ([^`]*)`", str(refusal.value))[1].split())
    release.deploy(replicas=3, replicationFactor=3)
    release.admin("topic", "create", "new")
    assert "min.insync.replicas=2 " in release.admin("kafka-configs", "--describe", "--all", "--topic", "new")
    assert clients.ask("write", {"bootstrap.servers": release.bootstrap}, "old") == "written"
