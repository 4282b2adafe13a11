"""Distinguishes pages that a program has dropped from the page cache from those that the kernel has evicted.

A kernel with proactive reclaim (DAMON, `memory.reclaim`) evicts fresh pages although memory is free, so a read from the
disk does not prove that the broker has dropped anything. However, the kernel remembers each page that it has evicted,
while `fadvise`, `O_DIRECT` and `RWF_DONTCACHE` leave no such trace.
"""

import ctypes
import errno
import math
import mmap
import os
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.disks.disk import opened

#: The number of cachestat(2), and a flag of mmap(2), on x86 and ARM. Python has no names for them.
_CACHESTAT = 451
_MAP_LOCKED = 0x2000
_libc = ctypes.CDLL(None, use_errno=True)


class _Counts(ctypes.Structure):
    _fields_ = [(name, ctypes.c_uint64) for name in ("cached", "dirty", "writeback", "evicted", "recently_evicted")]


def _dropped_pages(descriptor: int) -> int | None:
    """Returns the number of a file's pages that are neither cached nor evicted, or None before Linux 6.5."""
    size = os.fstat(descriptor).st_size
    whole_file = (ctypes.c_uint64 * 2)(0, size)
    counts = _Counts()
    if _libc.syscall(_CACHESTAT, descriptor, whole_file, ctypes.byref(counts), 0) == 0:
        return math.ceil(size / mmap.PAGESIZE) - counts.cached - counts.evicted
    error = ctypes.get_errno()
    if error != errno.ENOSYS:
        raise OSError(error, os.strerror(error))
    return None


@contextmanager
def still_cached(files: Iterable[Path]) -> Iterator[None]:
    """Fails if a program has dropped a page of these files. Otherwise loads the evicted pages again, and locks all
    pages in memory until the block ends.

    A kernel that cannot tell the difference gets no help, because loading the pages would hide the dropped ones."""
    files = list(files)
    assert files, "there are no files to check"
    with ExitStack() as stack:
        for file in files:
            descriptor = stack.enter_context(opened(file))
            dropped = _dropped_pages(descriptor)
            assert not dropped, f"{dropped} pages of {file} were dropped from the page cache"
            if dropped is not None:
                stack.enter_context(mmap.mmap(descriptor, 0, mmap.MAP_SHARED | _MAP_LOCKED, mmap.PROT_READ))
        yield


@contextmanager
def never_dropped(files: Iterable[Path]) -> Iterator[None]:
    """Fails if a program drops a page of these files before the block ends, even if it deletes the file afterwards.

    The pages are not locked, because no program could drop them then. This checks nothing before Linux 6.5."""
    with ExitStack() as stack:
        descriptors = {file: stack.enter_context(opened(file)) for file in files}
        assert descriptors, "there are no files to check"
        yield
        for file, descriptor in descriptors.items():
            assert not _dropped_pages(descriptor), f"pages of {file} were dropped from the page cache"
