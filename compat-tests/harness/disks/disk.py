"""Real file systems in image files, which can lose power, refuse writes, hang and fill.

A power failure is simulated by the shutdown ioctl without a flush of the journal. Only data that has reached the device
stays. A drive that reorders or tears writes in its own cache is not modeled. The disks need root and loop devices.
"""

import ctypes
import fcntl
import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.waiting import until

#: The size of an image in MiB, and the command that formats it. XFS refuses less than 300 MiB.
FILE_SYSTEMS = {"ext4": (128, ("mkfs.ext4", "-q", "-b", "4096")), "xfs": (300, ("mkfs.xfs", "-q"))}
#: EXT4_IOC_SHUTDOWN, which is also XFS_IOC_GOINGDOWN, and its flag NOLOGFLUSH.
_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, 2
_CLONE_FS, _CLONE_NEWNS, _SYNC_FILE_RANGE_WRITE = 0x200, 0x20000, 2
#: The longest freeze in seconds. Then the file system thaws, even if the test itself waits for the disk.
_LONGEST_FREEZE = 600
_libc = ctypes.CDLL(None, use_errno=True)


class NoDisks(Exception):
    """Image files cannot be mounted here. The text has the reason and the remedy."""


def _environment() -> dict[str, str]:
    # The tools are in sbin, which is not in every PATH.
    return os.environ | {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}


def _attempt(*command: str | Path) -> subprocess.CompletedProcess:
    return subprocess.run(command, capture_output=True, text=True, env=_environment())


def run(*command: str | Path) -> None:
    """Runs a tool, which must succeed."""
    done = _attempt(*command)
    assert done.returncode == 0, f"`{' '.join(map(str, command))}` failed: {done.stderr.strip()}"


@contextmanager
def opened(path: Path | str, flags: int = os.O_RDONLY) -> Iterator[int]:
    """Keeps a file descriptor open until the block ends."""
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def private_mounts() -> Iterator[None]:
    """Moves this thread into a mount namespace of its own, with the threads and processes that it starts meanwhile.
    The kernel removes the mounts with the last of them, also after a crash."""
    remedy = "run as root, or in a container with --privileged"
    if os.geteuid() != 0:
        raise NoDisks(f"file systems in image files need root: {remedy}")
    if (free := _attempt("losetup", "--find")).returncode != 0 or not Path(free.stdout.strip()).exists():
        raise NoDisks(f"there is no free loop device: load the kernel module `loop`, and {remedy}")
    with opened("/proc/thread-self/ns/mnt") as outside:
        directory = os.getcwd()
        if _libc.unshare(_CLONE_NEWNS) != 0:
            raise NoDisks(f"creating a mount namespace failed ({os.strerror(ctypes.get_errno())}): {remedy}")
        try:
            run("mount", "--make-rprivate", "/")
            yield
        finally:
            # A thread can only change its namespace while it shares its working directory with no other thread.
            returned = _libc.unshare(_CLONE_FS) == 0 and _libc.setns(outside, _CLONE_NEWNS) == 0
            assert returned, f"leaving the mount namespace failed: {os.strerror(ctypes.get_errno())}"
            os.chdir(directory)


def persist(path: Path) -> None:
    """Syncs one file, or the names in one directory. The kernel may do that at any time, and in any order."""
    with opened(path) as descriptor:
        os.fsync(descriptor)


def write_back(file: Path) -> None:
    """Starts to write a file's pages, as the kernel does in the background. A failure is left for the next sync."""
    with opened(file) as descriptor:
        _libc.sync_file_range(descriptor, ctypes.c_int64(0), ctypes.c_int64(0), _SYNC_FILE_RANGE_WRITE)


