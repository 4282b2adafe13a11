"""Tests day-to-day operations on a cluster on Kubernetes, under load from another namespace."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.kubernetes.release import ONE_NODE, Failed, Release, slowly

pytestmark = pytest.mark.timeout(3600)

CONFIG = "/chart/server.properties"


def roll(release: Release) -> None:
    before = release.pods()
    release.deploy(config={"log.retention.ms": 604800001})
    assert not set(before.values()) & set(release.pods().values())
    settings = release.admin("kafka-configs", "--describe", "--all", "--entity-type", "brokers", "--entity-name", "1")
    assert "log.retention.ms=604800001 " in settings


def evict(release: Release) -> None:
    before = release.pods()
    slowly("a budget for one pod", lambda: release.get("pdb")["ottla"]["status"]["disruptionsAllowed"] == 1)
    release.evict("ottla-1")
    with pytest.raises(Failed, match="disruption budget"):
        release.evict("ottla-2")
    release.replaced("ottla-1", before["ottla-1"])


def lose_volume(release: Release) -> None:
    pod, volume = release.pods()["ottla-0"], release.get("pvc")["data-ottla-0"]["spec"]["volumeName"]
    release.kubectl("delete", "pvc/data-ottla-0", "--wait=false")
    release.kubectl("delete", "pod/ottla-0", "--grace-period", "1", "--wait=false")
    release.replaced("ottla-0", pod)
    assert release.get("pvc")["data-ottla-0"]["spec"]["volumeName"] != volume


def has_hook_output(release: Release) -> bool:
    """True if the hook after a change is running, and has printed something."""
    selection = ["--selector", "job-name=ottla-after-change"]
    is_running = any(pod["status"]["phase"] == "Running" for pod in release.get("pods", *selection).values())
    return is_running and bool(release.kubectl("logs", *selection))


def test_loses_nothing_when_pods_and_volumes_are_replaced(release, clients):
    config = {"bootstrap.servers": release.bootstrap}
    release.deploy()
    release.helm("test", "ottla")
    with clients.load(config, "events"):
        roll(release)
        evict(release)
        lose_volume(release)
        # The other two pods stop in turn, so the new volume must have all records.
        release.kubectl("rollout", "restart", "statefulset/ottla")
        release.settle()
    assert release.crashes() == {}


def test_load_fails_when_a_write_is_refused(release, clients):
    """The producer would retry such a write until it succeeds. The other tests must still notice it."""
    release.deploy(config={"min.insync.replicas": 3})
    with pytest.raises(AssertionError, match="in-sync replicas"):
        with clients.load({"bootstrap.servers": release.bootstrap}, "events"):
            evict(release)


@pytest.mark.explore
def test_keeps_all_copies_when_scaled_up_and_down(release, clients):
    config = {"bootstrap.servers": release.bootstrap}
    replicas = lambda: clients.ask("describe", config, "events")["replicas"]
    release.deploy()
    first = release.pods()

    def grow() -> None:
        release.deploy(replicas=5)
        slowly("replicas on the new brokers", lambda: {3, 4} <= {broker for one in replicas() for broker in one})

    def check_three() -> None:
        assert release.registered() == [0, 1, 2]
        assert all(sorted(one) == [0, 1, 2] for one in replicas())

    with clients.load(config, "events"):
        grow()
        release.admin("kafka-topics", "--create", "--topic", "wide", "--replication-factor", "4")
        with pytest.raises(Failed, match="pre-upgrade hooks failed"):
            release.deploy(replicas=3)
        assert "wide" in release.kubectl("logs", "job/ottla-before-change")
        assert len(release.pods()) == 5
        release.admin("kafka-topics", "--delete", "--topic", "wide")
        release.deploy(replicas=3)
        check_three()
        # The brokers 3 and 4 return with their old claims, and a rollback removes them again.
        grow()
        release.helm("rollback", "ottla")
        release.settle()
        check_three()
    assert release.pods() == first
    assert release.crashes() == {}


@pytest.mark.explore
def test_keeps_a_broker_when_the_others_exceed_the_disk_limit(release):
    release.deploy(replicas=2, replicationFactor=1, controllers={"count": 1})
    release.admin("kafka-topics", "--create", "--topic", "events", "--partitions", "2")
    with pytest.raises(Failed, match="below the disk limit"):
        release.deploy(replicas=1, config={"ottla.balance.disk.limit.percent": 1})
    assert release.registered() == [0, 1]
    release.deploy(replicas=1)
    assert release.registered() == [0]


@pytest.mark.explore
def test_unregisters_a_broker_when_the_only_other_one_restarts(release):
    release.deploy(**ONE_NODE | {"replicas": 2})
    # No machine has this much memory, so the remaining broker is down when the hook first asks.
    huge = {"requests": {"memory": "1Pi"}, "limits": {"memory": "1Pi"}}
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(release.install, replicas=1, resources=huge)
        slowly("a pod without a machine", lambda: "Insufficient memory" in str(release.get("pods")))
        slowly("a failed request", lambda: upgrade.done() or has_hook_output(release))
        release.kubectl("set", "resources", "statefulset/ottla", "--requests", "memory=64Mi", "--limits", "memory=2Gi")
        upgrade.result()
    assert release.registered() == [0]


@pytest.mark.explore
def test_keeps_its_identity_when_installed_again(release, clients):
    config = {"bootstrap.servers": release.bootstrap}
    release.deploy(**ONE_NODE)
    with clients.load(config, "events"):
        for change in ({"clusterId": "other"}, {"controllers": {"separate": True}}):
            with pytest.raises(Failed, match="these values are fixed"):
                release.deploy(**change)
        with pytest.raises(Failed, match="Restore fullnameOverride"):
            release.deploy(fullnameOverride="other")
    state = lambda: [clients.ask(command, config, "events") for command in ("describe", "count")]
    before = state()
    release.uninstall()
    release.install(clusterId="other")
    slowly("the refusal of the volume", lambda: "This volume was made with" in str(release.get("pods")))
    release.uninstall()
    release.deploy()
    assert state() == before


@pytest.mark.explore
def test_starts_when_a_wrong_image_is_corrected(release):
    """Kubernetes would replace only the highest pod, which gets no quorum alone."""
    release.install(image={"tag": "missing"})
    slowly("three pods", lambda: len(release.pods()) == 3)
    release.uninstall()
    release.deploy()
    assert release.registered() == [0, 1, 2]


@pytest.mark.explore
def test_restarts_old_pod_when_new_settings_are_refused(release):
    release.deploy(replicas=4)
    release.admin("kafka-topics", "--create", "--topic", "events", "--partitions", "4")
    release.install(replicas=3, config={"num.partitions": "many"}, skipChecks=True)
    slowly("a refused start", lambda: "ottla-2" in release.crashes())
    # A changed pod gets the new ConfigMap at once.
    release.kubectl("annotate", "pod/ottla-0", "touched=true")
    slowly("the new ConfigMap", lambda: "many" in release.kubectl("exec", "ottla-0", "--", "cat", CONFIG))
    release.kubectl("exec", "ottla-0", "--", "kill", "1")
    slowly("a restart", lambda: "ottla-0" in release.crashes())
    slowly("the old pod", lambda: "Kafka Server started" in release.kubectl("logs", "ottla-0"))
    slowly(
        "the old pod to be in sync", lambda: release.get("pods")["ottla-0"]["status"]["containerStatuses"][0]["ready"]
    )
    release.deploy(replicas=3)
    assert release.registered() == [0, 1, 2]


@pytest.mark.explore
def test_allows_only_a_repair_when_no_broker_answers(release):
    small = {"replicationFactor": 1, "controllers": {"count": 1}}
    release.install(replicas=2, config={"num.partitions": "many"}, **small)
    slowly("a refused start", release.crashes)
    with pytest.raises(Failed, match="pre-upgrade hooks failed"):
        release.install(replicas=1, **small)
    assert "none can be drained" in release.kubectl("logs", "job/ottla-before-change")
    release.deploy(replicas=2, **small)
    assert release.registered() == [0, 1]
