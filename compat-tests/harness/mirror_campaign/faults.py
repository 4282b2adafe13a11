"""The faults. Each hits a node or its cluster, and lasts for a `with` block. Stopped nodes stay stopped after it."""

import random
from contextlib import contextmanager

from harness.disks.disk import persist
from harness.mirror_campaign.site import GROUPS, PARTITIONS, Site
from harness.nodes import view
from harness.nodes.cluster import Node
from harness.nodes.namespaces import run

ROLES = ("leader", "controller", "first broker", "coordinator")


def node_with(role: str, site: Site, dice: random.Random) -> Node:
    """Returns a node that has one of the ROLES now."""
    topic, index = dice.choice(PARTITIONS)
    find = {
        "leader": lambda: view.partitions(site, topic)[index].leader,
        "controller": lambda: view.active_controller(site),
        "first broker": lambda: min(site.nodes),
        "coordinator": lambda: view.coordinator(site, GROUPS[topic, index]),
    }[role]
    return site.until_slowly(f"the {role}", lambda: site.nodes.get(find()))


@contextmanager
def kill(node: Node, other: Site):
    node.cluster.kill(node)
    yield


@contextmanager
def kill_all(node: Node, other: Site):
    node.cluster.kill(*node.cluster.brokers)
    yield


@contextmanager
def pause(node: Node, other: Site):
    node.pause()
    yield
    node.resume()


@contextmanager
def cut_power(node: Node, other: Site):
    node.cluster.cut_power(node)
    yield


@contextmanager
def cut_all_power(node: Node, other: Site):
    node.cluster.cut_power(*node.cluster.brokers)
    yield


def persist_offsets(node: Node) -> None:
    """Syncs only the offsets of groups, so that a power cut leaves them beyond the records."""
    for file in node.data.glob("__consumer_offsets-*/*.log"):
        persist(file)


def isolate(node: Node, other: Site):
    """Cuts the node off from its own cluster. Clients and the other cluster still reach it."""
    return _split([node], [peer for peer in node.cluster.brokers if peer is not node])


def cut_link(node: Node, other: Site):
    """Cuts the node off from the other cluster."""
    return _split([node], other.brokers)


def cut_all_links(node: Node, other: Site):
    return _split(node.cluster.brokers, other.brokers)


@contextmanager
def _split(one: list[Node], other: list[Node]):
    assert all(node.prefix for node in one), "only a private network may get rules for its firewall"
    rules = "".join(
        f"meta skgid {source.port} tcp dport {{ {target.port}, {target.controller_port} }} drop\n"
        for sources, targets in ((one, other), (other, one))
        for source in sources
        for target in targets
    )
    run("nft", "-f", "-", stdin=f"table ip cuts {{ chain out {{ type filter hook output priority 0\n{rules}}}\n}}\n")
    yield
    run("nft", "delete", "table", "ip", "cuts")


#: The faults that lose no acknowledged record with Ottla's default settings.
DECK = (kill, kill, kill_all, pause, cut_power, cut_power, isolate, cut_link, cut_all_links)
