"""Network namespaces without names. Only file descriptors and processes keep them, so a killed test leaves none."""

import ctypes
import os
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

_CLONE_FS = 0x200
_CLONE_NEWNS = 0x20000
_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


class NoNetwork(Exception):
    """The network cannot be built here. The text has the reason and the remedy."""


def run(*command: str, stdin: str = "") -> str:
    """Runs a command and returns its output. Raises NoNetwork if the command fails."""
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True)
    except FileNotFoundError:
        raise NoNetwork(f"{command[0]} is not installed: run compat-tests/setup as root") from None
    if done.returncode != 0:
        raise NoNetwork(f"`{' '.join(command)}` failed: {(done.stderr or done.stdout).strip()}\n{stdin}")
    return done.stdout


def _check(result: int) -> None:
    if result != 0:
        reason = os.strerror(ctypes.get_errno())
        raise NoNetwork(f"cannot change the namespace ({reason}): run as root, or in a container with --privileged")


def _current(kind: str) -> int:
    return os.open(f"/proc/thread-self/ns/{kind}", os.O_RDONLY)


def _return_to(descriptor: int) -> None:
    _check(_libc.setns(descriptor, 0))
    os.close(descriptor)


def _create() -> int:
    home = _current("net")
    _check(_libc.unshare(_CLONE_NEWNET))
    try:
        return _current("net")
    finally:
        _return_to(home)


class Namespace:
    """A network namespace. Other processes find it at `path`."""

    def __init__(self):
        self._descriptor = _create()
        self.path = f"/proc/{os.getpid()}/fd/{self._descriptor}"

    def renew(self) -> None:
        """Puts an empty namespace at the same path."""
        fresh = _create()
        os.dup2(fresh, self._descriptor, inheritable=False)
        os.close(fresh)

    @contextmanager
    def entered(self):
        """Moves the calling thread into the namespace. Its new sockets, threads and processes stay there."""
        home = _current("net")
        _check(_libc.setns(self._descriptor, 0))
        try:
            yield
        finally:
            _return_to(home)

    def run(self, *command: str, stdin: str = "") -> str:
        """Runs a command in the namespace and returns its output."""
        with self.entered():
            return run(*command, stdin=stdin)

    def ip(self, *commands: str) -> None:
        """Runs commands of `ip`."""
        self.run("ip", "-batch", "-", stdin="".join(f"{command}\n" for command in commands))

    def tune(self, values: dict[str, int]) -> None:
        """Sets kernel parameters, by their paths below /proc/sys/net."""
        with self.entered():
            for name, value in values.items():
                Path("/proc/sys/net", name).write_text(str(value))

    def close(self) -> None:
        os.close(self._descriptor)


@contextmanager
def own_resolver(file: Path):
    """Shows the file as /etc/resolv.conf to the calling thread, and to its new threads and processes."""
    home = _current("mnt")
    _check(_libc.unshare(_CLONE_NEWNS))
    try:
        run("mount", "--make-rprivate", "/")
        run("mount", "--bind", str(file), "/etc/resolv.conf")
        _release_images(but=file)
        yield
    finally:
        directory = os.getcwd()
        # A thread that shares its working directory with other threads may not change its mount namespace.
        _check(_libc.unshare(_CLONE_FS))
        _return_to(home)
        os.chdir(directory)


def _release_images(but: Path) -> None:
    """Removes this namespace's copies of the mounts of disk tests. A copy would keep their file systems open."""
    for line in Path("/proc/thread-self/mounts").read_text().splitlines():
        device, place = line.split()[:2]
        if device.startswith("/dev/loop") and place.startswith(tempfile.gettempdir()) and not but.is_relative_to(place):
            subprocess.run(["umount", "--lazy", "--no-mtab", place], capture_output=True)
