"""The command and the console button resend the dead letters of a share group."""

import json
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import TopicPartition

from harness import settings, tiering
from harness.checks.console import commit, committed, create, offsets, write
from harness.clients.browser import request
from harness.clients.rdkafka import producer, read_all, values, with_leaders
from harness.clients.worker import Worker
from harness.costs import state
from harness.nodes import acls
from harness.nodes.mixed import rearrange
from harness.nodes.placement import make_topic_at, until_led
from harness.nodes.restarts import start_again
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.dead_letters import COPY, SUITABLE, TOPIC, idle_group
from harness.wire.group_log import OFFSETS
from harness.wire.share import STATE_TOPIC, coordinator

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no such command"), pytest.mark.xdist_group("console-resend")]


class Queue:
    """A share group, its topic with the same name, and a topic for dead letters."""

    def __init__(self, broker, name: str, copies: str = "true", letters: str = "", **config):
        self.broker, self.name = broker, create(broker, name, **config)
        self.letters = letters or create(broker, f"dlq.{name}", **SUITABLE)
        with Connection(broker) as connection:
            idle_group(connection, name, name, {TOPIC: self.letters, COPY: copies})

    def letter(self, value: str | bytes | None, **error_headers) -> dict:
        error_headers = {"topic": self.name, "partition": 0, "offset": 0, "group": self.name} | error_headers
        return {"value": value, "headers": {f"__dlq.errors.{key}": str(field) for key, field in error_headers.items()}}

    def add(self, letters) -> None:
        write(self.broker, self.letters, list(letters))

    def resend(self, *options: str, code: int | None = 0, server: str = "") -> dict:
        line = [
            settings.OTTLA_BIN,
            "cluster",
            "--bootstrap-server",
            server or self.broker.bootstrap,
            "resend-dead-letters",
        ]
        done = subprocess.run([*line, self.name, "--json", *options], input=b"", capture_output=True)
        assert code in (None, done.returncode), done
        return json.loads(done.stdout) | {"stderr": done.stderr.decode()}

    def jobs(self) -> list[tuple]:
        return [(it.key(), it.value(), it.headers()) for it in read_all(self.broker.bootstrap, self.name)]

    def values(self) -> list[str]:
        return [value.decode() for _, value, _ in self.jobs()]


@pytest.fixture
def new_queue(broker, unique):
    return lambda **options: Queue(broker, unique("jobs"), **options)


@pytest.mark.parametrize("copies", [pytest.param("true", marks=pytest.mark.long), "false"])
def test_sends_each_job_once_when_it_fails_again(broker, new_queue, copies):
    """The jobs fill several chunks. Their producer tries to send them elsewhere."""
    queue, count = new_queue(copies=copies), 60
    headers = [("__dlq.errors.topic", b"other"), ("twice", b"\xff"), ("twice", None)]
    jobs = [(bytes([0, n % 3]), f"{n:010000} reject".encode(), headers) for n in range(count)]
    write(broker, queue.name, [dict(zip(("key", "value", "headers"), job, strict=True)) for job in jobs])
    worker = Worker(broker.bootstrap, queue.name, queue.name)
    try:
        until("the dead letters", lambda: offsets(broker, queue.letters)[1] == count)
        assert queue.resend("--yes", "--trust-offsets")["sent_count"] == count
        until("the new dead letters", lambda: offsets(broker, queue.letters)[1] == 2 * count)
    finally:
        worker.kill()
    assert queue.resend("--dry-run")["found_count"] == count
    assert queue.jobs() == jobs * 2


def test_sends_only_the_rest_when_a_selection_came_first(new_queue):
    queue = new_queue()
    other = new_queue(letters=queue.letters)
    queue.add(one.letter(str(n)) for n in range(5) for one in (queue, other))
    assert "Add --yes" in queue.resend(code=1)["error"]
    assert "does not exist" in queue.resend("--only=7", code=1)["error"]
    runs = (["--only=0:6-7,0:2"], [], [], ["--again", "--only=0:0"])
    assert [queue.resend("--yes", *options)["sent_count"] for options in runs] == [2, 3, 0, 1]
    assert queue.values() == list("130240")
    assert other.resend("--yes")["sent_count"] == 5


