"""Failures around tiered storage: failing object storage, lost and stale disks, operator errors, and restores.

Whatever else they lose, the cluster must serve each batch that has ever reached the bucket and is within retention.
"""

import random
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path

from harness import settings, tiering
from harness.campaign import health, observations
from harness.campaign.failure import (
    Extension,
    Failure,
    Form,
    Loss,
    Needs,
    Scene,
    unless_combined,
    unless_ottla,
    unless_several_nodes,
)
from harness.campaign.failures import disk, process
from harness.checks.history import History, anomalies
from harness.disks import consent
from harness.disks.client import Client
from harness.disks.logs import VOTER_CORRUPTIONS, Partition
from harness.disks.machines import Machines
from harness.nodes import view, voters
from harness.nodes.cluster import Node
from harness.restores import UNKNOWN_GROUPS
from harness.stores.proxy import Fault, Proxy
from harness.stores.proxy import Request as StoreRequest
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.raw import build_batch

FAMILY = "bucket"
GRACE = "ottla.remote.delete.grace.ms"
#: The grace period is short, so that an incorrect deletion becomes visible within a round or two.
_PROPERTIES = {
    GRACE: "1000",
    "remote.log.manager.task.interval.ms": "500",
    "remote.log.manager.task.retry.backoff.max.ms": "1000",
    "ottla.remote.backup.interval.ms": "1000",
    "ottla.remote.scrub.interval.ms": "10000",
}
#: The topic `expiring` keeps at least this number of batches.
KEPT_BATCHES = 12
#: The requests at which a leader is killed. A hung request reaches object storage after the kill, the other kind before
#: it.
TRANSFER_STEPS = list(
    product(("PUT", "DELETE"), (".log", ".indexes", ".rsm-manifest"), (Fault.HANG, Fault.HOLD_RESPONSE))
)
_wipe = VOTER_CORRUPTIONS["wiped disk"]


class Archive(Extension):
    """Tiered topics that outlive the workloads and the restores. Only their uploaded batches are guaranteed to
    survive."""

    def __init__(self, site):
        super().__init__(site)
        self.partitions: list[Partition] = []
        self._dice = random.Random(site.plan.seed)
        everywhere = [node.number for node in site.cluster.brokers]
        self.create("replicated", [everywhere, everywhere[::-1]])
        self.create("single", [[number] for number in everywhere])
        self.create("expiring", [everywhere], {"retention.bytes": str((KEPT_BATCHES + 2) * tiering.BATCH_BYTES)})
        self.fill()
        self.after_round()

    @property
    def topics(self) -> list[str]:
        return list(dict.fromkeys(topic for topic, _ in self.partitions))

    def create(self, topic: str, replicas: list[list[int]], config: dict[str, str] | None = None) -> None:
        self.site.cluster.client.create(topic, replicas, tiering.TIERED | (config or {}))
        self.site.topics.add(topic)
        for index in range(len(replicas)):
            self.partitions.append((topic, index))
            self.site.history.archived[topic, index] = set()

    def append(self, client: Client, partition: Partition) -> int:
        """Appends one unique batch, and returns its offset."""
        values = [self._dice.randbytes(tiering.VALUE_BYTES) for _ in range(tiering.BATCH_RECORDS)]
        return client.produce(partition, build_batch(values))

    def fill(self) -> None:
        """Appends to each partition, and returns at a random moment during the uploads."""
        for partition in self.partitions:
            for _ in range(self._dice.randint(2, 4)):
                base = self.append(self.site.cluster.client, partition)
                if partition[0] == "expiring":
                    self.site.history.release(partition, base - (KEPT_BATCHES - 1) * tiering.BATCH_RECORDS)
        time.sleep(self._dice.uniform(0, 0.8))

    def settle(self) -> None:
        """Waits until all replicas are in sync, and the leaders have offloaded all sealed segments."""
        cluster = self.site.cluster

        def local_records(partition: Partition) -> int:
            start, end = (cluster.client.list_offset(partition, at) for at in (tiering.EARLIEST_LOCAL, tiering.LATEST))
            return end - start

        def problems() -> Iterator[str]:
            yield from health.of_partitions(cluster.client)
            if not view.whole(cluster, tiering.METADATA_TOPIC, 3):
                yield f"{tiering.METADATA_TOPIC} does not have exactly three partitions with all replicas in sync"
            yield from (f"{one} is not offloaded" for one in self.partitions if local_records(one) > limit)

        limit = tiering.SEGMENT_RECORDS
        health.until_well(cluster, "with all segments in the bucket", problems, settings.PATIENCE)
        self.site.bucket.observe(self.site.history)

    def promised(self, partition: Partition) -> list[int]:
        """Returns the offsets of the batches that the cluster must serve."""
        released = self.site.history.released.get(partition, 0)
        return sorted(batch.base for batch in self.site.history.archived[partition] if batch.base >= released)

    def before_round(self) -> None:
        self.fill()

    def after_round(self) -> None:
        """Writes more records, because a leader that accepts writes too early would reuse the offsets of uploaded
        records."""
        self.fill()
        self.settle()
        assert all(map(self.site.history.archived.get, self.partitions)), "a partition has nothing in the bucket"
        self.site.figures["promised batches in the bucket"] = sum(len(self.promised(one)) for one in self.partitions)

    def last_round(self) -> Failure:
        """Ends with a power failure of all nodes, because a cache could hide deleted objects."""
        return disk.POWER_CUT_ALL


