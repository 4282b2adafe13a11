"""A consumer group member in a separate process, so that tests can kill it.

`Member` is the handle for tests. Each client has a program: this module, java/client/GroupMember.java and go/main.go.

- The arguments are a topic, and settings as `key=value`. A topic that begins with `^` is a regular expression.
- Each line of the standard input lets the member leave, or join again. The program ends with its input.
- The program prints its events as JSON lines: assigned, revoked, record and error. It commits each record.
"""

import fcntl
import functools
import json
import os
import subprocess
import sys
import threading

from harness import settings
from harness.clients.jvm import launch
from harness.waiting import until

CLIENTS = ["librdkafka", "java", "franz-go"]


@functools.cache
def _go_member() -> str:
    """Returns the program with franz-go, and builds it if needed."""
    with (settings.CACHE / "go.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run([settings.ROOT / "setup", "go"], check=True)
    return str(settings.CACHE / "go/member")


def start_program(client: str, java_class: str, module: str, arguments: list[str]) -> subprocess.Popen:
    """Starts a client's program: the Java class, the Python module, or the program with franz-go."""
    output = {"stdout": subprocess.PIPE, "text": True}
    if client == "java":
        return launch(settings.KAFKA_BROKER_VERSION, java_class, *arguments, **output)
    program = [_go_member()] if client == "franz-go" else [sys.executable, "-m", module]
    return subprocess.Popen([*program, *arguments], stdin=subprocess.PIPE, cwd=settings.ROOT, **output)


class Member:
    """A running member and its events so far."""

    def __init__(self, bootstrap: str, group: str, topic: str, client: str = "librdkafka", **config):
        self.assigned: set[int] = set()
        self.revoked: list[set[int]] = []
        self.assignments = 0
        self.values: list[str] = []
        self.errors: list[str] = []
        full = {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": "false",
        }
        # With the consumer protocol, the broker sets these times.
        if config.get("group_protocol") != "consumer":
            full |= {"session.timeout.ms": 6000, "heartbeat.interval.ms": 300}
        full |= {key.replace("_", "."): value for key, value in config.items()}
        arguments = [topic, *(f"{key}={value}" for key, value in full.items())]
        self.process = start_program(client, "GroupMember", __name__, arguments)
        self._lock = threading.Lock()
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        for line in self.process.stdout:
            event, what = json.loads(line)
            with self._lock:
                if event == "assigned":
                    self.assigned |= set(what)
                    self.assignments += 1
                elif event == "revoked":
                    self.assigned -= set(what)
                    self.revoked.append(set(what))
                elif event == "record":
                    self.values.append(what)
                else:
                    self.errors.append(what)

    def seen(self) -> list[str]:
        """Returns the consumed values so far."""
        with self._lock:
            return list(self.values)

    def toggle(self) -> None:
        """Lets the member leave, or join again as a new member. The process stays."""
        print(file=self.process.stdin, flush=True)

    def leave(self) -> None:
        """Closes the consumer cleanly and waits until the process has ended."""
        self.process.stdin.close()
        assert self.process.wait(timeout=settings.PATIENCE) == 0

    def kill(self) -> None:
        """Kills the member, which sends no LeaveGroup."""
        self.process.kill()
        self.process.wait()


def balanced(members: list[Member], partitions: int) -> bool:
    """True if each partition has exactly one member, and the members have almost equal numbers of partitions."""
    shares = [set(m.assigned) for m in members]
    sizes = sorted(map(len, shares))
    return sum(sizes) == partitions == len(set().union(*shares)) and sizes[-1] - sizes[0] <= 1


def until_balanced(members: list[Member], partitions: int) -> None:
    """Waits for `balanced`."""
    until(f"{len(members)} members to share {partitions} partitions", lambda: balanced(members, partitions))


def _consume(topic: str, config: dict) -> None:
    from confluent_kafka import Consumer

    ended = threading.Event()

    def tell(event: str, what) -> None:
        print(json.dumps([event, what]), flush=True)

    def numbers(partitions) -> list[int]:
        return [p.partition for p in partitions]

    threading.Thread(target=lambda: (sys.stdin.readline(), ended.set()), daemon=True).start()
    client = Consumer(config)
    client.subscribe(
        [topic],
        on_assign=lambda _, partitions: tell("assigned", numbers(partitions)),
        on_revoke=lambda _, partitions: tell("revoked", numbers(partitions)),
        on_lost=lambda _, partitions: tell("revoked", numbers(partitions)),
    )
    while not ended.is_set():
        message = client.poll(0.1)
        if message is None:
            continue
        if message.error():
            tell("error", message.error().name())
            if message.error().fatal():
                client.close()
                os._exit(0)
        else:
            tell("record", message.value().decode())
            client.commit(message, asynchronous=True)
    client.close()


if __name__ == "__main__":
    while True:
        _consume(sys.argv[1], dict(pair.split("=", 1) for pair in sys.argv[2:]))
        if not sys.stdin.readline():
            break
