"""`ottla topic produce` and `consume` without a schema registry. librdkafka writes or reads the other side."""

import json
import signal
import time

import pytest

from harness import settings
from harness.cli import Ottla, next_line, running
from harness.clients import rdkafka
from harness.waiting import until
from harness.wire.relay import REFUSE, SWALLOW

NOW = int(time.time() * 1000)


@pytest.fixture
def read(broker):
    """Returns the key, the value and the headers of each record of a topic."""
    return lambda name: [(m.key(), m.value(), m.headers()) for m in rdkafka.read_all(broker.bootstrap, name)]


@pytest.fixture
def consume(ottla):
    """Returns the lines that `consume` prints."""
    return lambda *args: ottla.run("topic", "consume", *args).stdout.splitlines()


def test_produces_when_options_describe_the_records(ottla, topic, read):
    name = topic()
    done = ottla.run("topic", "produce", name, "two\nlines", "--key", "k", "-H", "a=1=2", "-H", "b")
    assert done.stdout == f"Wrote 1 record to {name}.\n"
    ottla.run("topic", "produce", name, "-z", "zstd", input="plain\r\n\nlast")
    ottla.run("topic", "produce", name, "-K", r"\t", "--tombstone", input="a\tb\tc\nd\t\n")
    ottla.run("topic", "produce", name, "--key", "k", "--tombstone", input="ignored\n")
    ottla.run("topic", "produce", name, "--format", r"%h|%k %v\n", input="x=1,y=2|key some value\n")
    result = ottla.json("topic", "produce", name, input='{"key": 7, "value": {"b": 1.10, "a": []}}\n\n')
    assert result == {"topic": name, "record_count": 1, "written": [[1, 1]], "unknown": [], "not_written": []}
    assert read(name) == [
        (b"k", b"two\nlines", [("a", b"1=2"), ("b", None)]),
        *[(None, value, None) for value in (b"plain", b"", b"last")],
        (b"a", b"b\tc", None),
        (b"d", None, None),
        (b"k", None, None),
        (b"key", b"some value", [("x", b"1"), ("y", b"2")]),
        (b"7", b'{"b": 1.10, "a": []}', None),
    ]


def test_partitions_like_java_and_keeps_the_order_when_the_input_is_long(ottla, broker, topic):
    name, oracle = topic(3), topic(3)
    ottla.run("topic", "produce", name, "-K", ":", input="".join(f"{n % 50}:{n:0100}\n" for n in range(10_000)))
    keys = [{"key": str(n), "value": ""} for n in range(50)]
    expected = {m.key(): m.partition() for m in rdkafka.produce(broker.bootstrap, oracle, keys, partitioner="murmur2")}
    messages = rdkafka.read_all(broker.bootstrap, name)
    for partition in range(3):
        values = [int(m.value()) for m in messages if m.partition() == partition]
        assert values == [n for n in range(10_000) if expected[b"%d" % (n % 50)] == partition]


def test_copies_exactly_when_json_lines_are_piped(ottla, broker, topic):
    source, copy, small = topic(2), topic(2), topic()
    samples = [None, b"", b"null", '"ö\\\n'.encode(), b"\xff\x00", b"\0\0\0\0\x07looks like a schema id"]
    records = [
        {"key": key, "value": value, "headers": [("h", key), ("h", value)], "partition": n % 2, "timestamp": NOW - n}
        for n, (key, value) in enumerate((key, value) for key in samples for value in samples)
    ]
    rdkafka.produce(broker.bootstrap, source, records)
    done = ottla.run("topic", "consume", source, "--json", "--registry", "http://127.0.0.1:1")
    assert done.stderr.count("warning: cannot decode") == 2 and "not reachable" in done.stderr
    assert ottla.json("topic", "produce", copy, input=done.stdout)["record_count"] == len(records)

    def contents(name):
        messages = rdkafka.read_all(broker.bootstrap, name)
        return {(m.partition(), m.offset()): (m.key(), m.value(), m.headers(), m.timestamp()) for m in messages}

    assert contents(copy) == contents(source)
    assert "--repartition" in ottla.error("topic", "produce", small, "--json", input=done.stdout)
    assert ottla.json("topic", "produce", small, "--repartition", input=done.stdout)["record_count"] == len(records)


