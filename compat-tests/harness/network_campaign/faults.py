"""The faults of the campaign. Each function begins one. `Site` ends all in the same way: it heals the network,
continues paused nodes and starts stopped nodes."""

import random
from collections.abc import Callable
from dataclasses import dataclass

from harness.nodes.cluster import Cluster, Node
from harness.nodes.network import Network

DAY = 86400


@dataclass
class Scene:
    """The place of a fault. `other` is a second node, for faults that need one."""

    cluster: Cluster
    dice: random.Random
    victim: Node
    other: Node

    @property
    def net(self) -> Network:
        return self.cluster.network

    @property
    def host(self) -> int:
        return self.victim.machine


@dataclass(frozen=True)
class Fault:
    """A kind of fault. `begin` may return details for the report."""

    begin: Callable[[Scene], str | None]
    #: False if the fault may leave no connected majority. Then partitions need a leader only afterwards.
    single: bool = True
    #: False if a node of Kafka would cause anomalies: it deletes by a wrong clock, and keeps clients that mean another.
    hits_kafka: bool = True


# ---- cuts


def _cut_link(scene: Scene) -> str:
    scene.net.cut(scene.host, scene.other.machine)
    return f"and node {scene.other.number}"


def _cut_link_one_way(scene: Scene) -> str:
    scene.net.drop(scene.host, scene.other.machine)
    return f"to node {scene.other.number}"


def _close_port(scene: Scene, close: Callable[[int, int, int], None]) -> str:
    node = scene.victim
    port = scene.dice.choice([node.port] * node.is_broker + [node.controller_port] * node.is_controller)
    for source in scene.net.others(scene.host):
        close(source, scene.host, port)
    return f"port {port}"


def _cut_between_roles(scene: Scene) -> str:
    """Cuts a broker off from all controllers, or a controller from all brokers."""
    if scene.victim.is_broker:
        for node in scene.cluster.controllers:
            scene.net.drop(scene.host, node.machine, node.controller_port)
        return "from the controllers"
    scene.net.split([scene.host], [node.machine for node in scene.cluster.brokers])
    return "from the brokers"


def _reject(scene: Scene) -> None:
    for other in scene.net.others(scene.host):
        scene.net.reject(other, scene.host)
        scene.net.reject(scene.host, other)


def _isolate_all(scene: Scene) -> None:
    for host in scene.net.others(None):
        scene.net.isolate(host)


# ---- bad links


def _lose(scene: Scene) -> str:
    percent = scene.dice.choice([2, 5, 10, 20])
    scene.net.lose(percent, scene.host)
    return f"{percent} %"


def _delay(scene: Scene) -> str:
    ms = scene.dice.choice([20, 50, 100, 200])
    scene.net.delay(ms, ms / 2, scene.host)
    return f"{ms} ms"


def noise(scene: Scene) -> None:
    """Gives all links between nodes 1 % loss, and delays from 0 to 100 ms."""
    scene.net.lose(1)
    scene.net.delay(50, 50)


# ---- machines and addresses


def _restart(scene: Scene) -> None:
    scene.victim.terminate()
    scene.victim.begin()


def _new_address(scene: Scene) -> str:
    publish = scene.dice.random() < 0.5
    scene.victim.vanish()
    scene.net.move(scene.host, publish)
    scene.victim.begin()
    return "" if publish else "with stale DNS"


def _swap_addresses(scene: Scene) -> str:
    scene.victim.kill()
    scene.other.kill()
    scene.net.swap(scene.host, scene.other.machine, publish=False)
    scene.victim.begin()
    scene.other.begin()
    return f"and node {scene.other.number}"


def _replace_machine(scene: Scene) -> None:
    scene.victim.vanish()
    scene.cluster.successor(scene.victim).begin()


# ---- DNS matters only for new connections, so each of its faults also ends connections


def _slow_dns(scene: Scene) -> str:
    scene.net.dns.delay = scene.dice.choice([0.3, 1.2, 3])
    _restart(scene)
    return f"{scene.net.dns.delay} s"


def _dead_name_server(scene: Scene) -> None:
    scene.net.dead_name_server()
    _restart(scene)


def _no_dns(scene: Scene) -> str:
    scene.net.dns.failing = True
    scene.net.dns.silent = scene.dice.random() < 0.5
    scene.net.reset(scene.host)
    return "silent" if scene.net.dns.silent else "SERVFAIL"


def _lose_name(scene: Scene) -> None:
    scene.net.publish(scene.host, [])
    scene.net.reset(scene.host)


# ---- clocks


def _step_clock(scene: Scene) -> str:
    seconds = scene.dice.choice([30 * DAY, 30 * DAY, 3600, -3600, -30 * DAY])
    scene.net.set_clock(scene.host, seconds)
    return f"by {seconds} s"


def _start_with_wrong_clock(scene: Scene) -> str:
    scene.victim.kill()
    step = _step_clock(scene)
    scene.victim.begin()
    return step


FAULTS = {
    "isolate": Fault(lambda scene: scene.net.isolate(scene.host)),
    "unplug": Fault(lambda scene: scene.net.isolate(scene.host, clients=True)),
    "deafen": Fault(lambda scene: scene.net.deafen(scene.host)),
    "silence": Fault(lambda scene: scene.net.silence(scene.host)),
    "cut-link": Fault(_cut_link),
    "one-way-link": Fault(_cut_link_one_way),
    "cut-port": Fault(lambda scene: _close_port(scene, scene.net.drop)),
    "cut-roles": Fault(_cut_between_roles),
    "reject": Fault(_reject),
    "reject-port": Fault(lambda scene: _close_port(scene, scene.net.reject)),
    "isolate-all": Fault(_isolate_all, single=False),
    "loss": Fault(_lose),
    "delay": Fault(_delay),
    "slow-link": Fault(lambda scene: scene.net.limit(scene.host, 1000)),
    "pause": Fault(lambda scene: scene.victim.pause()),
    "kill": Fault(lambda scene: scene.victim.kill()),
    "silent-death": Fault(lambda scene: scene.victim.vanish()),
    "new-address": Fault(_new_address),
    "swap-addresses": Fault(_swap_addresses, single=False, hits_kafka=False),
    "replace-machine": Fault(_replace_machine),
    "slow-dns": Fault(_slow_dns),
    "dead-name-server": Fault(_dead_name_server),
    "no-dns": Fault(_no_dns),
    "lost-name": Fault(_lose_name),
    "clock-step": Fault(_step_clock, hits_kafka=False),
    "clock-at-start": Fault(_start_with_wrong_clock, hits_kafka=False),
}
