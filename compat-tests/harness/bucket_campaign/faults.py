"""The rounds of the campaign. Each begins during copies, and ends with all nodes running."""

import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import tiering
from harness.bucket_campaign.site import GRACE, Site, ask_leader, identity, properties, wipe
from harness.disks.machines import Machines
from harness.nodes import view, voters
from harness.nodes.cluster import Node
from harness.stores.proxy import Fault, Proxy
from harness.wire import requests
from harness.wire.connection import Connection, Request

# ---- power and disks


def cut_all(site: Site) -> None:
    _cut(site, site.nodes)
    site.machines.boot()


def cut_one(site: Site) -> None:
    _cut(site, [site.dice.choice(site.nodes)])
    site.machines.boot()


def lose_disk(site: Site) -> None:
    node = site.dice.choice(site.nodes)
    _cut(site, [node])
    wipe(node)
    site.machines.initial = []
    voters.remove(site.machines, node.number, node.directory_id)
    site.machines.boot()
    site.add_voter(node)


def lose_catalog(site: Site) -> None:
    _cut(site, site.nodes)
    for node in site.nodes:
        for directory in node.data.glob(f"{tiering.METADATA_TOPIC}-*"):
            shutil.rmtree(directory)
    site.machines.boot()


def outdate_one_disk(site: Site) -> None:
    with _going_back(site, [site.dice.choice(site.nodes)]):
        site.write()


def outdate_all_disks(site: Site) -> None:
    """The metadata forgets a topic, which the operator brings back."""
    topic = f"newer{len(site.topics)}"
    with _going_back(site, site.nodes):
        site.create(topic, [[node.number for node in site.nodes]])
        site.write()
        site.write()
        site.settle()
    site.machines.watch()
    site.remote("undelete", "--topic", topic)
    site.remote("claim")


def _cut(site: Site, nodes: list[Node]) -> None:
    site.machines.cut_power(*nodes)
    site.ledger.read_bucket()


@contextmanager
def _going_back(site: Site, nodes: list[Node]) -> Iterator[None]:
    """Copies the disks of the nodes. After the block, the nodes start from these copies."""
    is_clean = len(nodes) == 1 and site.dice.random() < 0.5
    site.machines.terminate(*nodes) if is_clean else site.machines.kill(*nodes)
    for node in nodes:
        shutil.copytree(node.data, node.directory / "copy")
    site.machines.boot()
    site.settle()
    yield
    _cut(site, nodes)
    for node in nodes:
        wipe(node)
        shutil.copytree(node.directory / "copy", node.data, dirs_exist_ok=True)
        shutil.rmtree(node.directory / "copy")
        site.machines.disks[node].sync()
    site.machines.boot()


# ---- the store


def fail_store(site: Site) -> None:
    """A part of the requests fails. In half of these rounds, the power fails meanwhile."""
    share = site.dice.choice([3, 10])
    with site.proxy.faulty(site.dice.choice(list(Fault)), lambda _: len(site.proxy.requests) % 10 < share):
        site.write()
        site.machines.watch(seconds=1)
        if site.dice.random() < 0.5:
            site.machines.cut_power(*site.nodes)
            site.machines.boot()


def damage_uploads(site: Site) -> None:
    site.proxy.damages_upload = lambda _: len(site.proxy.requests) % 3 == 0
    site.write()
    site.machines.watch(seconds=1)
    site.proxy.damages_upload = lambda _: False


# ---- operators


def delete_topic(site: Site) -> None:
    """The operator deletes a topic by mistake, and brings it back. The power may fail in between."""
    topic = site.dice.choice(list(site.topics))
    view.configure(site.nodes[0], view.BROKER_CONFIGS, "", {GRACE: "86400000"})
    site.settle()
    assert _ask(site.nodes[0], _deletion_of(topic))["Responses"][0]["ErrorCode"] == 0
    site.machines.watch(seconds=site.dice.uniform(0, 2))
    if site.dice.random() < 0.5:
        cut_all(site)
    site.machines.until(f"{topic} to vanish", lambda: not view.partitions(site.machines, topic))
    site.remote("undelete", "--topic", topic)
    view.configure(site.nodes[0], view.BROKER_CONFIGS, "", {GRACE: None})


