"""Runs tests in several JVMs. `java/Worker.java` describes their input and output."""

import asyncio
import contextlib
import functools
import itertools
import json
import os
import signal
import subprocess
import tempfile
from collections import deque
from collections.abc import Callable
from pathlib import Path

from conformance import suite
from conformance.results import Result
from harness import settings
from harness.ports import own_share

#: The most tests in one job. A larger class is spread over several workers.
JOB_SIZE = 12

#: The timeout for one test case in seconds, after which the worker is killed. Kafka's longest timeout is 600 s.
SILENCE = 660


class Pool:
    """Hands jobs to workers, and calls `report` with each result. Without a binary, Kafka runs."""

    def __init__(self, binary: Path | None, logs: Path, size: int, report: Callable[[Result], None]):
        self.binary = binary
        self.logs = logs
        self.size = size
        self.report = report
        self.agent = suite.agent()
        self.jobs: deque[list[str]] = deque()

    async def run(self, tests: list[str]) -> None:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
        for _, group in itertools.groupby(tests, suite.class_of):
            of_class = list(group)
            # A class of Streams has one static cluster, which cannot start twice in a JVM.
            size = len(of_class) if suite.area_of(of_class[0]) == "Kafka Streams" else JOB_SIZE
            self.jobs.extend(of_class[start : start + size] for start in range(0, len(of_class), size))
        async with asyncio.TaskGroup() as tasks:
            for number in range(min(self.size, len(self.jobs))):
                tasks.create_task(self._work(number))

    async def _work(self, number: int) -> None:
        while self.jobs:
            async with self._worker(number) as worker:
                while self.jobs and await self._run_job(worker, self.jobs.popleft()):
                    pass

    async def _run_job(self, worker: asyncio.subprocess.Process, job: list[str]) -> bool:
        """Runs tests of one class. True if the worker can take another job."""
        methods = [test.rpartition(".")[2] for test in job]
        worker.stdin.write(f"{suite.class_of(job[0])} {' '.join(methods)}\n".encode())
        started = set()
        unfinished = list(job)
        while (line := await _next_line(worker)) not in ("ready\n", "spent\n", ""):
            if line.startswith("started "):
                started.add(line.split()[1])
            elif line.startswith("{"):
                result = Result(**json.loads(line))
                unfinished = [test for test in unfinished if test != result.test]
                self.report(result)
        # If a test has ended the JVM, it fails, and the tests that had not begun go to the next JVM. If the JVM has
        # ended before the first test, the class is to blame, and all of them fail.
        waiting = [test for test in unfinished if test not in started] if started else []
        for test in unfinished:
            if test not in waiting:
                self.report(Result(test, cases=0, errors=["the JVM gave no result; see worker-*.log"], seconds=0))
        if waiting:
            self.jobs.appendleft(waiting)
        return line == "ready\n"

    @contextlib.asynccontextmanager
    async def _worker(self, number: int):
        with (
            tempfile.TemporaryDirectory(prefix="conformance-", ignore_cleanup_errors=True) as scratch,
            open(self.logs / f"worker-{number}.log", "a") as log,
        ):
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log, "limit": 1 << 24}
            command = self._command(number, scratch)
            worker = await asyncio.create_subprocess_exec(*command, cwd=scratch, process_group=0, **pipes)
            try:
                yield worker
            finally:
                # The process group also contains the worker's nodes.
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(worker.pid, signal.SIGKILL)
                await worker.wait()

    def _command(self, number: int, scratch: str) -> list[str]:
        # With more ports, a client that a test has left open reaches a later cluster less often.
        first_port, last_port = settings.PORTS if _own_network() else own_share(*settings.PORTS, number, self.size)
        properties = {
            "conformance.binary": self.binary or "",
            "conformance.keys": suite.CACHE / "keys",
            "conformance.ports.first": first_port,
            "conformance.ports.count": last_port - first_port + 1,
            "file.encoding": "UTF-8",
            "java.io.tmpdir": scratch,
            # Each test with TLS writes several key stores. By default, each hashes its password 30,000 times.
            **{f"keystore.pkcs12.{use}IterationCount": 10 for use in ("certPbe", "keyPbe", "mac")},
            "log4j2.configurationFile": suite.HERE / "log4j2.properties",
        }
        return [
            *_own_network(),
            "java",
            *suite.JVM_OPTIONS,
            *["-Xms192m", "-Xmx2g", "-Xss4m", "-XX:ReservedCodeCacheSize=160m", "-XX:-UsePerfData"],
            *["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"],
            # Mockito attaches its own agent, and Kafka's libraries use native code and sun.misc.Unsafe.
            "-XX:+EnableDynamicAgentLoading",
            *["--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow"],
            "--add-opens=java.security.jgss/sun.security.krb5=ALL-UNNAMED",
            "--add-opens=java.base/java.util=ALL-UNNAMED",
            f"-javaagent:{self.agent}",
            *[f"-D{key}={value}" for key, value in properties.items()],
            *["-cp", suite.class_path(), "conformance.Worker", str(self.logs)],
        ]


async def _next_line(worker: asyncio.subprocess.Process) -> str:
    """Returns a line of the worker, or an empty text if the worker has ended or hangs."""
    try:
        return (await asyncio.wait_for(worker.stdout.readline(), SILENCE)).decode()
    except TimeoutError:
        return ""


@functools.cache
def _own_network() -> list[str]:
    """Returns the command prefix that creates a network namespace, if that is allowed. Some tests listen on all
    addresses."""
    words = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    return words if subprocess.run([*words, "true"], capture_output=True).returncode == 0 else []