@pytest.mark.parametrize(
    ("options", "lines", "remedy"),
    [
        (["-K", ":"], "a:1\nb:2\nc\nd:4\n", "line 3: it lacks the separator ':'"),
        (["--json"], '{"value": "1"}\n{"value": "2"}\n{"id": 3}\n{"value": "4"}\n', 'line 3: the field "id"'),
        (["--json"], '{"value": "1"}\n{"value": "2"}\n{"key": "a"}\n', 'line 3: it has no field "value"'),
    ],
    ids=["separator", "field", "value"],
)
def test_names_the_line_when_it_is_wrong(ottla, topic, read, options, lines, remedy):
    name = topic()
    error = ottla.error("topic", "produce", name, *options, input=lines)
    assert remedy in error and "Lines written: 1-2\nLines not written: 3 and any later ones\n" in error
    assert [value for _, value, _ in read(name)] == [b"1", b"2"]


def test_reports_each_line_when_the_broker_refuses_one(ottla, topic, read):
    name = topic(2, {"max.message.bytes": "1000", "cleanup.policy": "compact"})
    lines = f"0 k a\n1 k b\n0 k {'x' * 2000}\n1 k d\n0 k e\n"
    result = ottla.json("topic", "produce", name, "--format", "%p %k %v", input=lines, code=1)
    assert result["error"].startswith("line 3: ") and "max.message.bytes" in result["error"]
    assert (result["written"], result["unknown"], result["not_written"]) == ([[1, 2], [4, 4]], [], [[3, 3], [5, None]])
    lines = '{"key": "k", "value": "f", "partition": 0}\n{"value": "g", "partition": 0}\n'
    result = ottla.json("topic", "produce", name, input=lines, code=1)
    assert result["error"].startswith("line 2: ") and result["not_written"] == [[2, None]]
    assert sorted(value for _, value, _ in read(name)) == [b"a", b"b", b"d", b"f"]


def test_sends_at_once_and_reports_unknown_lines_when_interrupted(relayed, unique):
    broker, relay = relayed
    name = rdkafka.create_topic(broker.bootstrap, unique("topic"))
    with running(Ottla(broker.bootstrap), "produce", name, "--json", "--format", "%v") as process:
        process.stdin.write(b"acknowledged\n")
        until("the first record", lambda: relay.answers)
        relay.hold((SWALLOW,))
        process.stdin.write(b"in\nflight\n")
        relay.until_held(1)
        process.send_signal(signal.SIGINT)
        assert process.wait(settings.PATIENCE) == 130
        result = json.loads(process.stdout.read())
    assert (result["written"], result["unknown"], result["not_written"]) == ([[1, 1]], [[2, 3]], [[4, None]])


def test_console_producer_splits_a_large_batch_when_its_first_attempt_fails(relayed):
    broker, relay = relayed
    name = rdkafka.create_topic(broker.bootstrap, "small", 1, {"max.message.bytes": "1000"})
    lines, ottla = "".join(f"{n:0600}\n" for n in range(4)), Ottla(broker.bootstrap)
    relay.hold((REFUSE,))
    ottla.run("kafka-console-producer", "--bootstrap-server", broker.bootstrap, "--topic", name, input=lines)
    assert ottla.run("topic", "consume", name).stdout == lines


def test_creates_no_topic_when_the_name_is_mistyped(ottla, broker, topic, unique):
    name = topic(name=unique("invoices"))
    typo = name.replace("invoices", "invoces")
    for args in (["consume", typo], ["consume", typo, "--follow", "--json"], ["produce", typo, "value"]):
        done = ottla.run("topic", *args, code=1)
        assert name in done.stderr and done.stdout == ""
    assert "topic create" in done.stderr
    assert typo not in rdkafka.admin(broker.bootstrap).list_topics(timeout=settings.PATIENCE).topics


