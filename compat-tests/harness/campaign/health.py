"""Checks that a cluster has recovered from a failure. Each check yields descriptions of the remaining problems."""

import re
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from harness.checks import metrics
from harness.disks.client import Client
from harness.nodes import view
from harness.nodes.cluster import Cluster, Node

#: The metrics that must return to 0 after a failure.
_ALARMS = ("ottla_peer_unreachable", "ottla_broker_self_fenced", "ottla_clock_expiry_paused")
#: The longest pause in seconds between two checks of a cluster that has a problem.
_LONGEST_PAUSE = 0.4


def until_well(cluster: Cluster, when: str, check: Callable[[], Iterable[str]], patience: float) -> Counter[str]:
    """Waits until a check finds no problem. Returns the seconds for which it has seen each one."""
    seen: Counter[str] = Counter()
    problems: list[str] = []
    began = time.monotonic()

    def is_well() -> bool:
        now = time.monotonic()
        problems[:] = check()
        if problems:
            time.sleep(min((now - began) / 10, _LONGEST_PAUSE))
        seen.update(dict.fromkeys(problems, time.monotonic() - now))
        return not problems

    try:
        cluster.until(f"the cluster to be well {when}", is_well, patience)
    except AssertionError as error:
        raise AssertionError(f"{error}; {'; '.join(problems[:5])}") from None
    return seen


def of_cluster(cluster: Cluster) -> Iterator[str]:
    """Yields the problems of the first check that has any. The later checks ask more nodes, and take longer."""
    for check in (of_partitions(cluster.client), of_quorum(cluster), of_nodes(cluster)):
        if problems := list(check):
            yield from problems
            return


def of_nodes(cluster: Cluster) -> Iterator[str]:
    """Each Ottla node must be ready, and its alarm metrics must be back to 0."""
    for node in cluster.nodes.values():
        if node.target != "ottla":
            continue
        status, reason = cluster.page(node, "/health/ready")
        if status != 200:
            yield f"node {node.number} is not ready: {status} {reason.strip()}"
        alarms = [line for line in cluster.page(node, "/metrics")[1].splitlines() if line.startswith(_ALARMS)]
        if not alarms:
            yield f"node {node.number} has no metrics of alarms"
        yield from (f"node {node.number} reports {line}" for line in alarms if any(metrics.parse(line).values()))


def quorum(cluster: Cluster) -> view.Quorum | None:
    """Returns the quorum as the active controller describes it."""
    return next(filter(None, map(view.quorum_of, cluster.controllers)), None)


def of_quorum(cluster: Cluster) -> Iterator[str]:
    """Each controller must be a voter with all committed records. A dynamic quorum also knows its directory."""
    seen = quorum(cluster)
    if seen is None:
        yield "no controller is active"
        return
    for node in cluster.controllers:
        if seen.voters.get(node.number, -1) < seen.high_watermark:
            yield f"controller {node.number} has not caught up: {seen}"
    if cluster.quorum == "dynamic" and seen.directories != {
        one.number: directory_id(one) for one in cluster.controllers
    }:
        yield f"the voters have other directories than the controllers: {seen}"


def directory_id(node: Node) -> str:
    """Returns the id of the directory that has the node's metadata log."""
    directory = Path(node.properties.get("metadata.log.dir", node.data))
    return re.search(r"^directory\.id=(\S+)", (directory / "meta.properties").read_text(), re.MULTILINE)[1]


def of_partitions(client: Client) -> Iterator[str]:
    """All brokers must agree that all replicas are in sync."""
    brokers = client.cluster.brokers
    views = {node.number: client.partitions(node) for node in brokers}
    if silent := [number for number, seen in views.items() if seen is None]:
        yield f"the brokers {silent} give no metadata"
        return
    first, *others = views.values()
    if any(seen.keys() != first.keys() for seen in others):
        yield "the brokers know different partitions"
    for name, state in first.items():
        if state["LeaderId"] < 0 or set(state["IsrNodes"]) != set(state["ReplicaNodes"]):
            yield f"{name} has leader {state['LeaderId']}, and {state['IsrNodes']} of {state['ReplicaNodes']} in sync"
        elif any(seen.get(name) != state for seen in others):
            yield f"the brokers disagree about {name}"


def of_balance(client: Client) -> Iterator[str]:
    """The balancer must have spread replicas and leaders evenly, and its moves must have ended."""
    yield from of_partitions(client)
    brokers = client.cluster.brokers
    states = (client.partitions(brokers[0]) or {}).values()
    replicas = Counter(number for state in states for number in state["ReplicaNodes"])
    leaders = Counter(state["LeaderId"] for state in states)
    for what, counts in {"replicas": replicas, "leaders": leaders}.items():
        shares = [counts[node.number] for node in brokers]
        if max(shares) - min(shares) > 1:
            yield f"the balancer has not spread the {what}: {shares}"
