"""A proxy on a node's host that carries all TCP connections between this node and the others, as in a service mesh.

The kernel redirects the connections in both directions, so no node needs a setting. Clients connect directly.
"""

import asyncio
import os
import socket
import subprocess
import sys
from contextlib import suppress

from harness import settings
from harness.nodes.network import Network

_PORT = 15001
#: The mark of the proxy's own connections, which the kernel must not redirect again.
_MARK = 1
_SO_ORIGINAL_DST = 80
_RULES = """
table ip sidecar {{
    chain inbound {{
        type nat hook prerouting priority -100
        ip saddr {{ {peers} }} meta l4proto tcp redirect to :{port}
    }}
    chain outbound {{
        type nat hook output priority -100
        ip daddr {{ {peers} }} meta mark != {mark} meta l4proto tcp redirect to :{port}
    }}
}}
"""


class Sidecar:
    """The proxy of one host in an IPv4 network. While it is stopped, the host refuses the redirected connections."""

    def __init__(self, network: Network, node: int, slow: tuple[int, float] = (0, 0)):
        """`slow` is a port, and the seconds by which each new connection to that port is delayed."""
        self._command = [sys.executable, "-m", __name__, *map(str, slow)]
        self._namespace = network.hosts[node].namespace
        peers = ", ".join(map(network.address, network.others(node)))
        self._namespace.run("nft", "-f", "-", stdin=_RULES.format(peers=peers, port=_PORT, mark=_MARK))
        self.start()

    def start(self) -> None:
        """Starts the proxy and waits until it listens."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with self._namespace.entered():
            self._process = subprocess.Popen(self._command, cwd=settings.ROOT, **pipes)
        assert self._process.stdout.readline(), "the sidecar did not start"

    def stop(self) -> None:
        """Ends the proxy, which closes its connections."""
        self._process.communicate()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    writer.close()


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    onward = socket.socket()
    onward.setblocking(False)
    onward.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, _MARK)
    onward.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    try:
        # This is a `sockaddr_in`: the family, the port and the address.
        wanted = writer.get_extra_info("socket").getsockopt(socket.SOL_IP, _SO_ORIGINAL_DST, 16)
        target = socket.inet_ntoa(wanted[4:8]), int.from_bytes(wanted[2:4], "big")
        if target[1] == int(sys.argv[1]):
            await asyncio.sleep(float(sys.argv[2]))
        await asyncio.get_running_loop().sock_connect(onward, target)
    except OSError:
        onward.close()
        return writer.close()
    onward_reader, onward_writer = await asyncio.open_connection(sock=onward)
    await asyncio.gather(_copy(reader, onward_writer), _copy(onward_reader, writer))


async def _serve() -> None:
    await asyncio.start_server(_forward, "0.0.0.0", _PORT)
    print(flush=True)
    await asyncio.to_thread(sys.stdin.read)
    os._exit(0)


if __name__ == "__main__":
    asyncio.run(_serve())
