"""SIGHUP, which a closing terminal sends, stops the broker, unless the broker was started with SIGHUP ignored."""

import os
import signal

from harness import settings
from harness.clients.rdkafka import create_topic

STOPPED_BY = "Terminating process due to signal "


def test_sighup_stops_the_broker_cleanly(new_broker):
    broker = new_broker()
    # The tests may run under nohup, and child processes inherit ignored signals.
    broker.prefix = ("env", "--default-signal=HUP")
    broker.start()
    os.kill(broker.pid, signal.SIGHUP)
    broker.process.wait(timeout=settings.PATIENCE)
    assert f"{STOPPED_BY}SIGHUP" in broker.log
    assert (broker.data / ".kafka_cleanshutdown").exists()


def test_sighup_is_ignored_if_it_was_at_the_start(new_broker):
    broker = new_broker()
    broker.prefix = ("nohup",)
    broker.start()
    os.kill(broker.pid, signal.SIGHUP)
    create_topic(broker.bootstrap, "served")
    broker.terminate()
    assert f"{STOPPED_BY}SIGTERM" in broker.log and f"{STOPPED_BY}SIGHUP" not in broker.log
