"""A private network with a host for each node, and injection of the failures that real networks have.

All packets pass a router, which drops, rejects or delays them. The clients have a host, too. The thread that creates
the network lives there until `close`, with all threads and processes that it starts. So clients need no preparation,
and the machine's own network stays untouched. This needs root, iproute2 and nftables.
"""

import itertools
import re
import subprocess
from collections.abc import Iterable
from contextlib import ExitStack, closing
from pathlib import Path

from harness.nodes.dns import Dns
from harness.nodes.host import NO_DUPLICATE_CHECK, ROUTER, Host, addresses_at
from harness.nodes.namespaces import Namespace, NoNetwork, own_resolver
from harness.programs import compiled

#: The number of the clients' host.
CLIENTS = 253
_NOWHERE = 252
#: An IPv4 address that never answers.
SILENT = addresses_at("ipv4", _NOWHERE)[0]
#: The places that hosts get when they move.
_SPARE = range(150, 250)

_ROUTING = {
    "ipv4/ip_forward": 1,
    "ipv6/conf/all/forwarding": 1,
    # Delayed packets arrive on another device than their sender's.
    "ipv4/conf/all/rp_filter": 0,
    "ipv4/conf/default/rp_filter": 0,
}
_NO_RULES = """
flush ruleset
table inet router {
    set blocked { type ifname . ifname . inet_service; flags dynamic; }
    chain faults { type filter hook forward priority 0; }
    chain firewall { type filter hook forward priority 1; }
}
"""


