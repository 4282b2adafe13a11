"""Jumps of the wall clock. libfaketime shifts it for one broker, and leaves the monotonic clock alone."""

import time
from pathlib import Path

import pytest

from harness import settings
from harness.clients import rdkafka
from harness.nodes import view
from harness.waiting import until

pytestmark = pytest.mark.only("ottla", reason="Kafka measures a transaction's timeout on the wall clock")

DAY = 24 * 3600


def set_clock(file: Path, offset: int) -> None:
    """Sets the offset in seconds. The file is replaced, because the broker reads it all the time."""
    new = file.with_suffix(".new")
    new.write_text(f"{offset:+}\n")
    new.replace(file)


def test_aborts_transaction_when_clock_steps_back(new_broker, tmp_path):
    broker, clock = new_broker(), tmp_path / "clock"
    set_clock(clock, 0)
    broker.prefix = (
        "env",
        "LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1",
        f"FAKETIME_TIMESTAMP_FILE={clock}",
        "FAKETIME_NO_CACHE=1",
        "DONT_FAKE_MONOTONIC=1",
    )
    topic = rdkafka.create_topic(broker.start().bootstrap, "open", 1, {"message.timestamp.type": "LogAppendTime"})
    producer = rdkafka.producer(broker.bootstrap, transactional_id="open", transaction_timeout_ms=3000)
    producer.init_transactions(settings.PATIENCE)
    producer.begin_transaction()
    producer.produce(topic, b"aborted")
    producer.flush(settings.PATIENCE)

    set_clock(clock, -2 * DAY)
    (later,) = rdkafka.produce(broker.bootstrap, topic, [{"value": b"later"}])
    assert 0 < later.timestamp()[1] / 1000 < time.time() - DAY, "the broker's clock has stepped back"
    until("the abort", lambda: view.transactions(broker) == {"open": "CompleteAbort"})
    rdkafka.until_stable(broker.bootstrap, topic, 1)