def test_keeps_letters_waiting_when_they_cannot_be_sent(broker, admin, new_queue):
    queue, victim = new_queue(**{"max.message.bytes": "300"}), create(broker, "victim")
    write(broker, queue.name, [{"value": "purged"}, {"value": "kept"}])
    [purged] = with_leaders(admin).delete_records([TopicPartition(queue.name, 0, 1)]).values()
    purged.result()
    forged = [queue.letter("x", topic=victim), queue.letter("x", topic=queue.letters), queue.letter("x", partition=1)]
    uncopied = [queue.letter(None, offset=offset) for offset in (0, 1, 99)]
    sized = [queue.letter(value) for value in ("small", bytes(range(256)), "z" * 1000, "last")]
    queue.add([*forged, *uncopied, *sized, {"value": "no dead letter"}])
    # This dead letter is older than the record at its offset.
    queue.add([queue.letter(None, offset=1) | {"timestamp": 1}])
    for sent in (4, 0):
        result = queue.resend("--yes", "--trust-offsets", code=1)
        named = [error.removeprefix("cannot send ").split(": ")[0] for error in result["errors"]]
        assert (result["sent_count"], named) == (sent, ["0:0, 0:1, 0:2", "0:3, 0:5", "0:11", "0:7"])
    assert queue.resend("--yes", "--discard")["discarded_count"] == 7
    assert queue.resend()["found_count"] == 0
    assert queue.values() == ["kept", "kept", "small", "z" * 1000, "last"] and offsets(broker, victim) == (0, 0)


def test_names_the_rest_when_the_progress_cannot_be_stored(new_broker):
    """The broker accepts only enough offset metadata for a leader epoch, but progress beyond a gap needs more."""
    queue = Queue(new_broker({"offset.metadata.max.bytes": "2"}).start(), "jobs")
    queue.add(queue.letter(str(n)) for n in range(5))
    failed = queue.resend("--yes", "--only=0:1,0:3-", code=1)
    assert (failed["sent_count"], failed["complete"], failed["remaining"]) == (1, False, "0:3-4")
    assert "sends them twice" in failed["stderr"]
    whole = queue.resend("--yes")
    assert (whole["complete"], whole["remaining"]) == (True, None) and "twice" not in whole["stderr"]
    assert queue.values() == list("101234")


def test_sends_no_other_record_when_its_topic_is_recreated(broker, admin, new_queue):
    """The new record has an old timestamp, as after a copy from another cluster."""
    queue = new_queue(copies="false")
    queue.add([queue.letter(None)])
    admin.delete_topics([queue.name])[queue.name].result()
    Queue(broker, queue.name, "false", queue.letters)
    write(broker, queue.name, [{"value": "other", "timestamp": tiering.minutes_ago(10)}])
    assert "--trust-offsets" in queue.resend("--yes", code=1)["stderr"]
    assert queue.values() == ["other"]


@pytest.mark.parametrize("delay", ["0", pytest.param("3000", marks=pytest.mark.long)])
def test_sends_each_letter_once_when_runs_overlap(new_broker, delay):
    """With a delay, the runs join the same generation."""
    queue = Queue(new_broker({"group.initial.rebalance.delay.ms": delay}).start(), "jobs", partitions=2)
    queue.add(queue.letter(str(n), partition=n % 2) for n in range(100))
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda _: queue.resend("--yes", code=None), range(3)))
    assert sorted(result["sent_count"] for result in results) == [0, 0, 100]
    assert all("another run" in error for result in results for error in result.get("errors", []))
    assert queue.resend()["found_count"] == 0


