"""Reads statistics about processes and the machine from Linux."""

import ctypes
import os
import platform
import re
import resource
import select
import signal
import subprocess
import tempfile
import time
from pathlib import Path

#: The parent of all data directories.
DIRECTORY = os.environ.get("BENCH_DIR") or tempfile.gettempdir()
_PIDFD_OPEN = 434
_libc = ctypes.CDLL(None, use_errno=True)


def cpu(pid: int) -> float:
    """Returns the user and system seconds of a process. Ended threads count, too."""
    # This is the id of the process's CPU clock, as clock_getcpuclockid(3) returns it.
    return time.clock_gettime(~pid << 3 | 2)


def read_from_disks(pid: int) -> int:
    """Returns the bytes that a process has read from disks, including readahead. Reads from the page cache do not
    count."""
    return int(re.search(r"^read_bytes: (\d+)", Path(f"/proc/{pid}/io").read_text(), re.MULTILINE)[1])


def kill(pid: int, number: int = signal.SIGKILL) -> None:
    """Sends a signal to any process, and returns as soon as the process has ended."""
    # conda-forge builds Python without `os.pidfd_open`.
    process = _libc.syscall(_PIDFD_OPEN, pid, 0)
    if process < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    os.kill(pid, number)
    select.select([process], [], [])
    os.close(process)


def stolen() -> float:
    """Returns the CPU steal time in seconds, which the host has given to other virtual machines."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")


def sync() -> None:
    """Writes the dirty pages of the file system that has the data directories."""
    subprocess.run(["sync", "--file-system", DIRECTORY], check=True)


def allow_many_files() -> None:
    """Raises the limit of open files to its maximum, also for the processes that start later."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def drop_caches() -> bool:
    """Empties the page cache. False without the permission."""
    os.sync()
    try:
        Path("/proc/sys/vm/drop_caches").write_text("1")
    except OSError:
        return False
    return True


def machine() -> str:
    """Returns the processors, the memory, the kernel and the file system."""
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    files = subprocess.check_output(["df", "--output=fstype", DIRECTORY], text=True).split()[-1]
    processors = f"{len(os.sched_getaffinity(0))} x {model[1] if model else platform.machine()}"
    return f"{processors}, {memory:.0f} GiB, Linux {'.'.join(platform.release().split('.')[:2])}, {files}"