class Network:
    """Hosts by their numbers, which are below 150. `family` is `ipv4`, `ipv6` or `dual`."""

    def __init__(self, directory: Path, family: str = "ipv4"):
        self._directory = directory.resolve()
        self._family = family
        self._spare = itertools.cycle(_SPARE)
        self.hosts: dict[int, Host] = {}
        #: The host that has each name. A successor takes the name of an older host.
        self._owners: dict[str, Host] = {}
        self._limited: set[int] = set()
        self._parts = ExitStack()
        self._delays = ExitStack()
        try:
            self._build()
        except BaseException:
            self.close()
            raise

    def _build(self) -> None:
        self._router = self._parts.enter_context(closing(Namespace()))
        self._router.tune(_ROUTING | NO_DUPLICATE_CHECK)
        own = addresses_at(self._family, ROUTER)[0]
        self._router.ip(
            "link set lo up",
            f"address add {own} dev lo" + (" nodad" if ":" in own else ""),
            # Without these routes, the router would report unused addresses as unreachable.
            "route add blackhole 0.0.0.0/0",
            "route add blackhole ::/0",
        )
        self._nft(_NO_RULES)
        with self._router.entered():
            self.dns = self._parts.enter_context(closing(Dns(own, addresses_at(self._family, CLIENTS)[0])))
        clients = self.add(CLIENTS, "clients")
        self._parts.enter_context(clients.namespace.entered())
        self._parts.enter_context(own_resolver(clients.directory / "resolv.conf"))

    def close(self) -> None:
        """Removes the network, and returns the calling thread to its former network."""
        with self._parts:
            self._delays.close()

    # ---- hosts, names and addresses

    def add(self, number: int, short_name: str) -> Host:
        """Adds a running host, and publishes its name."""
        host = Host(self._router, self._directory / str(number), self._family, number, short_name)
        self._parts.callback(host.namespace.close)
        host.boot()
        self.hosts[number] = host
        self._owners[host.name] = host
        self._announce(host, publish=True)
        return host

    def others(self, node: int | None) -> list[int]:
        """Returns the hosts of all other nodes."""
        return [number for number in self.hosts if number not in (node, CLIENTS)]

    def name(self, node: int) -> str:
        """Returns the full name of a host."""
        return self.hosts[node].name

    def addresses(self, node: int) -> list[str]:
        """Returns the addresses of a host, IPv4 first."""
        return self.hosts[node].addresses

    def address(self, node: int) -> str:
        """Returns the first address of a host."""
        return self.addresses(node)[0]

    def prefix(self, node: int) -> tuple[str, ...]:
        """Returns the command prefix that runs a command on a host."""
        return self.hosts[node].prefix

    def move(self, node: int, publish: bool = True) -> None:
        """Gives a host new addresses. Without `publish`, the nodes still get the old ones from DNS."""
        taken = {host.place for host in self.hosts.values()}
        self._relocate({node: next(place for place in self._spare if place not in taken)}, publish)

    def swap(self, a: int, b: int, publish: bool = True) -> None:
        """Exchanges the addresses of two hosts. Without `publish`, the nodes still get the old ones from DNS."""
        self._relocate({a: self.hosts[b].place, b: self.hosts[a].place}, publish)

    def _relocate(self, places: dict[int, int], publish: bool) -> None:
        for node in places:
            self.hosts[node].release()
        for node, place in places.items():
            self.hosts[node].take(place)
            self._announce(self.hosts[node], publish)

    def _announce(self, host: Host, publish: bool) -> None:
        if self._owners[host.name] is not host:
            return
        if publish:
            self.dns.wrong.pop(host.name, None)
        else:
            self.dns.wrong.setdefault(host.name, self.dns.names[host.name])
        self.dns.names[host.name] = host.addresses

    def publish(self, node: int, addresses: list[str] | None = None) -> None:
        """Sets the addresses that nodes get for a host's name, by default its true ones. [] removes the name."""
        self.dns.wrong[self.name(node)] = self.addresses(node) if addresses is None else addresses

    def dead_name_server(self) -> None:
        """Lets each node ask a silent name server first."""
        for node in self.others(None):
            self.hosts[node].use_name_servers(_NOWHERE, ROUTER)

    def set_clock(self, node: int, seconds: float) -> None:
        """Sets the offset of a host's wall clock, also for running processes."""
        self.hosts[node].set_clock(seconds)

    def offload(self) -> None:
        """Lets new connections send up to 64 KiB as one packet, as with real network cards. That saves CPU time."""
        for host in self.hosts.values():
            host.namespace.ip("link set eth0 gso_max_segs 65535")

    # ---- network partitions

    def _nft(self, script: str) -> None:
        self._router.run("nft", "-f", "-", stdin=script)

    def _rule(self, links: Iterable[tuple[int, int]], action: str, port: int | None = None, chain="faults") -> None:
        """Applies an action to the packets from each source to its target. Rules name devices, so they stay with a
        host that moves. The star includes the devices of `delay`."""
        only = f"tcp dport {port}" if port else ""
        matches = [f'iifname "{self.hosts[a].device}*" oifname "{self.hosts[b].device}"' for a, b in links]
        self._nft("".join(f"add rule inet router {chain} {match} {only} {action}\n" for match in matches))

    def _links(self, node: int | None) -> list[tuple[int, int]]:
        """Returns both directions of the links between all nodes, or between one node and the others."""
        return [link for link in itertools.permutations(self.others(None), 2) if node is None or node in link]

    def drop(self, source: int, target: int, port: int | None = None) -> None:
        """Drops the packets from one host to another, or only those to one port."""
        self._rule([(source, target)], "drop", port)

    def reject(self, source: int, target: int, port: int | None = None) -> None:
        """Answers the packets from one host to another with a TCP reset, or only those to one port."""
        self._rule([(source, target)], "meta l4proto tcp reject with tcp reset", port)

    def reject_new(self, source: int, target: int, port: int) -> None:
        """Refuses new connections from one host to a port of another. Open connections stay open."""
        self._rule([(source, target)], "tcp flags & (syn | ack) == syn reject with tcp reset", port)

    def split(self, one: list[int], other: list[int]) -> None:
        """Drops all packets between two groups of hosts."""
        self._rule([*itertools.product(one, other), *itertools.product(other, one)], "drop")

    def cut(self, a: int, b: int) -> None:
        """Drops all packets between two hosts."""
        self.split([a], [b])

    def isolate(self, node: int, clients: bool = False) -> None:
        """Isolates a node from all others. Clients still reach it, unless `clients` is set."""
        self.split([node], self.others(node) + ([CLIENTS] if clients else []))

    def deafen(self, node: int) -> None:
        """Drops the other nodes' packets to the node. They still receive its packets."""
        self._rule([(other, node) for other in self.others(node)], "drop")

    def silence(self, node: int) -> None:
        """Drops the node's packets to the other nodes. It still receives their packets."""
        self._rule([(node, other) for other in self.others(node)], "drop")

    def reset(self, node: int) -> None:
        """Aborts the open connections between a node and the other nodes."""
        peers = " or ".join(f"dst [{address}]" for other in self.others(node) for address in self.addresses(other))
        self.hosts[node].namespace.run("ss", "--kill", "--tcp", "--numeric", "state", "established", f"( {peers} )")

    def allow_only(self, connections: Iterable[tuple[int, int, int]]) -> None:
        """Drops all attempts to connect between nodes, except for these: source, target and port."""
        self._nft("flush chain inet router firewall\n")
        for source, target, port in connections:
            self._rule([(source, target)], "accept", port, "firewall")
        refuse = "tcp flags & (syn | ack) == syn add @blocked { iifname . oifname . tcp dport } drop"
        self._rule(self._links(None), refuse, chain="firewall")

    def blocked(self) -> set[tuple[int, int, int]]:
        """Returns the attempts that `allow_only` has dropped: source, target and port."""
        listed = self._router.run("nft", "list", "set", "inet", "router", "blocked")
        return {tuple(map(int, one)) for one in re.findall(r'"h(\d+)-\d*" \. "h(\d+)-" \. (\d+)', listed)}

    # ---- bad links

    def lose(self, percent: float, node: int | None = None) -> None:
        """Drops a share of the packets in each direction, between all nodes or between one node and the others."""
        self._rule(self._links(node), f"numgen random mod 10000 < {round(percent * 100)} drop")

    def drop_large(self, node: int) -> None:
        """Drops packets of over 1000 bytes between a node and the others, as a wrong MTU does."""
        self._rule(self._links(node), "meta length > 1000 drop")

    def drop_requests(self, node: int, port: int, api_key: int) -> None:
        """Drops the other nodes' requests of one API to a port without TLS."""
        # The key follows a TCP header of 32 bytes, and the frame's length.
        self._rule([(other, node) for other in self.others(node)], f"tcp doff 8 @th,288,16 {api_key} drop", port)

    def delay(self, ms: float, jitter_ms: float = 0, node: int | None = None) -> None:
        """Delays each packet by `ms` plus or minus `jitter_ms`, between all nodes or between one node and the others.
        This replaces an earlier delay, and holds for the present addresses."""
        self._delays.close()
        devices = {f"{self.hosts[source].device}{target}": (source, target) for source, target in self._links(node)}
        command = [compiled(Path(__file__).with_name("delay.c"), "-lm"), str(ms), str(jitter_ms), *devices]
        with self._router.entered():
            relay = self._delays.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        if not relay.stdout.readline():
            raise NoNetwork("cannot delay packets: the kernel needs /dev/net/tun")
        routes = []
        for device, (source, target) in devices.items():
            routes += [f"{to} dev {device} table {self.hosts[source].table}" for to in self.addresses(target)]
        self._router.ip(*(f"link set {device} up" for device in devices), *(f"route add {one}" for one in routes))
        # The kernel needs over a second to remove the devices of seven nodes. Their routes would cut links meanwhile.
        self._delays.callback(self._router.ip, *(f"route delete {one}" for one in routes))

    def limit(self, node: int, kbit_per_s: int) -> None:
        """Limits the rate at which a host receives."""
        bucket = f"tbf rate {kbit_per_s}kbit burst 16kb latency 200ms"
        self._router.run("tc", "qdisc", "replace", "dev", self.hosts[node].device, "root", *bucket.split())
        self._limited.add(node)

    def heal(self) -> None:
        """Ends all injected failures of links, DNS and clocks. Hosts keep their present addresses."""
        self._nft(_NO_RULES)
        self._delays.close()
        self.dns.heal()
        for number, host in self.hosts.items():
            host.use_name_servers(ROUTER)
            host.set_clock(0)
            if number in self._limited and host.running:
                self._router.run("tc", "qdisc", "replace", "dev", host.device, "root", "pfifo")
        self._limited.clear()
