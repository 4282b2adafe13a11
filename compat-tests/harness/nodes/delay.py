"""Delays packets, because many kernels for virtual machines lack netem.

usage: delay.py MILLISECONDS JITTER DEVICE...

Creates TUN devices, and returns each packet to its device after the delay. As with netem, jitter reorders packets.
This is a process of its own, so that a busy test adds no delay. The process ends with its standard input.
"""

import fcntl
import heapq
import os
import random
import select
import struct
import sys
import time
from contextlib import suppress

_TUNSETIFF = 0x400454CA
_IFF_TUN = 0x1
_IFF_NO_PI = 0x1000


def _create(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI))
    return device


def _serve(ms: float, jitter_ms: float, names: list[str]) -> None:
    # A wait for a processor would add to the delay of all packets.
    with suppress(PermissionError):
        os.nice(-20)
    sources = [sys.stdin, *map(_create, names)]
    print("ready", flush=True)
    waiting: list[tuple[float, int, bytes]] = []
    while True:
        timeout = max(0, waiting[0][0] - time.monotonic()) if waiting else None
        for source in select.select(sources, [], [], timeout)[0]:
            if source is sys.stdin:
                return
            due = time.monotonic() + random.uniform(ms - jitter_ms, ms + jitter_ms) / 1000
            heapq.heappush(waiting, (due, source, os.read(source, 2048)))
        while waiting and waiting[0][0] <= time.monotonic():
            _, device, packet = heapq.heappop(waiting)
            os.write(device, packet)


if __name__ == "__main__":
    _serve(float(sys.argv[1]), float(sys.argv[2]), sys.argv[3:])
