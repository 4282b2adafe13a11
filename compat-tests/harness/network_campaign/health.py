"""Finds the remains of a fault in a cluster. Each check yields descriptions, and nothing if all is well."""

from collections import Counter
from collections.abc import Iterator

from harness.checks import metrics
from harness.disks.client import Client
from harness.nodes import view
from harness.nodes.cluster import Cluster

#: The metrics that must return to 0 after a fault.
_ALARMS = ("ottla_peer_unreachable", "ottla_broker_aside", "ottla_clock_expiry_paused")


def of_nodes(cluster: Cluster) -> Iterator[str]:
    """Each node of Ottla must be ready, and must have ended its alarms."""
    for node in cluster.nodes.values():
        if node.target != "ottla":
            continue
        status, reason = node.page("/health/ready")
        if status != 200:
            yield f"node {node.number} is not ready: {status} {reason.strip()}"
        alarms = [line for line in node.page("/metrics")[1].splitlines() if line.startswith(_ALARMS)]
        if not alarms:
            yield f"node {node.number} has no metrics of alarms"
        yield from (f"node {node.number} reports {line}" for line in alarms if any(metrics.parse(line).values()))


def quorum(cluster: Cluster) -> view.Quorum | None:
    """Returns the quorum as the active controller describes it."""
    return next(filter(None, map(view.quorum_of, cluster.controllers)), None)


def of_quorum(cluster: Cluster) -> Iterator[str]:
    """Each controller must be a voter with all committed records."""
    seen = quorum(cluster)
    if seen is None:
        yield "no controller is active"
        return
    for node in cluster.controllers:
        if seen.voters.get(node.number, -1) < seen.high_watermark:
            yield f"controller {node.number} has not caught up: {seen}"


def of_partitions(client: Client) -> Iterator[str]:
    """All brokers must agree that all replicas are in sync."""
    brokers = client.cluster.brokers
    views = {node.number: client.partitions(node) for node in brokers}
    if silent := [number for number, seen in views.items() if not seen]:
        yield f"the brokers {silent} give no metadata"
        return
    first, *others = views.values()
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
