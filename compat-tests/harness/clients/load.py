"""An idempotent load with acks=all, readers and a consumer group. It runs as a separate process and logs every result.

The value of each record is `producer number`. Each producer numbers the records of each partition 0, 1, 2, ...
Except for idempotence and `Plan.config`, clients have librdkafka's defaults. `_LINES` explains the log's lines. Times
come from CLOCK_MONOTONIC, which all processes of a machine share.
"""

import faulthandler
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from harness import settings
from harness.checks.history import Acked, Gap, History


@dataclass
class Plan:
    """The settings of the load. `rate` is in records per second, per producer and partition."""

    bootstrap: str
    topic: str
    partitions: int
    log: str
    producers: int = 3
    rate: float = 20.0
    readers: int = 1
    group: str | None = None
    members: int = 2
    codec: str = "none"
    #: The clients' settings for TLS and SASL.
    login: dict[str, str] | None = None
    #: More settings for all clients.
    config: dict[str, str] | None = None


#: A client call that should take half a second counts as a deadlock after this many seconds.
LOCKED_UP = 20


class Load:
    """The running process and its results so far."""

    def __init__(self, plan: Plan):
        self.plan, self.log = plan, Path(plan.log)
        self.log.touch()
        self.errors = self.log.with_suffix(".stderr")
        self.process = subprocess.Popen(
            [sys.executable, "-m", "harness.clients.load", json.dumps(asdict(plan))],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.errors.open("w"),
            text=True,
            cwd=settings.ROOT,
        )

    def acknowledged(self) -> dict[int, tuple[int, float]]:
        """Returns the number of acknowledged records and the time of the last one, for each partition."""
        assert self.process.poll() in (None, 0), f"the load failed:\n{self.errors.read_text()[-2000:]}"
        seen: dict[int, tuple[int, float]] = {}
        with self.log.open() as lines:
            for line in lines:
                if line.startswith("A ") and line.endswith("\n"):
                    _, _, partition, _, _, _, at = line.split(" ")
                    seen[int(partition)] = (seen.get(int(partition), (0, 0))[0] + 1, float(at))
        return seen

    def begun(self) -> bool:
        """True if every partition has acknowledged a record of every producer. As long as a partition does not know a
        producer, Kafka accepts its batches in any order and can lose one (docs/adr/0012)."""
        with self.log.open() as lines:
            known = {tuple(line.split(" ")[1:3]) for line in lines if line.startswith("A ") and line.endswith("\n")}
        return len(known) == self.plan.producers * self.plan.partitions

    def flowing(self, since: float) -> bool:
        """True if every partition has acknowledged a record after that time (of time.monotonic)."""
        seen = self._last()
        return len(seen) == self.plan.partitions and all(at > since for at in seen.values())

    def idle_since(self, position: int) -> list[str]:
        """Returns the partitions that lack a write, a read or a commit after this byte of the log."""
        with self.log.open() as lines:
            lines.seek(position)
            seen = set(re.findall(r"^([ARC]) \S+ (\d+) ", lines.read(), re.MULTILINE))
        return [
            f"librdkafka's {what} of {self.plan.topic}-{partition}"
            for letter, what in {"A": "writes", "R": "reads", "C": "commits"}.items()
            for partition in range(self.plan.partitions)
            if (letter, str(partition)) not in seen
        ]

    def _last(self) -> dict[int, float]:
        """Returns the time of the last acknowledgement of each partition, from the end of the log."""
        seen: dict[int, float] = {}
        with self.log.open("rb") as lines:
            lines.seek(0, 2)
            lines.seek(max(lines.tell() - 200_000, 0))
            for line in lines.read().split(b"\n")[1:-1]:
                if line.startswith(b"A "):
                    fields = line.split(b" ")
                    seen[int(fields[2])] = float(fields[6])
        return seen

    def words(self, most: int = 150) -> str:
        """Returns the last lines that the clients logged about producer epochs, drained partitions and connections."""
        lines = self.errors.read_text(errors="replace").splitlines()
        return "\n".join([f"the last of {len(lines)} lines in {self.errors}:", *(line[:400] for line in lines[-most:])])

    def finish(self, patience: float = 330) -> History:
        """Stops the producers, waits for the readers, and returns the history without the replicas."""
        self.process.stdin.close()
        try:
            status = self.process.wait(timeout=patience)
        except subprocess.TimeoutExpired:
            # On this signal, the process prints the stack of each thread.
            self.process.send_signal(signal.SIGABRT)
            time.sleep(5)
            self.process.kill()
            self.process.wait()
            status = None
        history = read_log(self.log)
        history.gaps = read_gaps(self.errors.read_text(errors="replace"))
        if status is None:
            text = self.errors.read_text(errors="replace")
            where = text[max(text.rfind("Fatal Python error"), 0) :]
            history.stuck.append((None, f"the load did not end within {patience:.0f} s: {where[:3000]}"))
        elif status != 0:
            history.stuck.append((None, f"the load ended with {status}: {self.errors.read_text()[-1000:]}"))
        return history