@pytest.mark.long
@pytest.mark.timeout(400)
def test_keeps_the_progress_when_other_offsets_expire(new_broker):
    """The offset of the group `later` is committed after the progress of the resend."""
    retention = {"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "1"}
    broker = new_broker(retention | {"offsets.topic.num.partitions": "1"}).start()
    queue = Queue(broker, "jobs")
    queue.add([queue.letter("job")])
    assert queue.resend("--yes")["sent_count"] == 1
    commit(broker, "later", "jobs", {0: 1})
    until("the expiry", lambda: committed(broker, "later", "jobs")[0] < 0, patience=300)
    assert queue.resend("--dry-run")["found_count"] == 0


@pytest.mark.long
def test_sends_new_letters_when_their_topic_lost_its_end(new_cluster):
    """Broker 4 lacks two dead letters that were already resent, and assigns their offsets to new ones."""
    cluster = new_cluster("1+3").start()
    node, lost, elected = cluster.brokers
    for topic in (OFFSETS, STATE_TOPIC):
        make_topic_at(cluster, topic, {0: [2]}, min_insync_replicas="1")
    make_topic_at(cluster, "dlq.jobs", {0: [3, 4]}, min_insync_replicas="1", unclean_leader_election_enable="true")
    queue = Queue(node, "jobs", letters="dlq.jobs")
    rearrange(cluster, "jobs", {0: [2]})
    queue.add([queue.letter("a")])
    elected.terminate()
    queue.add(queue.letter(value) for value in "bc")
    assert queue.resend("--yes")["sent_count"] == 3
    lost.terminate()
    start_again(elected)
    until_led(cluster, "dlq.jobs", 0, 4)
    queue.add(queue.letter(value) for value in "def")
    assert [queue.resend("--yes")["sent_count"] for _ in range(2)] == [3, 0]
    assert queue.values() == list("abcdef")


def test_keeps_the_partitions_when_letters_are_mixed(broker, new_queue):
    queue = new_queue(partitions=3, letters=create(broker, "dlq.mixed", 2))
    queue.add(queue.letter(str(n), partition=n % 3) | {"partition": n % 3 % 2} for n in range(9))
    assert queue.resend("--yes")["sent_count"] == 9
    found = values(broker.bootstrap, queue.name, 3)
    assert ["".join(found[index]) for index in range(3)] == ["036", "147", "258"]


@pytest.mark.long
@pytest.mark.parametrize("stop", ["terminate", "kill"])
def test_sends_each_letter_once_when_its_leaders_change(new_cluster, stop):
    """Node 3 leads the partitions of the jobs, the dead letters and the progress.
    Each dead letter needs its own request."""
    cluster, count = new_cluster("3", overrides={"offsets.topic.num.partitions": "1"}).start(), 2000
    node = cluster.nodes[1]
    with Connection(node) as connection:
        coordinator(connection, "jobs")
    rearrange(cluster, OFFSETS, {0: [1, 2, 3]})
    queue = Queue(node, "jobs", partitions=2)
    queue.add(queue.letter(f"{n:01000}", partition=n % 2) for n in range(count))
    for topic, partitions in ((queue.name, 2), (queue.letters, 1), (OFFSETS, 1)):
        rearrange(cluster, topic, {index: [3, 1, 2] for index in range(partitions)})
    with ThreadPoolExecutor() as pool:
        run = pool.submit(queue.resend, "--yes")
        until("the first job", lambda: offsets(node, queue.name)[1] > 0)
        assert not run.done()
        getattr(cluster.nodes[3], stop)()
        assert run.result()["sent_count"] == count
    found = values(node.bootstrap, queue.name, 2)
    assert [list(map(int, found[index])) for index in (0, 1)] == [list(range(index, count, 2)) for index in (0, 1)]
    assert queue.resend()["found_count"] == 0


@pytest.mark.long
@pytest.mark.parametrize("again", [False, True])
def test_sends_each_letter_once_when_a_run_is_continued(broker, new_queue, again):
    queue, count = new_queue(partitions=2), 2000
    queue.add(queue.letter(str(n), partition=n % 2) for n in range(count))
    line = [settings.OTTLA_BIN, "cluster", "--bootstrap-server", broker.bootstrap, "resend-dead-letters", queue.name]
    if again:
        queue.resend("--yes", "--discard")
        line.append("--again")
    with subprocess.Popen([*line, "--yes"], stderr=subprocess.PIPE, text=True) as run:
        until("the first job", lambda: offsets(broker, queue.name)[1] > 0)
        run.send_signal(signal.SIGINT)
        options = run.stderr.read().partition("Continue with: ")[2].split()
    assert run.returncode == 130
    assert 0 < queue.resend("--yes", *options)["sent_count"] < count
    found = values(broker.bootstrap, queue.name, 2)
    assert sorted(map(int, found[0] + found[1])) == list(range(count))


@pytest.mark.long
def test_discards_nothing_when_a_transaction_hides_letters(broker, new_queue):
    queue = new_queue()
    client = producer(broker.bootstrap, **{"transactional.id": queue.name})
    client.init_transactions()
    client.begin_transaction()
    client.produce(queue.letters, "open")
    client.flush()
    queue.add([queue.letter("hidden")])
    assert "nothing was discarded" in queue.resend("--yes", "--discard", code=1)["error"]
    client.abort_transaction()
    until("the dead letter", lambda: queue.resend("--dry-run")["found_count"] == 1)


def test_refuses_a_letter_when_it_is_in_another_topic(broker, new_queue):
    write(broker, create(broker, "own"), [new_queue().letter("pay me")])
    status, _, page = request(broker, "/topics/resend?topic=own&partition=0&offset=0")
    assert status == 400 and "may be forged" in page


@pytest.mark.long
def test_sends_nothing_when_a_permission_is_missing(tmp_path):
    """The permissions are those of docs/queues.md."""
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    login = f'{module} required username="denied" password="{state.PASSWORD}";'
    (file := tmp_path / "client").write_text(
        f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}"
    )
    with state.StatefulBroker(tmp_path / "node") as broker, Connection(broker) as connection:
        queue, server = Queue(broker, "jobs"), f"{broker.host}:{broker.ports[state.BROKER]}"
        queue.add([queue.letter("job")])
        for *permission, words in (
            ("describe-configs", "group", "jobs", "read the configuration"),
            ("read", "topic", "dlq.jobs", "read the topic"),
            ("describe", "group", "ottla-resend.jobs", "read the offsets"),
            ("describe", "group", "jobs", "describe group"),
            ("write", "topic", "jobs", "reads no topic"),
            ("read", "group", "ottla-resend.jobs", "store the progress"),
        ):
            assert words in str(queue.resend("--yes", f"--command-config={file}", code=1, server=server))
            connection.ask("CreateAcls", 3, {"Creations": [acls.acl(*permission, "*") | {"Principal": "User:denied"}]})
        queue.resend("--yes", f"--command-config={file}", server=server)
        assert queue.values() == ["job"]


