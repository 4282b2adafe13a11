"""A long-running JVM that runs main classes one after the other, because Java starts slowly.

The JVM runs java/host/ToolHost.java. A command is one line with fields separated by spaces: the class, the standard
input, then each argument. Texts are in base64 after a `=`, so that an empty text is also a field. The response is
one line with the exit status, the standard output and the standard error.
"""

import base64
import os
import select
import subprocess
import time
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path

from harness import settings


@dataclass
class Outcome:
    """The result of a main class."""

    status: int
    out: str
    err: str

    def ok(self) -> Outcome:
        """Returns itself if the status is 0, and fails otherwise."""
        assert self.status == 0, f"exit status {self.status}\nstdout:\n{self.out}\nstderr:\n{self.err}"
        return self


def _encode(text: str) -> str:
    return "=" + base64.b64encode(text.encode()).decode()


def _decode(field: str) -> str:
    return base64.b64decode(field[1:]).decode(errors="replace")


def launch(
    version: str, main: str, *arguments: str, errors: Path | None = None, options: str = "", **streams
) -> subprocess.Popen:
    """Starts a main class of Kafka or of java/ in its own process. Its standard error is appended to the file `errors`,
    if there is one. `options` are system properties."""
    environment = {k: v for k, v in os.environ.items() if not k.startswith("KAFKA_")} | {
        "CLASSPATH": str(settings.CACHE / "java-classes")
    }
    environment["KAFKA_OPTS"] = options
    with errors.open("ab") if errors else nullcontext() as file:
        return subprocess.Popen(
            [str(settings.ROOT / "kafka/run-class"), version, main, *arguments],
            stdin=subprocess.PIPE,
            stderr=file,
            env=environment,
            **streams,
        )


#: Some tools never close their admin client, which then uses CPU time in all later tests. With more, the JVM ends.
_MAX_LEAKED_CLIENTS = 4


class Jvm:
    """A running java/host/ToolHost with the jars of one Kafka version in its class path."""

    def __init__(self, version: str, directory: Path, options: str = ""):
        self.version, self.options = version, options
        self.errors = directory / "stderr"
        self.process: subprocess.Popen | None = None

    def run(self, main: str, *arguments: str, stdin: str = "", patience: float = 120) -> Outcome:
        """Runs a main class to its end. After a timeout the JVM is killed, and the next call starts a new one."""
        if self.process is None or self.process.poll() is not None or self._is_in_another_network():
            self.close()
            self._start()
        command = " ".join([main, _encode(stdin), *map(_encode, arguments)]) + "\n"
        self.process.stdin.write(command.encode())
        status, out, err = self._line(main, patience).split(" ")
        if self._admin_clients() > _MAX_LEAKED_CLIENTS:
            self.close()
        return Outcome(int(status), _decode(out), _decode(err))

    def alone(self, main: str, *arguments: str) -> Outcome:
        """Runs a main class in a separate JVM. Use it for classes that do work in the JVM's shutdown hooks."""
        done = subprocess.run(
            [str(settings.ROOT / "kafka/run-class"), self.version, main, *arguments],
            capture_output=True,
            text=True,
            timeout=150,
        )
        return Outcome(done.returncode, done.stdout, done.stderr)

    def _admin_clients(self) -> int:
        count = 0
        tasks = Path(f"/proc/{self.process.pid}/task")
        for thread in os.listdir(tasks):
            with suppress(OSError):
                count += (tasks / thread / "comm").read_text().startswith("kafka-admin")
        return count

    def _is_in_another_network(self) -> bool:
        """True if the caller has entered or left a private network since the JVM's start."""
        return os.readlink(f"/proc/{self.process.pid}/ns/net") != os.readlink("/proc/thread-self/ns/net")

    def _start(self) -> None:
        mode = ["tools"] if self.version == settings.KAFKA_TOOLS_VERSION else []
        self.process = launch(
            self.version, "ToolHost", *mode, errors=self.errors, options=self.options, stdout=subprocess.PIPE, bufsize=0
        )

    def _line(self, main: str, patience: float) -> str:
        deadline, line = time.monotonic() + patience, b""
        while not line.endswith(b"\n"):
            left = deadline - time.monotonic()
            readable, _, _ = select.select([self.process.stdout], [], [], max(left, 0))
            piece = os.read(self.process.stdout.fileno(), 1 << 20) if readable else b""
            if not piece:
                self.close()
                what = "ended its JVM" if readable else f"did not end within {patience:.0f} s"
                raise AssertionError(f"{main} {what}\n{self.errors.read_text(errors='replace')[-2000:]}")
            line += piece
        return line.decode().rstrip("\n")

    def close(self) -> None:
        """Ends the JVM."""
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait()

    def __enter__(self) -> Jvm:
        return self

    def __exit__(self, *_) -> None:
        self.close()