def _archive(scene: Scene) -> Archive:
    return scene.site.extensions[Archive]


# ---- object storage


def _fail_store(scene: Scene) -> str:
    proxy = scene.site.proxy
    tenths = scene.dice.choice([3, 10])
    fault = scene.dice.choice(list(Fault))
    scene.undo.enter_context(proxy.faulty(fault, lambda _: len(proxy.requests) % 10 < tenths))
    _archive(scene).fill()
    return f"with {fault.name} for {tenths}0 % of the requests"


def _fail_store_and_cut(scene: Scene) -> str:
    details = _fail_store(scene)
    scene.cluster.watch(seconds=1)
    _cut_all(scene)
    return details


def _corrupt_uploads(scene: Scene) -> None:
    proxy = scene.site.proxy
    scene.undo.callback(setattr, proxy, "corrupts_upload", proxy.corrupts_upload)
    proxy.corrupts_upload = lambda _: len(proxy.requests) % 3 == 0
    _archive(scene).fill()


def _kill_in_transfer(scene: Scene) -> str:
    """Kills a leader at one request of an upload or of a deletion by retention. The rounds take the TRANSFER_STEPS in
    turn."""
    site, cluster = scene.site, scene.cluster
    method, suffix, fault = TRANSFER_STEPS[site.figures["kills in transfers"] % len(TRANSFER_STEPS)]
    site.figures["kills in transfers"] += 1

    def is_wanted(request: StoreRequest) -> bool:
        return request.method == method and request.name.endswith(suffix) and partition_of(request) in site.history.sent

    def partition_of(request: StoreRequest) -> Partition | None:
        found = observations.SEGMENT.match(request.name)
        return found and (found["topic"], int(found["index"]))

    with site.proxy.faulty(fault, is_wanted) as hit:
        site.workload.flow(30)
        topic, index = partition_of(cluster.until(f"a {method} of {suffix}", lambda: hit)[0])
        cluster.kill(cluster.nodes[view.partitions(cluster, topic)[index].leader])
        cluster.boot()
    # Otherwise the next round would kill the first transfer of the new process, and no upload would ever finish.
    site.workload.until_offloaded()
    return f"at a {method} of {suffix} with {fault.name}"


# ---- disks


def _cut_all(scene: Scene) -> None:
    disk.cut_all(scene)
    scene.cluster.boot()


def _lose_disk(scene: Scene) -> None:
    lost = health.directory_id(scene.victim)
    disk.cut_power(scene, scene.victim)
    _wipe(scene.victim.data)
    scene.cluster.initial = []
    voters.remove(scene.cluster, scene.victim.number, lost)
    scene.cluster.boot()
    process.add_voter(scene, scene.victim)


def _lose_catalog(scene: Scene) -> None:
    """Deletes all replicas of the remote log metadata topic. A partition whose replicas have all lost synced records
    waits for an unclean election, which the operator requests only for this topic."""
    cluster, topic = scene.cluster, tiering.METADATA_TOPIC
    disk.cut_all(scene)
    for node in cluster.brokers:
        for directory in node.data.glob(f"{topic}-*"):
            shutil.rmtree(directory)
    cluster.boot()

    def is_in_sync() -> bool:
        asked = cluster.brokers[0]
        states = cluster.client.partitions(asked, topic)
        if waiting := [index for (_, index), state in (states or {}).items() if state["LeaderId"] < 0]:
            election = {"ElectionType": consent.UNCLEAN, "TopicPartitions": [{"Topic": topic, "Partitions": waiting}]}
            cluster.client.ask(asked, "ElectLeaders", 1, election)
        is_whole = lambda state: state["LeaderId"] >= 0 and set(state["IsrNodes"]) == set(state["ReplicaNodes"])
        return states is not None and all(map(is_whole, states.values()))

    cluster.until("the replicas of the catalog", is_in_sync)


def _outdate_one_disk(scene: Scene) -> None:
    with _going_back(scene, [scene.victim]):
        _archive(scene).fill()