@pytest.mark.long
def test_counts_and_sends_letters_when_the_button_is_pressed(tab, broker, new_queue):
    queue = new_queue()
    jobs = [json.dumps({"job": n}) for n in range(6)]
    queue.add([*(queue.letter(job) | {"key": "ann"} for job in jobs), queue.letter("x", group="other")])
    tab.open("/topics/resend", group=queue.name)
    tab.fill(pick1=True, pick3=True)
    tab.until_shown("This writes 2 records")
    tab.inspect("resend")
    tab.change(confirm=queue.name)
    tab.open("/topics/resend", group=queue.name)
    tab.by_command(only="0:0", discard=True)
    tab.open("/topics/resend", group=queue.name)
    queue.add([queue.letter("unseen")])
    tab.change(confirm=queue.name)
    assert queue.values() == [jobs[n] for n in (1, 3, 2, 4, 5)]
    assert f"Sent 3 dead letters of group {queue.name}" in broker.log


@pytest.mark.long
def test_names_the_letter_when_the_button_cannot_send_it(tab, new_queue):
    queue = new_queue()
    queue.add([queue.letter("good"), queue.letter("forged", topic="other"), queue.letter("x", group="other")])
    until("the count", lambda: tab.open("/groups/show", group=queue.name) and "3 dead letters in" in tab.text)
    tab.inspect("queue-dead-letters")
    tab.click("Send again")
    assert "2 dead letters in" in tab.text, "only the form reads the records, and so knows their groups"
    tab.change(confirm=queue.name)
    assert "Cannot send 0:1" in tab.text and "has 1 dead letter in" in tab.text
    tab.click("Send again")
    tab.submit(confirm=queue.name)
    assert "Sent 0 dead letters" in tab.text and "Cannot send 0:1" in tab.text
    tab.inspect("resend-failed")
    tab.change(discard=True, confirm=queue.name)
    assert "The queue has" not in tab.text and queue.values() == ["good"]
