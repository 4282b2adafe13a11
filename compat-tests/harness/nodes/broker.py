"""A broker process of the chosen target: writes its properties, formats its directory, starts and stops it."""

import base64
import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from harness import settings
from harness.ports import free_port
from harness.waiting import until

STARTED = "Kafka Server started"
#: The state topic of share groups is small, and a group may have locks of 1 s.
QUICK_SHARES = {"share.coordinator.state.topic.num.partitions": "3", "group.share.min.record.lock.duration.ms": "1000"}


def cluster_id() -> str:
    """Returns a cluster id in the format of kafka-storage.sh: 16 bytes in base64url. The first letter prevents a
    leading `-`, which would look like an option."""
    return base64.urlsafe_b64encode(b"O" + os.urandom(15)).decode()[:22]


def short_sessions(protocol: str) -> dict[str, str]:
    """Returns properties with which `consumer`, `share` or `streams` groups remove a killed member after 6 s."""
    times = {"session.timeout.ms": "6000", "heartbeat.interval.ms": "500"}
    return {f"group.{protocol}.{bound}{key}": value for key, value in times.items() for bound in ("", "min.")}


class Broker:
    """One broker process with its own directory. Both targets get the same properties."""

    #: A command before each command of the broker, for example to enter a network namespace.
    prefix: tuple[str, ...] = ()
    #: The command of Ottla's binary.
    binary: tuple[str, ...] = (str(settings.OTTLA_BIN),)
    host = "127.0.0.1"
    #: With 0, Ctrl-C in a terminal does not reach the broker. The parent process then decides how the broker ends.
    process_group: int | None = None
    #: More environment variables for Kafka's process: KAFKA_HEAP_OPTS, KAFKA_JVM_OPTS.
    jvm: dict[str, str] = {}
    #: System properties in KAFKA_OPTS, for both targets.
    options = ""

    def __init__(
        self,
        directory: Path,
        overrides: dict[str, str] | None = None,
        target: str = settings.TARGET,
        version: str = settings.KAFKA_BROKER_VERSION,
    ):
        self.target, self.version = target, version
        self.directory = Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        self.port, self.controller_port = free_port(), free_port()
        self.data = self.directory / "data"
        self.config = self.directory / "server.properties"
        self.log_file = self.directory / "server.out"
        self.cluster_id = cluster_id()
        self.process: subprocess.Popen | None = None
        self.starts = 0
        #: The kind of broker at each start, with the time in seconds since 1970.
        self.kinds: list[tuple[float, str]] = []
        self.properties = self._defaults() | (overrides or {})
        self.write_config()

    def _defaults(self) -> dict[str, str]:
        return {
            "process.roles": "broker,controller",
            "node.id": "1",
            "controller.quorum.voters": f"1@127.0.0.1:{self.controller_port}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.controller_port}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "inter.broker.listener.name": "PLAINTEXT",
            "log.dirs": str(self.data),
            "offsets.topic.replication.factor": "1",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.min.isr": "1",
            "share.coordinator.state.topic.replication.factor": "1",
            "share.coordinator.state.topic.min.isr": "1",
            **QUICK_SHARES,
            # Groups form without a delay, because the tests wait for states.
            "group.initial.rebalance.delay.ms": "0",
            "group.min.session.timeout.ms": "1000",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms": "500",
        }

    def receive_telemetry(self) -> None:
        """Lets Kafka accept the metrics of clients, with java/client/TelemetryReceiver. Ottla needs no reporter.
        Call this before the start."""
        if self.target == "kafka":
            self.properties["metric.reporters"] = "org.apache.kafka.common.metrics.JmxReporter,TelemetryReceiver"
            self.jvm = self.jvm | {"CLASSPATH": str(settings.CACHE / "java-classes")}
            self.write_config()

    def write_config(self) -> None:
        """Writes `properties` to server.properties."""
        self.config.write_text("".join(f"{key}={value}\n" for key, value in self.properties.items()))

    @property
    def bootstrap(self) -> str:
        """Returns `host:port` for clients."""
        return f"{self.host}:{self.port}"

    @property
    def log(self) -> str:
        """Returns the output of all runs of the process."""
        self._await_output(seconds=3)
        return self.log_file.read_text(errors="replace") if self.log_file.exists() else ""

    def _await_output(self, seconds: float = 0.1) -> None:
        """Waits until the thread that writes Ottla's log sleeps, at most for `seconds`. Rarely, it sleeps on a lock
        while lines are left, so prefer `until` for a line at the level INFO."""
        deadline = time.monotonic() + seconds
        while self.target == "ottla" and self.thread_state("log-output") in ("R", "D") and time.monotonic() < deadline:
            time.sleep(0.001)

    def thread_state(self, name: str) -> str | None:
        """Returns the kernel's letter for the state of the first thread with this name. None if there is none."""
        with suppress(OSError):
            for thread in os.listdir(f"/proc/{self.pid}/task") if self.alive() else []:
                with suppress(OSError):
                    if rest := Path(f"/proc/{self.pid}/task/{thread}/stat").read_text().partition(f"({name}) ")[2]:
                        return rest[0]
        return None

    @property
    def pid(self) -> int:
        """Returns the id of the running process."""
        assert self.process is not None, "the broker was not started"
        return self.process.pid

    @property
    def resident(self) -> int:
        """Returns the resident memory of the running process in bytes."""
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def kind_at(self, moment: float) -> str:
        """Returns the kind of broker that ran at that time."""
        return [kind for since, kind in self.kinds if since <= moment][-1]

    def alive(self) -> bool:
        """True if the process is running."""
        return self.process is not None and self.process.poll() is None

    def command(self) -> list[str]:
        """Returns the command line that starts the broker."""
        if self.target == "ottla":
            return [*self.prefix, *self.binary, str(self.config)]
        return [*self.prefix, str(settings.ROOT / "kafka/run-class"), self.version, "kafka.Kafka", str(self.config)]

    def storage(self, *arguments: str) -> subprocess.CompletedProcess:
        """Runs the storage tool (`kafka-storage.sh` or `ottla storage`) with these arguments."""
        if self.target == "ottla":
            command = [*self.binary, "storage"]
        else:
            command = [str(settings.ROOT / "kafka/run-class"), self.version, "kafka.tools.StorageTool"]
        return subprocess.run([*command, *arguments], capture_output=True, text=True, timeout=settings.PATIENCE)

    def format(self) -> None:
        """Formats the data directory, if it is not formatted yet."""
        done = self.storage(
            "format", "--cluster-id", self.cluster_id, "--config", str(self.config), *self.format_options()
        )
        assert done.returncode == 0, f"format failed: {done.stdout}{done.stderr}"

    def format_options(self) -> list[str]:
        """Returns more options for the storage tool, besides the cluster id and the properties."""
        return []

    def spawn(self) -> subprocess.Popen:
        """Starts the process and returns at once."""
        # KAFKA_* variables of the caller's environment would also be used as properties, so they are removed.
        environment = {k: v for k, v in os.environ.items() if not k.startswith("KAFKA_")}
        if self.target == "kafka":
            environment["KAFKA_HEAP_OPTS"] = "-Xmx512m"
            environment["KAFKA_LOG4J"] = str(settings.ROOT / "kafka/server-log4j2.properties")
            environment |= self.jvm
        if self.options:
            environment["KAFKA_OPTS"] = self.options
        self.kinds.append((time.time(), self.target))
        with self.log_file.open("ab") as out:
            self.process = subprocess.Popen(
                self.command(),
                stdout=out,
                stderr=subprocess.STDOUT,
                cwd=self.directory,
                env=environment,
                process_group=self.process_group,
            )
        return self.process

    def start(self) -> Broker:
        """Formats the directory if needed, starts the broker, and waits until it has started."""
        self.begin()
        self.wait_started()
        return self

    def begin(self) -> None:
        """Formats the directory if needed and starts the broker without waiting. Nodes of a cluster may need each other
        to start."""
        if not (self.data / "meta.properties").exists():
            self.format()
        self._started_before = self.log.count(STARTED)
        self.spawn()
        self.starts += 1

    def wait_started(self, patience: float = settings.PATIENCE) -> None:
        """Waits until the broker reports that it has started."""
        process = self.process

        def started() -> bool:
            if process.poll() is not None:
                raise AssertionError(f"the broker ended with {process.returncode} while starting:\n{self.tail()}")
            return self.log.count(STARTED) > self._started_before

        until(f"{STARTED!r} in {self.log_file}", started, patience)

    def kill(self) -> None:
        """Kills the process (kill -9) and waits until it has ended."""
        self._await_output()
        self._signal(signal.SIGKILL)

    def terminate(self) -> int:
        """Sends SIGTERM and returns the exit status."""
        return self._signal(signal.SIGTERM)

    def _signal(self, number: int) -> int:
        assert self.process is not None, "the broker was not started"
        if self.process.poll() is None:
            os.kill(self.process.pid, number)
        try:
            return self.process.wait(timeout=settings.PATIENCE)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            raise AssertionError(
                f"the broker did not end {settings.PATIENCE:.0f} s after signal {number}:\n{self.tail()}"
            ) from None

    def tail(self, lines: int = 40) -> str:
        """Returns the last lines of the output."""
        return "\n".join(self.log.splitlines()[-lines:])

    def complaints(self, lines: int = 8) -> str:
        """Returns the last warnings and errors, then the very last lines."""
        printed = self.log.splitlines()
        loud = [line for line in printed if any(word in line for word in (" WARN ", " ERROR ", " FATAL ", "panicked"))]
        return "\n".join(line[:400] for line in [*loud[-lines:], "...", *printed[-3:]])

    def segments(self, topic: str, partition: int = 0) -> list[Path]:
        """Returns the segment files of a partition, oldest first."""
        try:
            return sorted((self.data / f"{topic}-{partition}").glob("*.log"))
        except FileNotFoundError:
            # The broker has renamed the directory after glob had seen it.
            return []