#: The lines of the log. Each begins with a letter, followed by its fields. A: producer partition number offset sent at.
#: F: producer partition number error. R: reader partition offset producer number. C, S: group partition offset
#: (committed, resumed). E: partition end. L: reader, whose client had a deadlock. X: other problems, which are reported
#: but not checked. T: conditions that were not reached at the end.
_LINES = "AFRCSELXT"


def read_log(log: Path) -> History:
    """Returns the history from a load's log."""
    history = History()
    for line in log.read_text().splitlines():
        letter, rest = line[0], line[2:]
        if letter == "A":
            producer, partition, number, offset, sent, at = rest.split(" ")
            history.acked.append(Acked(int(producer), int(partition), int(number), int(offset), float(sent), float(at)))
        elif letter == "R":
            reader, *fields = rest.split(" ")
            history.read.setdefault(reader, []).append(tuple(map(int, fields)))
        elif letter == "F":
            producer, partition, number, why = rest.split(" ", 3)
            history.failed.append((int(producer), int(partition), int(number), why))
        elif letter in "CS":
            group, partition, offset = rest.split(" ")
            history.commits.append((group, int(partition), int(offset), "committed" if letter == "C" else "resumed"))
        elif letter == "E":
            history.ends.append(tuple(map(int, rest.split(" "))))
        elif letter == "L":
            history.locked_up.add(rest)
        elif letter == "T":
            history.stuck.append((None, rest))
    return history


#: librdkafka's log line (debug=eos) when it ends a producer epoch because of a gap.
_GAP = re.compile(
    r"^%7\|(?P<at>[\d.]+)\|ERRSEQ\|.*?/(?P<node>\d+): "
    r"ProduceRequest for .*\(PID\{Id:(?P<id>\d+),Epoch:(?P<epoch>\d+)\}, "
    r"base seq (?P<sequence>\d+) > .*previous failed request \((?P<before>\w+), .*base seq \d+\.\.(?P<last>\d+),",
    re.MULTILINE,
)


def read_gaps(words: str) -> list[Gap]:
    """Returns the gaps from librdkafka's log."""
    return [
        Gap(
            *(int(one[name]) for name in ("id", "epoch", "sequence")),
            one["before"],
            int(one["last"]),
            int(one["node"]),
            float(one["at"]),
        )
        for one in _GAP.finditer(words)
    ]


