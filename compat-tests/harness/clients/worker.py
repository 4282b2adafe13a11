"""A share consumer in a separate process, so that tests can kill it.

`Worker` is the handle for tests. Each client has a program: this module, java/client/ShareWorker.java and go/share.go.

- The arguments are a topic, and settings as `key=value`.
- A record's value is a name, and a step for each delivery: `7 release accept`. The last step repeats.
  A value without steps is accepted.
- The steps are accept, release, reject, hold and renew. The last two wait until the standard input has had a line, and
  then accept. Java and franz-go renew the lock during renew. The program ends with its input.
- The program prints its events as JSON lines: delivered, committed and error. In explicit mode, it commits after each
  poll, and names the partitions without an error. In implicit mode, the next poll accepts the records.
"""

import json
import sys
import threading
import time

from harness import settings
from harness.checks.deliveries import ACCEPT, REJECT, RELEASE, Delivery
from harness.clients.member import start_program


def _step(value: str, count: int) -> str:
    _, *steps = value.split()
    return steps[min(count, len(steps)) - 1] if steps else ACCEPT


def _answer(step: str) -> str:
    return step if step in (RELEASE, REJECT) else ACCEPT


class Worker:
    """A running share consumer and its deliveries so far."""

    def __init__(self, bootstrap: str, group: str, topic: str, client: str = "librdkafka", **config):
        self.deliveries: list[Delivery] = []
        self.errors: list[str] = []
        full = {"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"}
        full |= {key.replace("_", "."): value for key, value in config.items()}
        self._started = time.monotonic()
        self.process = start_program(client, "ShareWorker", __name__, [topic, *(f"{k}={v}" for k, v in full.items())])
        self._listener = threading.Thread(target=self._listen, daemon=True)
        self._listener.start()

    def _listen(self) -> None:
        uncommitted: list[tuple[int, Delivery]] = []
        for line in self.process.stdout:
            if not line.endswith("\n"):
                return  # the worker was killed
            event, what = json.loads(line)
            if event == "delivered":
                # Only the program with librdkafka knows the times. The others fetch in the background.
                began, arrived = what.get("began", self._started), what.get("arrived", time.monotonic())
                answer = _answer(_step(what["value"], what["count"]))
                self.deliveries.append(Delivery(what["value"], what["count"], answer, began, arrived))
                uncommitted.append((what["partition"], self.deliveries[-1]))
            elif event == "committed":
                for partition, delivery in uncommitted:
                    delivery.confirmed = time.monotonic() if partition in what else None
                uncommitted = []
            else:
                self.errors.append(what)

    def resume(self) -> None:
        """Ends the steps that wait, now and later."""
        print(file=self.process.stdin, flush=True)

    def leave(self) -> None:
        """Closes the consumer cleanly and waits until the process has ended."""
        self.process.stdin.close()
        assert self.process.wait(timeout=settings.PATIENCE) == 0
        self._listener.join()

    def kill(self) -> None:
        """Kills the worker. Its deliveries are complete afterwards."""
        self.process.kill()
        self.process.wait()
        self._listener.join()


def _work(topic: str, config: dict[str, str]) -> None:
    from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

    def tell(event: str, what) -> None:
        print(json.dumps([event, what]), flush=True)

    resumed, explicit = threading.Event(), config["share.acknowledgement.mode"] == "explicit"
    commands = threading.Thread(target=lambda: (sys.stdin.readline(), resumed.set(), sys.stdin.read()), daemon=True)
    commands.start()
    with ShareConsumer({"log_level": 3} | config) as client:
        client.subscribe([topic])
        # librdkafka has one fetch at a time. After a poll with records, only the next poll starts another.
        began = time.monotonic()
        while commands.is_alive():
            try:
                messages = client.poll(0.1)
            except KafkaException as error:
                tell("error", error.args[0].name())
                if error.args[0].fatal():
                    raise
                continue
            for message in messages:
                assert not message.error(), message.error()
                value, count = message.value().decode(), message.delivery_count()
                times = {"began": began, "arrived": time.monotonic()}
                tell("delivered", {"partition": message.partition(), "count": count, "value": value} | times)
                if (step := _step(value, count)) in ("hold", "renew"):
                    resumed.wait()
                if explicit:
                    client.acknowledge(message, AcknowledgeType[_answer(step).upper()])
            if messages:
                if explicit:
                    tell("committed", [place.partition for place, error in client.commit_sync().items() if not error])
                began = time.monotonic()


if __name__ == "__main__":
    _work(sys.argv[1], dict(pair.split("=", 1) for pair in sys.argv[2:]))
