"""Network failures: partitions, bad links, lost machines, changed addresses, DNS and clocks.

Each function injects one, and the runner ends them all in the same way: it heals the network and starts stopped nodes.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from harness.campaign.failure import Failure, Form, Needs, Scene, unless_several_nodes
from harness.campaign.failures import process

FAMILY = "network"
DAY = 86400
_BALANCER = {
    "ottla.balance.enable": "true",
    "ottla.balance.interval.ms": "1000",
    # All nodes share their disk with other programs.
    "ottla.balance.disk.limit.percent": "100",
}
_NEEDS = Needs(hosts=True, timed=True, unreliable_network=True, properties=_BALANCER)


# ---- network partitions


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
    """Isolates a broker from all controllers, or a controller from all brokers."""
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


def _noise(scene: Scene) -> None:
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


# ---- DNS matters only for new connections, so each of its failures also ends connections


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


_failure = partial(
    Failure, family=FAMILY, needs=_NEEDS, seconds=(12, 18), single=True, obstacles=(unless_several_nodes,)
)
_condition = partial(_failure, form=Form.CONDITION)
_outage = partial(_failure, form=Form.OUTAGE)

# Kafka keeps serving clients that meant to reach another broker, and deletes records according to a wrong clock.
_OWN = [
    _condition("isolate", lambda scene: scene.net.isolate(scene.host)),
    _condition("unplug", lambda scene: scene.net.isolate(scene.host, clients=True)),
    _condition("deafen", lambda scene: scene.net.deafen(scene.host)),
    _condition("silence", lambda scene: scene.net.silence(scene.host)),
    _condition("cut-link", _cut_link),
    _condition("one-way-link", _cut_link_one_way),
    _condition("cut-port", lambda scene: _close_port(scene, scene.net.drop)),
    _condition("cut-roles", _cut_between_roles),
    _condition("reject", _reject),
    _condition("reject-port", lambda scene: _close_port(scene, scene.net.reject)),
    _condition("isolate-all", _isolate_all, single=False, role=None),
    _condition("loss", _lose),
    _condition("delay", _delay),
    _condition("slow-link", lambda scene: scene.net.limit(scene.host, 1000)),
    _outage("silent-death", lambda scene: scene.victim.vanish()),
    _outage("new-address", _new_address),
    _outage("swap-addresses", _swap_addresses, single=False, hits_kafka=False),
    _outage("replace-machine", _replace_machine),
    _outage("slow-dns", _slow_dns),
    _outage("dead-name-server", _dead_name_server),
    _condition("no-dns", _no_dns),
    _condition("lost-name", _lose_name),
    _condition("clock-step", _step_clock, hits_kafka=False),
    _outage("clock-at-start", _start_with_wrong_clock, hits_kafka=False),
]
DECK = [*_OWN, *(replace(failure, family=FAMILY) for failure in (process.PAUSE, process.KILL))]
FAILURES = [*_OWN, _condition("noise", _noise, seconds=(60, 60), may_elect=False, role=None)]
