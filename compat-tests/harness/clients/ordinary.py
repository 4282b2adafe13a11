"""Ordinary applications: a producer, a transactional producer and a group consumer with each of the three clients.

The clients have their default settings, except that consumers begin at the earliest offset and producers choose their
partitions. librdkafka also has a producer with acks=1. An application handles errors as its client's manual says, but
never replaces its client. So an application that works again shows that its client has recovered by itself.

Each client has a program: this module, java/client/Ordinary.java and go/ordinary.go.

- The arguments are a topic with three partitions, `bootstrap.servers=...` and `application=CLIENT`. With `acks=1`,
  the producers without transactions use that setting. With `padding=N`, each record has a header of N random bytes.
  Java also takes `metadata.cluster.check.enable`.
- A producer sends a record to each partition four times a second, and a transactional one once a second. A value is
  `APPLICATION PARTITION MILLISECONDS`. The application never sends a value again, although its client may.
- The program prints the lines `acked VALUE`, `read VALUE` and `error APPLICATION TEXT`. It ends with its input.
"""

import os
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress

from confluent_kafka import Consumer, KafkaException, Producer

from harness import settings
from harness.checks.harm import Report
from harness.clients.member import CLIENTS, start_program
from harness.waiting import until

PARTITIONS = 3
APPLICATIONS = [
    "librdkafka-acks-1",
    *(f"{client}-{role}" for client in CLIENTS for role in ("producer", "transactions", "consumer")),
]


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


class Applications:
    """The running programs and their reports so far. Use: `with Applications(...) as applications:`."""

    def __init__(self, bootstrap: str, topic: str, *options: str, clients: Sequence[str] = CLIENTS):
        self._clients = clients
        self._arguments = [topic, f"bootstrap.servers={bootstrap}", *options]
        #: The name of the phase to which new reports belong.
        self.phase = "start"
        self.reports: list[Report] = []
        #: The time of the newest value that each application has written to each partition, or read from it.
        self._newest: dict[tuple[str, int], int] = {}
        self._programs: list[tuple[subprocess.Popen, threading.Thread]] = []

    def __enter__(self) -> Applications:
        self.start()
        return self

    def __exit__(self, *_) -> None:
        for process, _ in self._programs:
            process.kill()
            process.wait()

    def start(self) -> None:
        """Starts the programs, each time with the same group ids and transactional ids."""
        for client in self._clients:
            process = start_program(client, "Ordinary", __name__, [*self._arguments, f"application={client}"])
            listener = threading.Thread(target=self._listen, args=(client, process), daemon=True)
            listener.start()
            self._programs.append((process, listener))

    def stop(self) -> None:
        """Lets the programs close their clients. A program that does not end is killed, and counts as an error."""
        for process, _ in self._programs:
            process.stdin.close()
        for client, (process, listener) in zip(self._clients, self._programs):
            with suppress(subprocess.TimeoutExpired):
                process.wait(settings.PATIENCE)
            process.kill()
            listener.join()
            if status := process.wait():
                self.note("error", client, f"the program ended with the status {status}")
        self._programs.clear()

    def note(self, kind: str, application: str, text: str = "") -> None:
        """Records a report for the current phase."""
        self.reports.append(Report(self.phase, kind, application, text))

    def _listen(self, client: str, process: subprocess.Popen) -> None:
        for line in process.stdout:
            kind, text = line.rstrip("\n").split(" ", 1)
            application = f"{client}-consumer" if kind == "read" else text.split()[0]
            self.note(kind, application, text)
            if kind != "error":
                partition, sent = map(int, text.split()[1:])
                self._newest[application, partition] = max(sent, self._newest.get((application, partition), 0))

    def errors(self) -> list[str]:
        """Returns the errors that the clients have passed to their applications."""
        return [report.text for report in self.reports if report.kind == "error"]

    def stalled(self) -> list[str]:
        """Waits until each application has written or read a new record in every partition. Returns those that fail."""
        since = _now_ms()
        is_idle = lambda name: any(self._newest.get((name, index), 0) < since for index in range(PARTITIONS))
        started = [name for name in APPLICATIONS if name.startswith(tuple(self._clients))]
        with suppress(AssertionError):
            until("the applications to work", lambda: not any(map(is_idle, started)))
        return [name for name in started if is_idle(name)]

    def until_working(self) -> None:
        """Fails if an application is stalled."""
        stalled = self.stalled()
        assert not stalled, f"{stalled} do not work. The last errors: {self.errors()[-10:]}"


class _Program:
    """The applications with librdkafka."""

    def __init__(self, topic: str, arguments: dict[str, str]):
        self._topic = topic
        self._config = {"bootstrap.servers": arguments["bootstrap.servers"]}
        self._acks = {"acks": arguments["acks"]} if "acks" in arguments else {}
        self._headers = {"padding": os.urandom(int(arguments["padding"]))} if "padding" in arguments else {}
        self._ending = threading.Event()

    def run(self) -> None:
        threads = [
            threading.Thread(target=self._produce, args=("librdkafka-producer", self._acks)),
            threading.Thread(target=self._produce, args=("librdkafka-acks-1", {"acks": 1})),
            threading.Thread(target=self._transact, args=("librdkafka-transactions",)),
            threading.Thread(target=self._consume, args=("librdkafka-consumer",)),
        ]
        for thread in threads:
            thread.start()
        sys.stdin.read()
        self._ending.set()

    def _tell(self, line: str) -> None:
        # One system call writes the line, so the lines of several threads do not mix.
        os.write(sys.stdout.fileno(), f"{line}\n".encode())

    def _send(self, client: Producer, name: str, **options) -> list[str]:
        values = [f"{name} {partition} {_now_ms()}" for partition in range(PARTITIONS)]
        for partition, value in enumerate(values):
            client.produce(self._topic, value, partition=partition, headers=self._headers, **options)
        return values

    def _produce(self, name: str, config: dict) -> None:
        def delivered(error, message) -> None:
            self._tell(f"error {name} {error.name()}" if error else f"acked {message.value().decode()}")

        client = Producer(self._config | config)
        while not self._ending.wait(0.25):
            self._send(client, name, on_delivery=delivered)
            client.poll(0)
        client.flush()

    def _succeeds(self, name: str, call) -> bool:
        """Retries a call while its error is retriable. True if the call has succeeded."""
        while True:
            try:
                call()
                return True
            except KafkaException as failure:
                self._tell(f"error {name} {failure.args[0].name()}")
                if not failure.args[0].retriable():
                    return False

    def _transact(self, name: str) -> None:
        def begin() -> None:
            client.begin_transaction()
            values[:] = self._send(client, name)

        values: list[str] = []
        client = Producer(self._config | {"transactional.id": name})
        self._succeeds(name, client.init_transactions)
        while not self._ending.wait(1):
            if self._succeeds(name, begin) and self._succeeds(name, client.commit_transaction):
                for value in values:
                    self._tell(f"acked {value}")
            else:
                self._succeeds(name, client.abort_transaction)

    def _consume(self, name: str) -> None:
        client = Consumer(self._config | {"group.id": name, "auto.offset.reset": "earliest"})
        client.subscribe([self._topic])
        while not self._ending.is_set():
            if (message := client.poll(0.2)) is not None:
                error = message.error()
                self._tell(f"error {name} {error.name()}" if error else f"read {message.value().decode()}")
        # Otherwise librdkafka 2.16 would commit the offset of a fetched marker, and skip the unread records before it.
        client.pause(client.assignment())
        client.close()


if __name__ == "__main__":
    _Program(sys.argv[1], dict(pair.split("=", 1) for pair in sys.argv[2:])).run()