def test_selects_records_when_options_give_offsets_times_or_filters(ottla, broker, topic, consume):
    name, other, now = topic(2), topic(), int(time.time() * 1000)
    records = [
        {"key": f"k{n}", "value": json.dumps({"n": n}), "partition": n % 2, "timestamp": now - (10 - n) * 3_600_000}
        for n in range(10)
    ]
    rdkafka.produce(broker.bootstrap, name, records)
    assert consume(other) == consume(other, "--last", 3) == []
    rdkafka.produce(broker.bootstrap, other, [{"value": "v", "headers": [("a", "1"), ("b", None)], "timestamp": now}])

    def numbers(*args) -> list[int]:
        return [json.loads(line)["n"] for line in consume(name, *args)]

    assert sorted(numbers()) == list(range(10))
    assert numbers("-p", 1, "--offset", 1, "-n", 2) == [3, 5]
    assert numbers("-p", 0, "--offset", -2) == [6, 8]
    assert numbers("--offset", 99) == numbers("--since", "1min") == []
    assert sorted(numbers("--since", "270min", "--until", records[9]["timestamp"])) == [6, 7, 8]
    assert numbers("--last", 3) == [7, 8, 9]
    assert numbers("--last", 99) == list(range(10))
    assert numbers("--last", 2, "--where", "n < 3") == [1, 2]
    assert numbers("--key", "k4") == numbers("--search", '"n":4') == [4]
    assert consume(name, other, "--last", 2, "-f", r"%t %p %o %T [%k] %K %s %S %h %%\x21\n") == [
        f'{name} 1 4 {records[9]["timestamp"]} [k9] 2 {{"n": 9}} 8  %!',
        f"{other} 0 0 {now} [] -1 v 1 a=1,b %!",
    ]
    assert "Choose one from 0 to 1" in ottla.error("topic", "consume", name, "-p", 2)
    assert "Write the filter like this" in ottla.error("topic", "consume", name, "--where", "n", code=2)
    assert "--key" in ottla.error("topic", "consume", name, "--key", "", code=2)
    assert "%k (key)" in ottla.error("topic", "consume", name, "--format", "%z", code=2)


def test_counts_only_committed_records_when_there_are_transactions(ottla, broker, topic, unique, consume):
    name = topic()
    producer = rdkafka.producer(broker.bootstrap, transactional_id=unique("id"))
    rdkafka.repeated(lambda: producer.init_transactions(settings.PATIENCE))

    def write(*values: str) -> None:
        producer.begin_transaction()
        for value in values:
            producer.produce(name, value)
        producer.flush(settings.PATIENCE)

    write("a", "b", "c")
    producer.commit_transaction()
    write(*["aborted"] * 40)
    producer.abort_transaction()
    rdkafka.until_stable(broker.bootstrap, name, 1)
    assert consume(name, "--last", 2) == ["b", "c"]
    write("open")
    done = ottla.run("topic", "consume", name)
    assert done.stdout == "a\nb\nc\n" and f"an open transaction hides the last records of {name}-0" in done.stderr
    assert consume(name, "--last", 2, "--read-uncommitted") == ["aborted", "open"]
    producer.abort_transaction()


def test_finds_the_last_records_when_compaction_has_left_gaps(new_broker):
    broker = new_broker({"log.cleaner.backoff.ms": "50"}).start()
    config = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    name, ottla = rdkafka.create_topic(broker.bootstrap, "compacted", 1, config), Ottla(broker.bootstrap)
    ottla.run("topic", "produce", name, "-f", "%T %k %v", input=f"{NOW} a 1\n{NOW} b 2\n" + f"{NOW} c 3\n" * 500)
    ottla.run("topic", "produce", name, "4", "--key", "d")
    until("compaction", lambda: len(ottla.run("topic", "consume", name).stdout.split()) == 4)
    assert ottla.run("topic", "consume", name, "--last", 3, "-f", "%o=%v ").stdout == "1=2 501=3 502=4 "


def test_explains_an_empty_output_only_on_a_terminal(ottla, topic):
    name = topic()
    assert "no records were found" in ottla.on_terminal("topic", "consume", name, answers=[])[1]
    piped = ottla.run("topic", "consume", name)
    assert (piped.stdout, piped.stderr) == ("", "")


def test_follows_until_the_pipe_is_closed(ottla, topic):
    name = topic()
    ottla.run("topic", "produce", name, input="old\nlast\n")
    with running(ottla, "consume", name, "--last", 1, "--follow") as process:
        assert next_line(process) == b"last\n"
        ottla.run("topic", "produce", name, "new")
        assert next_line(process) == b"new\n"
        process.stdout.close()
        ottla.run("topic", "produce", name, "unread")
        assert process.wait(settings.PATIENCE) == 0 and process.stderr.read() == b""


def test_escapes_control_characters_only_on_a_terminal(ottla, topic, consume):
    name = topic()
    ottla.run("topic", "produce", name, "\x1b[2Jö")
    assert consume(name) == ["\x1b[2Jö"]
    assert ottla.on_terminal("topic", "consume", name, answers=[]) == (0, "\\x1b[2Jö\r\n")
