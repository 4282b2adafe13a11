"""Starts a disposable Kafka-compatible broker, which ends with this process at the latest.

with ottla.start(topics=["orders:3"]) as broker:
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
"""

import json
import os
import select
import subprocess
import sysconfig
import tempfile
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

__all__ = ["Broker", "OttlaError", "binary", "start"]

#: The number of bytes that `Broker.log` returns at most.
_MAX_LOG = 1 << 16


class OttlaError(Exception):
    """The broker has failed, or has refused a command."""


def binary() -> Path:
    """Returns the path of the `ottla` program of this package, or the one that the variable OTTLA_BIN names."""
    if named := os.environ.get("OTTLA_BIN"):
        return Path(named)
    packages = Path(__file__).absolute().parent.parent
    # These are the layouts of `pip install --target` and of a prefix such as a virtual environment.
    directories = [packages / "bin", packages.parent.parent.parent / "bin", Path(sysconfig.get_path("scripts"))]
    for directory in directories:
        if (directory / "ottla").is_file():
            return directory / "ottla"
    raise OttlaError(f"The program ottla is not in {directories[-1]}. Install the wheel again, or set OTTLA_BIN.")


def start(
    *, topics: Iterable[str] = (), nodes: int = 1, config: Mapping[str, object] | None = None, timeout: float = 60
) -> Broker:
    """Starts a broker on free ports, and returns when it accepts records.

    `topics` are created, each given as "NAME" or "NAME:PARTITIONS". `config` has broker settings for all `nodes`.
    `timeout` limits the startup and each later operation, in seconds.
    """
    arguments = [f"--nodes={nodes}"]
    arguments += [f"--topic={topic}" for topic in ([topics] if isinstance(topics, str) else topics)]
    for key, value in (config or {}).items():
        arguments.append(f"--override={key}={str(value).lower() if isinstance(value, bool) else value}")
    return Broker(arguments, timeout)


class Broker:
    """A running broker or cluster, from `start`. As a context manager, it stops at the end of the block."""

    #: The value of `bootstrap.servers` for clients.
    bootstrap_servers: str
    #: The URLs of the first node. Each is None if a setting has turned its server off.
    schema_registry_url: str | None
    console_url: str | None
    metrics_url: str | None
    #: The directory with the data, which is removed at the end.
    data_dir: Path
    #: The address of each node, by its id. Ids begin at 1.
    nodes: dict[int, str]

    def __init__(self, arguments: list[str], timeout: float) -> None:
        self._timeout = timeout
        self._output = b""
        self._final_log = ""
        command = [os.fspath(binary()), "dev", "--free-ports", "--json", "--exit-with-stdin", *arguments]
        # Unlike a pipe, a file never blocks the broker. It has no name, so it cannot be left behind.
        self._log = tempfile.TemporaryFile(buffering=0)
        # In its own session, the broker survives a signal to our process group, and can remove its data afterwards.
        self._process: Any = subprocess.Popen(
            command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, start_new_session=True
        )
        _running.add(self)
        try:
            addresses = self._response()
        except BaseException:
            self._end()
            raise
        self.bootstrap_servers = addresses["bootstrap_servers"]
        self.schema_registry_url = addresses["schema_registry_url"]
        self.console_url = addresses["console_url"]
        self.metrics_url = addresses["metrics_url"]
        self.data_dir = Path(addresses["data_dir"])
        self.nodes = {node["id"]: node["address"] for node in addresses["nodes"]}

    def __enter__(self) -> Broker:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()

    @property
    def log(self) -> str:
        """The latest warnings and errors of the broker."""
        if self._log.closed:
            return self._final_log
        size = os.fstat(self._log.fileno()).st_size
        return os.pread(self._log.fileno(), _MAX_LOG, max(0, size - _MAX_LOG)).decode(errors="replace")

    def stop(self) -> None:
        """Ends the broker and removes its data. Raises `OttlaError` if it has failed. Further calls do nothing."""
        if self in _running and self._end() != 0:
            raise self._failure(f"has failed with status {self._process.returncode}")

    def kill_node(self, node: int) -> None:
        """Kills one node of a cluster with SIGKILL."""
        self._command("kill", node)

    def stop_node(self, node: int) -> None:
        """Shuts one node of a cluster down cleanly."""
        self._command("stop", node)

    def start_node(self, node: int) -> None:
        """Starts a node again, with its data and its ports. Waits until it is ready, if most nodes are running."""
        self._command("start", node)

    def pause_node(self, node: int) -> None:
        """Suspends one node of a cluster, whose connections stay open."""
        self._command("pause", node)

    def resume_node(self, node: int) -> None:
        """Continues a suspended node."""
        self._command("resume", node)

    def _command(self, verb: str, node: int) -> None:
        if self not in _running:
            raise OttlaError("The broker has been stopped, or belongs to the parent of this process.")
        try:
            self._process.stdin.write(f"{verb} {node:d}\n".encode())
            response = self._response()
        except BaseException as error:
            # A late response would be taken for that of the next command.
            self._end()
            if isinstance(error, BrokenPipeError):
                raise self._failure("has ended") from None
            raise
        if "error" in response:
            raise OttlaError(response["error"])

    def _response(self) -> dict[str, Any]:
        deadline = time.monotonic() + self._timeout
        while b"\n" not in self._output:
            data = self._read(deadline)
            if data is None:
                raise self._failure(f"has not responded within {self._timeout} s")
            if not data:
                raise self._failure(f"has failed with status {self._process.wait()}")
            self._output += data
        line, _, self._output = self._output.partition(b"\n")
        response: dict[str, Any] = json.loads(line)
        return response

    def _read(self, deadline: float) -> bytes | None:
        """Returns the next bytes of the output, no bytes at its end, or None at the deadline."""
        poller = select.poll()
        poller.register(self._process.stdout, select.POLLIN)
        is_readable = poller.poll(max(0, deadline - time.monotonic()) * 1000)
        return os.read(self._process.stdout.fileno(), 4096) if is_readable else None

    def _end(self) -> int:
        """Ends the process, and returns its exit status."""
        # Closing the input would not be enough, because a child that C code has forked may still have the pipe.
        self._process.stdin.close()
        self._process.terminate()
        deadline = time.monotonic() + self._timeout
        while data := self._read(deadline):
            pass
        if data is None:
            self._process.kill()
        status: int = self._process.wait()
        self._final_log = self.log
        self._release()
        return status

    def _release(self) -> None:
        _running.discard(self)
        for file in (self._process.stdin, self._process.stdout, self._log):
            file.close()

    def _failure(self, what: str) -> OttlaError:
        return OttlaError(f"ottla dev {what}.\n{self.log}".rstrip())


#: The brokers that this process has started and not yet stopped.
_running: set[Broker] = set()


def _release_inherited() -> None:
    """Lets a forked child neither stop its parent's brokers, nor keep them alive by holding their input open."""
    for broker in list(_running):
        broker._release()
        # The process is not a child of this one. Polling records that, which avoids a ResourceWarning.
        broker._process.poll()


os.register_at_fork(after_in_child=_release_inherited)
