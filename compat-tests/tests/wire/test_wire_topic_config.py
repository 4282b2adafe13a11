"""Each config of a topic overrides the same config of the broker, independent of the others."""

import pytest

from harness.clients.rdkafka import create_topic
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8, stored_batches

RECORD_LIST_TOO_LARGE = 18
GZIP, ZSTD = 1, 4

#: Text with near and distant repetitions, so that a higher compression level has an effect.
TEXT = b"".join(b"%d %d %d;" % (n % 977, n * n % 7919, n % 31) for n in range(20_000))


def stored(broker, name: str, config: dict[str, str]):
    """Creates a topic, produces one uncompressed batch, and returns the batch as the broker has stored it."""
    create_topic(broker.bootstrap, name, config=config)
    with Connection(broker) as connection:
        assert produce_v8(connection, name, build_batch([TEXT])) == (0, 0)
    (batch,) = stored_batches(broker, name)
    return batch


@pytest.mark.parametrize(("codec", "number", "weak", "strong"), [("gzip", GZIP, "1", "9"), ("zstd", ZSTD, "1", "19")])
def test_level_and_type_are_inherited_separately(new_broker, codec, number, weak, strong):
    level = f"compression.{codec}.level"
    broker = new_broker({"compression.type": codec, level: weak}).start()
    inherits = stored(broker, "inherits-both", {})
    own_type = stored(broker, "inherits-level", {"compression.type": codec})
    own_level = stored(broker, "inherits-type", {level: strong})
    own = stored(broker, "inherits-nothing", {"compression.type": codec, level: strong})
    assert {batch.codec for batch in (inherits, own_type, own_level, own)} == {number}
    assert len(own_type.data) == len(inherits.data)
    assert len(own_level.data) == len(own.data) < len(inherits.data)


def test_internal_segment_bytes_limits_the_batches_of_a_topic(broker, topic):
    name = topic(config={"internal.segment.bytes": "1000"})
    with Connection(broker) as connection:
        assert produce_v8(connection, name, build_batch([bytes(1000)])) == (RECORD_LIST_TOO_LARGE, -1)
        assert produce_v8(connection, name, build_batch([bytes(100)])) == (0, 0)
