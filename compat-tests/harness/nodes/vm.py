"""Runs Ottla under Debian's kernel in QEMU. Tests of kTLS need that, because many machines have a kernel without it."""

import os
import re
import shutil
import socket
import subprocess
from pathlib import Path

from harness import settings
from harness.nodes.broker import Broker
from harness.nodes.certificates import CA, key_store, trust_store
from harness.ports import free_port

#: Modules for the network card, for TLS and for its ciphers. The kernel loads the ciphers when it needs them.
_MODULES = [
    "crypto/*",
    "arch/x86/crypto/*",
    "lib/**/*",
    "net/tls/*",
    "net/core/*",
    "drivers/virtio/*",
    "drivers/net/*virtio*",
    "drivers/net/*failover*",
]

_INIT = """#!/bin/busybox sh
/bin/busybox --install -s
mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t devtmpfs dev /dev
depmod && modprobe virtio_pci; modprobe -a virtio_net tls; modprobe -q aesni_intel
ip link set lo up && ip link set eth0 up && ip address add 10.0.2.15/24 dev eth0
nc -ll -p {status} -e cat /proc/net/tls_stat /proc/stat &
/ottla {config}
poweroff -f
"""


class VirtualBroker(Broker):
    """A broker in a virtual machine, with a copy of its directory. Clients reach all its listeners at 127.0.0.1."""

    def command(self) -> list[str]:
        self.status_port = free_port()
        self.properties["listeners"] = self.properties["listeners"].replace(self.host, "0.0.0.0")
        self.write_config()
        ports = [self.status_port, *re.findall(r":(\d+)", self.properties["listeners"])]
        forwards = "".join(f",hostfwd=tcp:{self.host}:{port}-:{port}" for port in ports)
        kernel, files = self._boot_files()
        # Without KVM, QEMU emulates the processor. `restrict` keeps the machine away from other networks.
        return [
            "qemu-system-x86_64",
            "-accel",
            "tcg",
            "-cpu",
            "max",
            "-m",
            "1536",
            "-nodefaults",
            "-display",
            "none",
            "-no-reboot",
            "-chardev",
            "file,id=log,path=/dev/stdout,append=on",
            "-serial",
            "chardev:log",
            "-nic",
            f"user,model=virtio-net-pci,restrict=on{forwards}",
            "-kernel",
            str(kernel),
            "-initrd",
            str(files),
            "-append",
            "console=ttyS0 quiet panic=-1 no_timer_check cryptomgr.notests mitigations=off",
        ]

    def _boot_files(self) -> tuple[Path, Path]:
        """Returns the kernel, and an archive with all files of the machine."""
        work = self.directory.with_name(f"{self.directory.name}-machine")
        package, root = work / "package", work / "root"
        for name in ("proc", "sys", "dev", "sbin", "usr/bin", "usr/sbin"):
            (root / name).mkdir(parents=True, exist_ok=True)
        subprocess.run(["dpkg-deb", "--extract", settings.KERNEL_PACKAGE, package], check=True)
        (modules,) = package.glob("**/lib/modules/*/kernel")
        self.release = tuple(int(number) for number in re.findall(r"\d+", modules.parent.name)[:2])
        inside = Path("lib/modules", modules.parent.name, "kernel")
        files = {
            inside / file.relative_to(modules): file
            for pattern in _MODULES
            for file in modules.glob(pattern)
            if file.is_file()
        }
        for name, program in {"ottla": settings.OTTLA_BIN, "bin/busybox": shutil.which("busybox")}.items():
            libraries = subprocess.run(["ldd", program], capture_output=True, text=True).stdout
            files |= {name: program} | {library[1:]: library for library in re.findall(r"/\S+", libraries)}
        for name, source in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, root / name)
        shutil.copytree(self.directory, root / self.directory.relative_to("/"), dirs_exist_ok=True)
        (root / "init").write_text(_INIT.format(status=self.status_port, config=self.config))
        os.chmod(root / "init", 0o755)
        subprocess.run("find . | cpio --quiet --create --format=newc > ../files", shell=True, cwd=root, check=True)
        kernel = shutil.copy(next(package.glob("**/vmlinuz*")), work / "kernel")
        shutil.rmtree(root)
        shutil.rmtree(package)
        return kernel, work / "files"

    def _status(self) -> dict[str, list[int]]:
        with socket.create_connection((self.host, self.status_port), timeout=settings.PATIENCE) as connection:
            lines = connection.makefile().read().splitlines()
        return {name: [int(value) for value in values] for name, *values in map(str.split, lines)}

    def encrypted_connections(self) -> int:
        """Returns the number of connections that the kernel has got a key for."""
        return self._status()["TlsTxSw"][0]

    def busy_seconds(self) -> float:
        """Returns the processor time of the machine's programs and kernel."""
        user, nice, system, _idle, _waiting, interrupts, deferred, *_ = self._status()["cpu"]
        return (user + nice + system + interrupts + deferred) / 100


def with_tls(directory: Path, suites: dict[str, str], overrides: dict[str, str] | None = None):
    """Returns a broker that is not started, its CA, and the addresses of its listeners with TLS.
    `suites` has the cipher suite of each listener."""
    broker = VirtualBroker(directory, {"ottla.tail.cache.bytes": "0", **(overrides or {})})
    ca = CA(broker.directory / "ca")
    addresses = {name: f"{broker.host}:{free_port()}" for name in suites}
    for name, address in addresses.items():
        for key in ("listeners", "advertised.listeners"):
            broker.properties[key] += f",{name}://{address}"
        broker.properties["listener.security.protocol.map"] += f",{name}:SSL"
        broker.properties[f"listener.name.{name.lower()}.ssl.cipher.suites"] = suites[name]
    broker.properties |= key_store(ca.issue("server")) | trust_store(ca)
    broker.write_config()
    return broker, ca, addresses