def _outdate_all_disks(scene: Scene) -> None:
    """Rolls back all disks, so that the metadata loses a topic, which the operator then recovers."""
    archive = _archive(scene)
    topic = f"newer{len(archive.topics)}"
    with _going_back(scene, scene.cluster.brokers):
        archive.create(topic, [[node.number for node in scene.cluster.brokers]])
        archive.fill()
        archive.fill()
        archive.settle()
    scene.cluster.watch()
    _remote(scene, "undelete", "--topic", topic)
    _remote(scene, "claim")


@contextmanager
def _going_back(scene: Scene, nodes: list[Node]) -> Iterator[None]:
    """Snapshots the disks of the nodes. After the block, the nodes start from these snapshots."""
    cluster = scene.cluster
    is_clean = len(nodes) == 1 and scene.dice.random() < 0.5
    cluster.terminate(*nodes) if is_clean else cluster.kill(*nodes)
    for node in nodes:
        shutil.copytree(node.data, node.directory / "copy")
    cluster.boot()
    _archive(scene).settle()
    yield
    disk.cut_power(scene, *nodes)
    for node in nodes:
        _wipe(node.data)
        shutil.copytree(node.directory / "copy", node.data, dirs_exist_ok=True)
        shutil.rmtree(node.directory / "copy")
        cluster.disks[node].sync()
    cluster.boot()


# ---- operators


def _delete_topic(scene: Scene) -> str:
    """The operator deletes a topic by mistake, and recovers it. The power may fail in between."""
    cluster = scene.cluster
    topic = scene.dice.choice(_archive(scene).topics)
    view.configure(cluster.brokers[0], view.BROKER_CONFIGS, "", {GRACE: "86400000"})
    _archive(scene).settle()
    cluster.client.delete(topic)
    cluster.watch(seconds=scene.dice.uniform(0, 2))
    if scene.dice.random() < 0.5:
        _cut_all(scene)
    cluster.until(f"{topic} to vanish", lambda: not view.partitions(cluster, topic))
    _remote(scene, "undelete", "--topic", topic)
    view.configure(cluster.brokers[0], view.BROKER_CONFIGS, "", {GRACE: None})
    return f"of {topic}"


def _delete_records(scene: Scene) -> str:
    """An intentional DeleteRecords must not delete any later record."""
    partition = scene.dice.choice(_archive(scene).partitions)
    below = scene.dice.choice(_archive(scene).promised(partition) or [0])
    scene.site.history.release(partition, below)
    scene.cluster.client.insist(partition, *purge_of(*partition, below))
    return f"before offset {below} of {partition}"


def _mistreat_catalog(scene: Scene) -> None:
    """Sends harmful admin requests, mostly for the remote log metadata topic. The responses do not matter, because the
    restart shows whether a request has done harm."""
    catalog = tiering.METADATA_TOPIC
    growth = {"Topics": [{"Name": catalog, "Count": 7, "Assignments": None}], "TimeoutMs": 10_000}
    mistakes = [
        Request("CreatePartitions", 2, growth),
        requests.alter_configs(view.TOPIC_CONFIGS, catalog, {"retention.ms": "1"}),
        requests.alter_configs(view.TOPIC_CONFIGS, "single", {"remote.storage.enable": "false"}),
        *(purge_of(catalog, index, -1) for index in range(3)),
        _deletion_of(catalog),
    ]
    for node in scene.cluster.brokers:
        for mistake in mistakes:
            _ask(node, mistake)
    _cut_all(scene)


def _deletion_of(topic: str) -> Request:
    return Request("DeleteTopics", 4, {"TopicNames": [topic], "TimeoutMs": 30_000})


def purge_of(topic: str, index: int, below: int) -> Request:
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": index, "Offset": below}]}]
    return Request("DeleteRecords", 2, {"Topics": topics, "TimeoutMs": 30_000})


def _ask(node: Node, request: Request) -> dict:
    with Connection(node) as connection:
        return connection.ask(*request)


def _remote(scene: Scene, *arguments: str) -> None:
    """Runs `ottla remote`."""
    node = scene.cluster.brokers[0]
    command = [*node.binary, "remote", *arguments, "-c", str(node.config), "--bootstrap-server", node.bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=settings.PATIENCE)
    assert done.returncode == 0, done.stderr


# ---- restores


def _restore_test(scene: Scene) -> None:
    """The operator first forgets --test. The restore test then serves all records, and deletes its topics."""
    archive, history = _archive(scene), scene.site.history
    with _second_cluster(scene) as (second, proxy), closing(Client(second)) as client:
        [node] = second.brokers
        refused = node.storage("restore", "-c", str(node.config))
        assert refused.returncode == 1 and "is still running" in refused.stderr, refused
        _restore_node(node, "--test")
        second.boot()
        promised = {partition: history.archived[partition] for partition in archive.partitions}
        seen = History(archived=promised, released=history.released)
        ends = {partition: max(archive.promised(partition), default=-1) + 1 for partition in promised}
        observations.consume(second, client, seen, ends, committed=False)
        assert not (found := anomalies(seen)), f"the restore test's cluster: {'; '.join(map(str, found))}"
        for partition in 3 * archive.partitions:
            archive.append(client, partition)
        second.watch(seconds=1)
        _delete_topics(archive, second)
        assert not [request for request in proxy.requests if request.method not in ("GET", "HEAD")]


