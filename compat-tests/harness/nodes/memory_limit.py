"""A limit of memory for a broker's process, as in a container: a cgroup of version 1 or 2, without swap.

The limit includes the page cache that the process fills. Only version 2 also counts the buffers of sockets.
"""

import itertools
import os
import subprocess
from pathlib import Path

from harness.nodes.broker import Broker

#: A shell script that waits for the end of its input, which also comes if the test is killed, and then kills the
#: cgroup's processes and removes it.
_GUARD = """
read
for _ in {1..1000}; do
    rmdir "$0" 2> /dev/null && exit
    kill -9 $(< "$0/cgroup.procs") 2> /dev/null
    sleep 0.1
done
exit 1
"""
_numbers = itertools.count(1)


class NoCgroups(Exception):
    """Memory cannot be limited here. The text has the reason and the remedy."""


def _parent() -> Path:
    """Returns the nearest cgroup of this process whose children can have a limit of memory."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    root = Path("/sys/fs/cgroup/memory" if "memory" in own else "/sys/fs/cgroup")
    start = root / own.get("memory", own.get("", "")).lstrip("/")
    for place in (start, *start.parents):
        controllers = place / "cgroup.subtree_control"
        if (place / "memory.limit_in_bytes").exists() or controllers.exists() and "memory" in controllers.read_text():
            return place
    raise NoCgroups("no cgroup passes on the memory controller: run on the host, or with --cgroupns host --privileged")


class MemoryLimit:
    """A cgroup with a limit in MiB. `close` kills its processes."""

    def __init__(self, megabytes: int):
        self.place = _parent() / f"ottla-compat-{os.getpid()}-{next(_numbers)}"
        try:
            self.place.mkdir()
        except OSError as error:
            raise NoCgroups(f"creating {self.place} failed ({error.strerror}): run as root") from None
        command = ["bash", "-c", _GUARD, self.place]
        self._guard = subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)
        self._is_v1 = (self.place / "memory.limit_in_bytes").exists()
        self._file("memory.limit_in_bytes", "memory.max").write_text(str(megabytes << 20))
        if (swap := self._file("memory.swappiness", "memory.swap.max")).exists():
            swap.write_text("0")

    def _file(self, v1: str, v2: str) -> Path:
        return self.place / (v1 if self._is_v1 else v2)

    def _number(self, file: Path, name: str) -> int:
        return int(dict(line.split() for line in file.read_text().splitlines())[name])

    @property
    def prefix(self) -> tuple[str, ...]:
        """Returns the command prefix that runs a command within the limit, without a process in between."""
        return ("sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(self.place))

    def apply(self, broker: Broker) -> None:
        """Lets each later start of the broker run within the limit."""
        broker.prefix = (*self.prefix, *broker.prefix)

    @property
    def kills(self) -> int:
        """Returns the number of processes that the kernel has killed for lack of memory."""
        return self._number(self._file("memory.oom_control", "memory.events"), "oom_kill")

    @property
    def peak(self) -> int:
        """Returns the highest use in bytes. The page cache alone can bring it to the limit."""
        return int(self._file("memory.max_usage_in_bytes", "memory.peak").read_text())

    @property
    def anonymous(self) -> int:
        """Returns the bytes of heaps and stacks at this moment. The kernel cannot reclaim them."""
        return self._number(self.place / "memory.stat", "rss" if self._is_v1 else "anon")

    def close(self) -> None:
        self._guard.communicate()
        assert self._guard.returncode == 0, f"{self.place} could not be removed"
