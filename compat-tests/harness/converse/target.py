"""A broker for conversations."""

import itertools
import os
from pathlib import Path

from harness.converse.mask import MARK
from harness.converse.steps import Step
from harness.converse.talk import CHANGES, ENDS, Talk
from harness.nodes.broker import Broker
from harness.ports import free_port
from harness.waiting import until

#: Records have old timestamps, which must neither expire nor begin new segments. Kafka aborts late transactions soon.
#: Groups get their assignments at once, so that responses do not depend on the time.
PROPERTIES = {
    "log.retention.ms": "-1",
    "log.roll.ms": str(2**63 - 1),
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "50",
    "group.consumer.assignment.interval.ms": "0",
    "group.streams.assignment.interval.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
}


class Target:
    """A broker, and a separate connection besides those of the conversations."""

    def __init__(self, directory: Path, kind: str):
        self.broker = Broker(directory, PROPERTIES | {"ottla.http.address": f"127.0.0.1:{free_port()}"}, kind)
        self.broker.receive_telemetry()
        self.control = Talk(self.broker, "", lambda _: None)
        self.marks, self.names = itertools.count(1), itertools.count(1)

    def start(self) -> Target:
        """Starts the broker and waits until its coordinators are ready."""
        self.broker.start()
        self.ask("FindCoordinator", 0, {"Key": "g"}, "ErrorCode=0")
        self.ask("InitProducerId", 0, {"TransactionalId": None, "TransactionTimeoutMs": 1000}, "ErrorCode=0")
        self.settle(CHANGES)
        every = {"Groups": [f"g{i}" for i in range(300)]}  # enough for each partition of __consumer_offsets
        loaded = lambda: not any(group["ErrorCode"] for group in self.ask("DescribeGroups", 0, every)["Groups"])
        until("the group coordinators", loaded)
        self.ask("FindCoordinator", 4, {"KeyType": 1, "CoordinatorKeys": ["x"]}, "ErrorCode=0")
        every = {"TransactionalIds": [f"x{i}" for i in range(300)]}
        states = lambda: self.ask("DescribeTransactions", 0, every)["TransactionStates"]
        until("the transaction coordinators", lambda: all(state["ErrorCode"] == 105 for state in states()))
        return self

    def ask(self, api: str, version: int, body: dict, condition: str = "") -> dict:
        """Sends a request and returns its response. `condition` repeats it like `Step.until`."""
        self.control.take(Step(0, api, version, body, until=condition))
        return self.control.answers[0]

    def settle(self, apis: set[str], prefix: str = "") -> None:
        """Waits until the broker has applied the changes of these APIs.
        Ottla only responds after a change of the metadata. Kafka gets one more change, which must become visible. Both
        may still end a transaction of the ids with the prefix."""
        if apis & CHANGES and self.broker.target == "kafka":
            value, resource = str(next(self.marks)), {"ResourceType": 4, "ResourceName": "1"}
            change = {"Name": MARK, "ConfigOperation": 0, "Value": value}
            self.ask("IncrementalAlterConfigs", 1, {"Resources": [resource | {"Configs": [change]}]})
            self.ask(
                "DescribeConfigs", 4, {"Resources": [resource | {"ConfigurationKeys": [MARK]}]}, f"Value='{value}'"
            )
        if apis & ENDS:
            states = ["PrepareCommit", "PrepareAbort", "PrepareEpochFence"]
            self.ask(
                "ListTransactions",
                2,
                {"StateFilters": states, "TransactionalIdPattern": f"{prefix}.*"},
                "TransactionStates=[]",
            )

    def hold(self, steps: list[Step]) -> list:
        """Runs a conversation and returns the masked response of each step. Then deletes its topics."""
        prefix = f"c{os.getpid() % 10_000:04}x{next(self.names):06}-"
        talk = Talk(self.broker, prefix, lambda apis: self.settle(apis, prefix))
        answers = talk.hold(steps)
        own = [name for name in talk.mask.topics if name.startswith(talk.prefix)]
        self.ask("DeleteTopics", 1, {"TopicNames": own, "TimeoutMs": 10_000})
        return answers

    def stop(self) -> None:
        """Kills the broker. A panic in its log is an error."""
        if self.broker.process:
            self.broker.kill()
        assert "panicked at" not in self.broker.log, f"the broker panicked:\n{self.broker.complaints()}"