def _restore(scene: Scene) -> None:
    disk.cut_power(scene, *scene.cluster.brokers)
    _restore_all(scene)


def _restore_and_return(scene: Scene) -> None:
    """The lost node returns after the restore. Its operator deletes its topics."""
    disk.cut_power(scene, scene.victim)
    with _second_cluster(scene) as (second, _):
        shutil.copytree(scene.victim.data, second.brokers[0].data)
        _restore_all(scene)
        second.boot()
        second.watch()
        _delete_topics(_archive(scene), second)


def _restore_all(scene: Scene) -> None:
    cluster = scene.cluster
    first, *others = cluster.brokers
    for node in cluster.brokers:
        _wipe(node.data)
    # By default, a group without an offset would get the log start, which looks like the offset of an aborted commit.
    _restore_node(first, *UNKNOWN_GROUPS, "--brokers", ",".join(str(node.number) for node in cluster.brokers))
    cluster.initial = []
    cluster.boot()
    for node in others:
        process.add_voter(scene, node)


def _restore_node(node: Node, *options: str) -> None:
    # The queue's dead letters are not in the bucket, so once there is one, the default for the offsets must be named.
    done = node.storage("restore", "-c", str(node.config), "--security-reviewed", "--offsets", "covered", *options)
    assert done.returncode == 0, done.stderr


@contextmanager
def _second_cluster(scene: Scene) -> Iterator[tuple[Machines, Proxy]]:
    """Yields a stopped node with the same bucket and no grace period, and its own proxy."""
    directory = Path(tempfile.mkdtemp(prefix="second-", dir=scene.cluster.directory))
    with Proxy(scene.site.proxy.store_port) as proxy:
        overrides = scene.site.store_properties(proxy) | _PROPERTIES | {GRACE: "0"}
        with Machines(directory, "1", overrides=overrides) as second:
            yield second, proxy
    shutil.rmtree(directory)


def _delete_topics(archive: Archive, second: Machines) -> None:
    for topic in archive.topics:
        _ask(second.brokers[0], _deletion_of(topic))
    second.watch()


def _unless_one_node(plan) -> str | None:
    return None if plan.nodes == "1" else "needs --nodes 1"


def _unless_plain(plan) -> str | None:
    return "needs listeners without TLS, and an IPv4 address" if plan.tls or plan.hosts == "ipv6" else None


_NEEDS = disk.NEEDS | Needs(bucket=True, properties=_PROPERTIES, extensions=(Archive,))
_ALWAYS = (unless_ottla, unless_combined, _unless_plain)
_failure = partial(Failure, family=FAMILY, needs=_NEEDS, role=None, obstacles=_ALWAYS)
_condition = partial(_failure, form=Form.CONDITION, seconds=(1, 2))
_sequence = partial(_failure, form=Form.SEQUENCE, overlaps=False)

FAILURES = [
    _condition("store-errors", _fail_store),
    _sequence("store-errors-and-cut", _fail_store_and_cut, loss=Loss.UNSYNCED, overlaps=True),
    _condition("corrupt-uploads", _corrupt_uploads),
    _sequence("kill-in-transfer", _kill_in_transfer, needs=Needs(bucket=True)),
    _sequence("lose-disk", _lose_disk, role="any", obstacles=(*_ALWAYS, unless_several_nodes)),
    _sequence("lose-catalog", _lose_catalog, loss=Loss.UNSYNCED),
    _sequence("outdate-one-disk", _outdate_one_disk, role="any", loss=Loss.UNCOPIED),
    _sequence("outdate-all-disks", _outdate_all_disks, loss=Loss.UNCOPIED),
    _sequence("delete-topic", _delete_topic, loss=Loss.UNSYNCED),
    _sequence("delete-records", _delete_records),
    _sequence("mistreat-catalog", _mistreat_catalog, loss=Loss.UNSYNCED),
    _sequence("drill", _restore_test),
    _sequence("restore", _restore, loss=Loss.UNCOPIED),
    _sequence("restore-and-return", _restore_and_return, loss=Loss.UNCOPIED, obstacles=(*_ALWAYS, _unless_one_node)),
]
DECK = [*FAILURES, *(replace(failure, family=FAMILY) for failure in (disk.POWER_CUT, disk.POWER_CUT_ALL))]
