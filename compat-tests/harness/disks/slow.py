"""A real file system on a device with the latency and the limits of a network disk. The device counts its work.

A loop device reads and writes one file of FUSE, which `slow_device.c` serves. If the test is killed, that process ends,
and the kernel removes the mounts and frees the loop device. No setting of the loop device is changed for good.
"""

import ctypes
import math
import os
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from harness import settings
from harness.disks.disk import Disk, NoDisks, opened, run, unmount
from harness.programs import compiled

#: The limits of a usual disk in a cloud, such as Amazon's gp3.
CLOUD = {"ms": 2, "mb_per_s": 125, "iops": 3000}
#: The longest time in seconds for which requests are blocked. After it the device resumes, because a test that waits
#: for it cannot even be killed.
_LONGEST_HOLD = 1.5 * settings.PATIENCE
#: The mount namespace in which this process began.
_OUTSIDE = os.open("/proc/thread-self/ns/mnt", os.O_RDONLY)
_libc = ctypes.CDLL(None, use_errno=True)


class Work(NamedTuple):
    """Requests that have reached the device, also for the file system's own blocks. Each 256 KiB of a request count as
    one read or write. Syncs cause flushes, and concurrent syncs may share one."""

    reads: int
    read_bytes: int
    writes: int
    written_bytes: int
    flushes: int


class SlowDisk(Disk):
    """A disk that is fast until `limit`. Its image takes memory for each block that was ever written."""

    def __init__(self, place: Path, file_system: str = "ext4", megabytes: int = 1024):
        super().__init__(place, file_system)
        self.megabytes = megabytes
        self._server: subprocess.Popen | None = None
        self._asking = threading.Lock()
        self._taken = Work(0, 0, 0, 0, 0)

    def _mount(self) -> None:
        if not self._server:
            self._serve_image()
        super()._mount()
        device = self.place.stat().st_dev
        name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve().name
        # Otherwise the loop device would wait for each request before it sends the next.
        run("losetup", "--direct-io=on", f"/dev/{name}")

    def _serve_image(self) -> None:
        """Covers the image with the file of FUSE."""
        remedy = "load the kernel module `fuse`, and run as root, or in a container with --privileged"
        if not os.access("/dev/fuse", os.W_OK):
            raise NoDisks(f"slow disks need /dev/fuse: {remedy}")
        program = compiled(Path(__file__).with_name("slow_device.c"), "-lm")
        with opened("/dev/fuse", os.O_RDWR | os.O_NONBLOCK) as fuse, opened(self.image, os.O_RDWR) as image:
            options = f"fd={fuse},rootmode=100000,user_id=0,group_id=0".encode()
            if _libc.mount(b"slow", bytes(self.image), b"fuse", ctypes.c_ulong(0), options) != 0:
                raise NoDisks(f"mounting FUSE failed ({os.strerror(ctypes.get_errno())}): {remedy}")
            shared = (fuse, image, _OUTSIDE)
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            command = [program, *map(str, shared)]
            self._server = subprocess.Popen(command, pass_fds=shared, start_new_session=True, **pipes)

    def _ask(self, command: str) -> list[int]:
        with self._asking:
            print(command, file=self._server.stdin, flush=True)
            answer = self._server.stdout.readline()
        assert answer, f"the device of {self.place} has ended"
        return [int(number) for number in answer.split()]

    def limit(self, ms: float = 0, mb_per_s: float = math.inf, iops: float = math.inf) -> None:
        """Sets the latency of each request, and the limits that reads and writes share. Requests overlap. Without
        arguments, the disk is fast again."""
        self._ask(f"limit {ms / 1000} {mb_per_s * 1e6} {iops}")

    def take(self) -> Work:
        """Returns the work since the last call."""
        before = self._taken
        self._taken = Work(*self._ask("count")[:5])
        return Work(*(total - earlier for total, earlier in zip(self._taken, before)))

    @contextmanager
    def held(self, reads: bool = True, writes: bool = True) -> Iterator[None]:
        """Blocks these kinds of requests in the device until the `with` block ends. The page cache still works."""
        self._ask(f"hold {reads * _LONGEST_HOLD} {writes * _LONGEST_HOLD}")
        try:
            yield
        finally:
            self._ask("hold 0 0")

    @property
    def waiting_reads(self) -> int:
        """Returns the number of read requests that have reached the device, and have not ended."""
        return self._ask("count")[5]

    @property
    def waiting_writes(self) -> int:
        """Returns the number of write requests that have reached the device, and have not ended."""
        return self._ask("count")[6]

    def forget(self, pattern: str = "**/*.log") -> None:
        """Syncs the disk, and drops these files from the page cache."""
        self.sync()
        for file in self.place.glob(pattern):
            # A running broker may delete the file.
            with suppress(FileNotFoundError), opened(file) as descriptor:
                os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)

    @property
    def pid(self) -> int:
        """Returns the id of the process that serves the device."""
        return self._server.pid

    def close(self) -> None:
        if self._server:
            self.limit()
            unmount(self.place)
            unmount(self.image)
            self._server.communicate()
            self._server = None
        super().close()