class _Worker:
    """The threads of the process. Each writes whole lines."""

    def __init__(self, plan: Plan):
        self.plan = plan
        self.common = {"bootstrap.servers": plan.bootstrap, **(plan.login or {}), **(plan.config or {})}
        self.out = open(plan.log, "a", buffering=1)
        self.stopping, self.ending = threading.Event(), threading.Event()
        self.lock = threading.Lock()
        self.positions: dict[str, dict[int, int]] = {}

    def tell(self, line: str) -> None:
        with self.lock:
            self.out.write(line + "\n")

    def produce(self, me: int) -> None:
        from confluent_kafka import Producer

        plan = self.plan
        config = {**self.common, "enable.idempotence": True, "debug": "eos"}
        if plan.codec != "none":
            config["compression.type"] = plan.codec
        client = Producer(config)

        def reporting(partition: int, number: int, sent: float):
            def delivered(error, message) -> None:
                if error:
                    self.tell(f"F {me} {partition} {number} {error.name()}: {error.str()}")
                else:
                    # For a batch that was sent again, the broker may only report that it was written, without the
                    # offset.
                    offset = -1 if message.offset() is None else message.offset()
                    self.tell(f"A {me} {partition} {number} {offset} {sent:.4f} {time.monotonic():.4f}")

            return delivered

        number, due = 0, time.monotonic() + me / self.plan.producers / plan.rate
        while not self.stopping.is_set():
            # This limits the records in flight during a long outage. The producer continues with the next number when
            # the queue has capacity again.
            if len(client) < 4000:
                for partition in range(plan.partitions):
                    client.produce(
                        plan.topic,
                        f"{me} {number}",
                        partition=partition,
                        on_delivery=reporting(partition, number, time.monotonic()),
                    )
                number += 1
            due = max(due + 1 / plan.rate, time.monotonic() - 1)
            while (left := due - time.monotonic()) > 0:
                client.poll(left)
            client.poll(0)
        left = client.flush(290)
        if left:
            self.tell(f"T {left} records of producer {me} got no response")

    def produce_or_report(self, me: int) -> None:
        """After a fatal error, librdkafka raises an exception instead of reporting the records as failed."""
        from confluent_kafka import KafkaException

        try:
            self.produce(me)
        except KafkaException as error:
            self.tell(f"T producer {me} has failed: {error}")

    def read(self, me: str) -> None:
        from confluent_kafka import Consumer, TopicPartition

        plan = self.plan
        client = Consumer(
            {**self.common, "group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error"}
        )
        client.assign([TopicPartition(plan.topic, p, 0) for p in range(plan.partitions)])
        mine = self.positions[me] = {p: 0 for p in range(plan.partitions)}
        while not self.ending.is_set():
            for message in client.consume(500, 0.1):
                if message.error():
                    self.tell(f"X {me}: {message.error()}")
                    continue
                producer, number = message.value().split(b" ")
                mine[message.partition()] = message.offset() + 1
                self.tell(f"R {me} {message.partition()} {message.offset()} {int(producer)} {int(number)}")
        client.close()

    def member(self) -> None:
        from confluent_kafka import Consumer, KafkaException

        plan = self.plan
        client = Consumer(
            {**self.common, "group.id": plan.group, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        )

        def assigned(_, partitions) -> None:
            while not self.ending.is_set():
                try:
                    for place in client.committed(partitions, timeout=10):
                        self.tell(f"S {plan.group} {place.partition} {max(place.offset, -1)}")
                    return
                except KafkaException as error:
                    self.tell(f"X {plan.group}: {error}")

        client.subscribe([plan.topic], on_assign=assigned)
        due = time.monotonic() + 0.5
        while not self.ending.is_set():
            message = client.poll(0.1)
            if message is not None and message.error():
                self.tell(f"X {plan.group}: {message.error()}")
            if time.monotonic() < due:
                continue
            due = time.monotonic() + 0.5
            try:
                for place in client.commit(asynchronous=False) or []:
                    if place.error is None and place.offset >= 0:
                        self.tell(f"C {plan.group} {place.partition} {place.offset}")
            except KafkaException as error:
                if error.args[0].name() != "_NO_OFFSET":
                    self.tell(f"X {plan.group}: {error}")
        client.close()

    def watch(self) -> None:
        """Reads the log end offsets repeatedly."""
        from confluent_kafka import Consumer, KafkaException, TopicPartition

        client = Consumer({**self.common, "group.id": "unused"})
        while not self.ending.wait(0.1):
            for partition in range(self.plan.partitions):
                try:
                    _, end = client.get_watermark_offsets(TopicPartition(self.plan.topic, partition), timeout=2)
                    self.tell(f"E {partition} {end}")
                except KafkaException as error:
                    self.tell(f"X watch: {error}")
        client.close()

    def drain(self) -> None:
        """Waits until every reader has reached the ends of the logs."""
        from confluent_kafka import Consumer, KafkaException, TopicPartition

        client, ends, until = Consumer({**self.common, "group.id": "unused"}), {}, time.monotonic() + 30
        while time.monotonic() < until:
            try:
                for partition in range(self.plan.partitions):
                    ends[partition] = client.get_watermark_offsets(
                        TopicPartition(self.plan.topic, partition), timeout=5
                    )[1]
                if all(at[p] >= end for at in self.positions.values() for p, end in ends.items()):
                    break
            except KafkaException as error:
                self.tell(f"X drain: {error}")
            time.sleep(0.1)
        client.close()

    def run(self) -> None:
        plan = self.plan
        producers = [threading.Thread(target=self.produce_or_report, args=(p,)) for p in range(plan.producers)]
        others = [
            threading.Thread(target=self.read, args=(f"reader{r}",), name=f"reader{r}") for r in range(plan.readers)
        ]
        others += [threading.Thread(target=self.member) for _ in range(plan.members if plan.group else 0)]
        others.append(threading.Thread(target=self.watch))
        for thread in others:
            # A thread that never returns must not keep the process running.
            thread.daemon = True
        for thread in producers + others:
            thread.start()
        sys.stdin.read()
        self.stopping.set()
        for thread in producers:
            thread.join()
        self.drain()
        self.ending.set()
        for thread in others:
            thread.join(LOCKED_UP)
        # librdkafka 2.16 can deadlock if a consumer asks for the end of a leader epoch (KIP-320) while it loses
        # a broker. One thread holds the partition's lock and waits in rd_kafka_metadata_refresh_topics for the client's
        # lock. Another thread holds that lock and waits in rd_kafka_toppar_undelegate. Client calls then do not return,
        # although they have a timeout.
        for thread in (thread for thread in others if thread.is_alive()):
            self.tell(f"X {thread.name} did not return from librdkafka for {LOCKED_UP} s: deadlock in the client")
            self.tell(f"L {thread.name}")
        self.out.flush()
        # This skips destructors, which would wait for the deadlocked thread.
        os._exit(0)


if __name__ == "__main__":
    faulthandler.enable()
    _Worker(Plan(**json.loads(sys.argv[1]))).run()