def delete_records(site: Site) -> None:
    """A wanted deletion must take no later record with it."""
    partition = topic, index = site.dice.choice(site.partitions)
    below = site.dice.choice(sorted(site.ledger.promised(partition)) or [0])
    site.ledger.release(partition, below)
    send = lambda leader: requests.only_partition(_ask(leader, _purge_of(topic, index, below)), topic, index)
    ask_leader(site.machines, partition, send, lambda answer: answer["ErrorCode"] == 0)


def mistreat_catalog(site: Site) -> None:
    """The answers do not matter. The restart shows whether a request has done harm."""
    catalog = tiering.METADATA_TOPIC
    growth = {"Topics": [{"Name": catalog, "Count": 7, "Assignments": None}], "TimeoutMs": 10_000}
    mistakes = [
        Request("CreatePartitions", 2, growth),
        requests.alter_configs(view.TOPIC_CONFIGS, catalog, {"retention.ms": "1"}),
        requests.alter_configs(view.TOPIC_CONFIGS, "single", {"remote.storage.enable": "false"}),
        *(_purge_of(catalog, index, -1) for index in range(3)),
        _deletion_of(catalog),
    ]
    for node in site.nodes:
        for mistake in mistakes:
            _ask(node, mistake)
    cut_all(site)


def _deletion_of(topic: str) -> Request:
    return Request("DeleteTopics", 4, {"TopicNames": [topic], "TimeoutMs": 30_000})


def _purge_of(topic: str, index: int, below: int) -> Request:
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": index, "Offset": below}]}]
    return Request("DeleteRecords", 2, {"Topics": topics, "TimeoutMs": 30_000})


def _ask(node: Node, request: Request) -> dict:
    with Connection(node) as connection:
        return connection.ask(*request)


# ---- drills and restores


def drill(site: Site) -> None:
    """The operator first forgets --drill. The drill then serves all records, and deletes its topics."""
    with _second_cluster(site) as (second, proxy):
        [node] = second.brokers
        refused = node.storage("restore", "-c", str(node.config))
        assert refused.returncode == 1 and "is still running" in refused.stderr, refused
        _restore(node, "--drill")
        second.boot()
        site.check(second)
        _write_and_delete(site, second)
        assert not [request for request in proxy.requests if request.method not in ("GET", "HEAD")]


def restore(site: Site) -> None:
    _cut(site, site.nodes)
    _restore_all(site)


def restore_and_return(site: Site) -> None:
    """The lost node returns after the restore. Its operator deletes its topics."""
    [lost] = site.nodes
    _cut(site, [lost])
    with _second_cluster(site) as (second, _):
        shutil.copytree(lost.data, second.brokers[0].data)
        _restore_all(site)
        second.boot()
        second.watch()
        _delete_topics(site, second)


def _restore_all(site: Site) -> None:
    first, *others = site.nodes
    for node in site.nodes:
        wipe(node)
    _restore(first, "--brokers", ",".join(str(node.number) for node in site.nodes))
    first.directory_id = identity(first, "directory.id")
    site.machines.initial = []
    site.machines.boot()
    for node in others:
        site.add_voter(node)


def _restore(node: Node, *options: str) -> None:
    done = node.storage("restore", "-c", str(node.config), *options)
    assert done.returncode == 0, done.stderr


@contextmanager
def _second_cluster(site: Site) -> Iterator[tuple[Machines, Proxy]]:
    """Yields a stopped node with the same bucket and no grace period, and its own proxy."""
    directory = Path(tempfile.mkdtemp(prefix="second-", dir=site.machines.directory))
    with Proxy(site.proxy.store_port) as proxy:
        with Machines(directory, "1", overrides=properties(proxy, site.ledger.prefix) | {GRACE: "0"}) as second:
            yield second, proxy
    shutil.rmtree(directory)


def _write_and_delete(site: Site, second: Machines) -> None:
    for partition in 3 * site.partitions:
        site.append(second, partition)
    second.watch(seconds=1)
    _delete_topics(site, second)


def _delete_topics(site: Site, second: Machines) -> None:
    for topic in site.topics:
        _ask(second.brokers[0], _deletion_of(topic))
    second.watch()


_COMMON = [
    *(cut_all, lose_catalog, outdate_one_disk, outdate_all_disks),
    *(fail_store, fail_store, damage_uploads),
    *(delete_topic, delete_records, mistreat_catalog),
    *(drill, restore),
]
#: The rounds by the number of nodes.
DECKS: dict[int, list[Callable[[Site], None]]] = {1: [*_COMMON, restore_and_return], 3: [*_COMMON, cut_one, lose_disk]}