class Disk:
    """A file system at `place`. Its sparse image is in a tmpfs beside it. Use it within `private_mounts`."""

    def __init__(self, place: Path, file_system: str):
        self.place, self.file_system = place, file_system
        self.memory = place.with_name(f"{place.name}-device")
        self.image = self.memory / "image"
        self.megabytes, self._mkfs = FILE_SYSTEMS[file_system]
        self._reserved = False
        #: Restores the settings of the loop device, which outlive the mount.
        self._refusal = ExitStack()

    def create(self) -> None:
        """Formats and mounts the empty file system."""
        self.place.mkdir()
        self._create_device()
        self.image.touch()
        os.truncate(self.image, self.megabytes << 20)
        run(*self._mkfs, self.image)
        self._mount()
        shutil.rmtree(self.place / "lost+found", ignore_errors=True)
        self.sync()

    def _create_device(self) -> None:
        self.memory.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={self.megabytes + 1}m", "tmpfs", self.memory)

    def _mount(self) -> None:
        # Without `noinit_itable`, ext4 fills its inode tables in the background.
        options = "loop,noinit_itable" if self.file_system == "ext4" else "loop"
        done = _attempt("mount", "-t", self.file_system, "-o", options, self.image, self.place)
        if "unknown filesystem type" in done.stderr:
            raise NoDisks(f"the kernel has no {self.file_system}: load its module")
        assert done.returncode == 0, f"mounting {self.image} failed: {done.stderr.strip()}"

    def sync(self) -> None:
        """Writes everything to the device."""
        with opened(self.place) as descriptor:
            assert _libc.syncfs(descriptor) == 0, f"syncing {self.place} failed: {os.strerror(ctypes.get_errno())}"

    def cut(self) -> None:
        """Simulates a power failure: drops all that has not reached the device. The file system fails all access until
        `remount`."""
        # On a plain directory, the ioctl would stop the machine's own file system.
        assert os.path.ismount(self.place), f"{self.place} is not mounted"
        with opened(self.place) as descriptor:
            fcntl.ioctl(descriptor, _SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))

    def remount(self) -> None:
        """Forgets the page cache and replays the journal, like a boot. No process may use the disk."""
        unmount(self.place)
        self._mount()

    def refuse_writes(self) -> None:
        """Lets the device fail writes to free blocks, so that syncs of new data fail. The journal still works.

        Free blocks are holes in the image, and the tmpfs gets no free space to fill them."""
        if not self._reserved:
            run("fallocate", "--length", f"{self.megabytes}MiB", self.image)
            self._reserved = True
        run("fstrim", self.place)
        # XFS does not wait for its discards. Later ones would free space again.
        device = self.place.stat().st_dev
        loop = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}")
        until(f"the discards on {self.place}", lambda: (loop / "inflight").read_text().split() == ["0", "0"])
        # A loop device reports a partial write as a success. Requests of one block fail as a whole, or not at all.
        limit = loop / "queue" / "max_sectors_kb"
        self._refusal.callback(limit.write_text, limit.read_text())
        limit.write_text("4")
        shrink = lambda: _attempt("mount", "-o", f"remount,size={shutil.disk_usage(self.memory).used}", self.memory)
        until(f"{self.memory} to be full", lambda: shrink().returncode == 0)

    def accept_writes(self) -> None:
        """Ends `refuse_writes`. The page cache stays, unless the file system has shut down and needs a new mount."""
        run("mount", "-o", f"remount,size={self.megabytes + 1}m", self.memory)
        self._refusal.close()
        probe = self.place / "probe"
        try:
            probe.touch()
            persist(probe)
        except OSError:
            self.remount()
        probe.unlink(missing_ok=True)

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Lets all writes hang until the block ends. A process that waits for the disk cannot be killed meanwhile.

        Another process thaws the file system when its input ends, so also if this one is killed."""
        # On a plain directory, the command would freeze the machine's own file system.
        assert os.path.ismount(self.place), f"{self.place} is not mounted"
        script = f'trap "" PIPE TERM; fsfreeze -f "$0" || exit; echo; read -t {_LONGEST_FREEZE}; fsfreeze -u "$0"'
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        command = ["bash", "-c", script, self.place]
        with subprocess.Popen(command, env=_environment(), start_new_session=True, **pipes) as guard:
            assert guard.stdout.readline(), f"freezing {self.place} failed"
            yield
        assert guard.returncode == 0, f"thawing {self.place} failed"

    @contextmanager
    def filled(self) -> Iterator[None]:
        """Lets another file take all free space until the block ends. The file leaves the reserve alone, which a broker
        may free before the file is complete."""
        free = (found := os.statvfs(self.place)).f_bfree * found.f_frsize
        filler, size, step = self.place / "filler", 0, self.megabytes << 20
        with opened(filler, os.O_WRONLY | os.O_CREAT) as descriptor:
            while (step := min(step, free - size)) >= 4096:
                try:
                    os.posix_fallocate(descriptor, size, step)
                    size += step
                except OSError:
                    step //= 2
        yield
        filler.unlink()

    def close(self) -> None:
        """Unmounts the disk, which frees its image and its loop device. Only empty directories are removed."""
        self._refusal.close()
        for place in (self.place, self.memory):
            unmount(place)
            if place.exists():
                place.rmdir()


class LayeredDisk(Disk):
    """A disk whose image is in another file system. A freeze stops its device, but not its page cache."""

    def _create_device(self) -> None:
        self._below = Disk(self.memory, "ext4")
        self._below.megabytes = 2 * self.megabytes
        self._below.create()

    def frozen(self):
        return self._below.frozen()

    def close(self) -> None:
        super().close()
        Disk(self.memory, "ext4").close()


def _is_mounted(place: Path) -> bool:
    """True if the mount table has the place. After a power failure, XFS even fails `stat`."""
    listed = os.path.realpath(place.parent).replace(" ", r"\040") + f"/{place.name}"
    return any(line.split()[1] == listed for line in Path("/proc/thread-self/mounts").read_text().splitlines())


def unmount(place: Path) -> None:
    """Unmounts the place as soon as no process uses it."""
    until(f"{place} to be unmounted", lambda: not _is_mounted(place) or _attempt("umount", place).returncode == 0)
