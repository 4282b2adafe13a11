"""One machine of a private network: its namespace, name, addresses, resolver and wall clock."""

import struct
from pathlib import Path

from harness.nodes.namespaces import Namespace
from harness.programs import compiled

ZONE = "ottla.test"
#: The prefixes of a host's addresses, by kind of network. The host number (`place`), from 1 to 254, completes them.
FAMILIES = {"ipv4": ["10.77.0."], "ipv6": ["fd77::"], "dual": ["10.77.0.", "fd77::"]}
#: The place of the router, which is also the name server.
ROUTER = 254
#: Without this, IPv6 addresses are unusable for their first second.
NO_DUPLICATE_CHECK = {"ipv6/conf/all/accept_dad": 0, "ipv6/conf/default/accept_dad": 0}

_ENTER = """
echo "$1" > /proc/sys/kernel/hostname
mount --bind "$2/hosts" /etc/hosts
mount --bind "$2/resolv.conf" /etc/resolv.conf
export WALL_CLOCK_OFFSET="$2/clock" LD_PRELOAD="$3"
shift 3
exec "$@"
"""


def addresses_at(family: str, place: int) -> list[str]:
    """Returns the addresses of a place in the network."""
    return [f"{start}{place}" for start in FAMILIES[family]]


def _clock_library() -> Path:
    return compiled(Path(__file__).with_name("wall_clock.c"), "-shared", "-fPIC", "-ldl")


class Host:
    """A host with a link to the router. As in a pod, only the host itself resolves its short name."""

    def __init__(self, router: Namespace, directory: Path, family: str, number: int, short_name: str):
        self._router = router
        self._family = family
        self._short_name = short_name
        self.name = f"{short_name}.{ZONE}"
        #: The router's end of the link.
        self.device = f"h{number}-"
        #: The routing table that the router tries first for this host's packets.
        self.table = 1000 + number
        for version in ("-4", "-6"):
            router.run("ip", version, "rule", "add", "iif", self.device, "table", str(self.table))
        self.place = number
        self.running = False
        self.namespace = Namespace()
        self.directory = directory
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "clock").write_bytes(bytes(8))
        self.use_name_servers(ROUTER)

    @property
    def addresses(self) -> list[str]:
        return addresses_at(self._family, self.place)

    @property
    def prefix(self) -> tuple[str, ...]:
        """Returns the command prefix that runs a command on this host, without a process in between."""
        # The host follows the unmounts of shared mounts. Its copy of another node's disk would outlive a power failure.
        unshare = ("unshare", "--uts", "--mount", "--propagation", "slave")
        enter = ("nsenter", f"--net={self.namespace.path}", *unshare, "sh", "-ec", _ENTER, "-")
        return (*enter, self._short_name, str(self.directory), str(_clock_library()))

    def boot(self) -> None:
        """Connects the host to the router, unless the host is running."""
        if self.running:
            return
        self.running = True
        self.namespace.tune(NO_DUPLICATE_CHECK)
        self._router.ip(
            f"link add {self.device} type veth peer name eth0 netns {self.namespace.path}",
            *(f"address add {address} dev {self.device}" for address in addresses_at(self._family, ROUTER)),
            f"link set {self.device} up",
        )
        # With segmentation offload, the router would lose up to 64 KiB as one packet.
        self.namespace.ip("link set lo up", "link set eth0 gso_max_segs 1 up")
        self.take(self.place)

    def power_off(self) -> None:
        """Removes the link, so that no peer hears of the host's sockets again."""
        self.running = False
        self._router.ip(f"link delete {self.device}")
        self.namespace.renew()

    def release(self) -> None:
        """Releases the addresses."""
        if self.running:
            self._router.ip(*(f"route delete {address} dev {self.device}" for address in self.addresses))
            self.namespace.ip("address flush dev eth0 scope global")

    def take(self, place: int) -> None:
        """Takes the addresses of a free place."""
        self.place = place
        own = "".join(f"{address} {self.name} {self._short_name}\n" for address in self.addresses)
        (self.directory / "hosts").write_text(f"127.0.0.1 localhost\n{own}")
        if not self.running:
            return
        for address, gateway in zip(self.addresses, addresses_at(self._family, ROUTER)):
            self.namespace.ip(
                f"address add {address} dev eth0",
                f"route replace {gateway} dev eth0",
                f"route replace default via {gateway}",
            )
            self._router.ip(f"route add {address} dev {self.device}")

    def use_name_servers(self, *places: int) -> None:
        """Writes resolv.conf. Running processes read it again at their next lookup."""
        text = "".join(f"nameserver {addresses_at(self._family, place)[0]}\n" for place in places)
        file = self.directory / "resolv.conf"
        if not file.exists() or file.read_text() != text:
            file.write_text(text)

    def set_clock(self, seconds: float) -> None:
        """Sets the offset of the wall clock. The times that the kernel gives to files stay true."""
        # Processes have mapped the file, so it must keep its size.
        with (self.directory / "clock").open("r+b") as file:
            file.write(struct.pack("q", round(seconds * 1e9)))
