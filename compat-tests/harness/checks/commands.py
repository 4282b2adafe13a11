"""Transcripts of command line tools: commands with the output of Kafka's tools.

    ! topic words --partitions 2                        prepares the broker: see `Shell`
    $ kafka-console-producer --bootstrap-server BROKER --topic words
    < one                                               standard input
    > the output
    2> the standard error
    [0]                                                 the exit status

Placeholders replace values that differ between runs: BROKER, TOPIC-ID, MEMBER-ID and so on. `DIR` is a directory for
files.
"""

import difflib
import os
import re
import shlex
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from harness import settings
from harness.clients import rdkafka
from harness.clients.jvm import Jvm, Outcome
from harness.clients.member import Member, until_balanced
from harness.wire import idle_members

TOOLS = "org.apache.kafka.tools."

#: Kafka's main classes of the scripts.
MAIN = {
    "kafka-acls": TOOLS + "AclCommand",
    "kafka-broker-api-versions": TOOLS + "BrokerApiVersionsCommand",
    "kafka-cluster": TOOLS + "ClusterTool",
    "kafka-configs": "kafka.admin.ConfigCommand",
    "kafka-console-consumer": TOOLS + "consumer.ConsoleConsumer",
    "kafka-console-producer": TOOLS + "ConsoleProducer",
    "kafka-console-share-consumer": TOOLS + "consumer.ConsoleShareConsumer",
    "kafka-consumer-groups": TOOLS + "consumer.group.ConsumerGroupCommand",
    "kafka-delegation-tokens": TOOLS + "DelegationTokenCommand",
    "kafka-delete-records": TOOLS + "DeleteRecordsCommand",
    "kafka-dump-log": TOOLS + "DumpLogSegments",
    "kafka-features": TOOLS + "FeatureCommand",
    "kafka-get-offsets": TOOLS + "GetOffsetShell",
    "kafka-groups": TOOLS + "GroupsCommand",
    "kafka-leader-election": TOOLS + "LeaderElectionCommand",
    "kafka-log-dirs": TOOLS + "LogDirsCommand",
    "kafka-metadata-quorum": TOOLS + "MetadataQuorumCommand",
    "kafka-reassign-partitions": TOOLS + "reassign.ReassignPartitionsCommand",
    "kafka-share-groups": TOOLS + "consumer.group.ShareGroupCommand",
    "kafka-streams-groups": TOOLS + "streams.StreamsGroupCommand",
    "kafka-topics": TOOLS + "TopicCommand",
    "kafka-transactions": TOOLS + "TransactionsCommand",
}


def start(name: str, bootstrap: str, *arguments: str, **streams) -> subprocess.Popen:
    """Starts a tool in its own process: Ottla's, or Kafka's if the broker is Kafka."""
    kafka = [settings.ROOT / "kafka/run-class", settings.KAFKA_TOOLS_VERSION, MAIN[name]]
    command = kafka if settings.TARGET == "kafka" else [settings.OTTLA_BIN, name]
    return subprocess.Popen([*command, "--bootstrap-server", bootstrap, *arguments], text=True, **streams)


@contextmanager
def running(name: str, bootstrap: str, *arguments: str, **streams) -> Iterator[subprocess.Popen]:
    """Same as `start`, and kills the tool at the end."""
    with start(name, bootstrap, *arguments, **streams) as process:
        try:
            yield process
        finally:
            process.kill()


class BuiltIn:
    """A replacement for a `Jvm` that runs Ottla's tool for a main class of Kafka if there is one, and Kafka's
    otherwise."""

    def __init__(self, name: str, jvm: Jvm):
        self.name, self.jvm = name, jvm

    def run(self, main: str, *arguments: str, stdin: str = "") -> Outcome:
        """Same as `Jvm.run`."""
        if main != MAIN[self.name]:
            return self.jvm.run(main, *arguments, stdin=stdin)
        done = _finished([settings.OTTLA_BIN, self.name, *arguments], stdin)
        done.err = re.sub(rf"^({HELP}).*\n", "", done.err, flags=re.MULTILINE)
        return done


def _finished(command: list, stdin: str) -> Outcome:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=settings.PATIENCE)
    return Outcome(done.returncode, done.stdout, done.stderr)


#: The prefixes of the lines on standard error that only Ottla's tools print: hints, and a message while they wait.
HELP = r"Hint: |(WARN )?Waiting up to \d+ s more"
#: Commands with these options only read. They are repeated until the broker has applied an earlier change.
READS = ("--describe", "--list", "--export")


@dataclass
class Step:
    """A command, its input, and what is expected."""

    line: str
    input: list[str] = field(default_factory=list)
    output: list[str] = field(default_factory=list)


def parse(text: str) -> list[Step]:
    """Splits a transcript into steps. Comments and blank lines belong to the step before them."""
    steps: list[Step] = []
    for line in text.splitlines():
        if line.startswith(("$ ", "! ")):
            steps.append(Step(line))
        elif line.startswith(("#", "< ")) or line in ("", "<"):
            if steps:
                steps[-1].input.append(line)
            else:
                steps.append(Step(line))
        else:
            steps[-1].output.append(line)
    return steps


class Shell:
    """Runs the steps of a transcript against a broker, with Kafka's tools (`jvm`) or with Ottla's."""

    def __init__(self, broker, directory: Path, jvm: Jvm | None):
        self.broker, self.directory, self.jvm = broker, directory, jvm
        self.members: list[Member] = []
        self.idle: list[idle_members.IdleMember] = []
        self.links = directory / "bin"
        self.links.mkdir(exist_ok=True)

    def close(self) -> None:
        """Ends all consumers."""
        for members in (self.members, self.idle):
            while members:
                members.pop().leave()

    def run(self, step: Step) -> list[str]:
        """Runs a step and returns its output."""
        line = step.line.replace("BROKER", self.broker.bootstrap).replace("DIR", str(self.directory))
        words = shlex.split(line[2:])
        if line.startswith("! "):
            getattr(self, words[0])(*words[1:])
            return []
        stdin = "".join(line[2:] + "\n" for line in step.input if line.startswith("<"))
        done = self._tool(words[0], words[1:], stdin)
        out = [f"> {line}" if line else ">" for line in self._masked(done.out).splitlines()]
        err = [f"2> {line}" for line in errors(self._masked(done.err))]
        return [*out, *err, f"[{done.status}]"]

    def _tool(self, name: str, arguments: list[str], stdin: str) -> Outcome:
        if self.jvm:
            return self.jvm.run(MAIN[name], *arguments, stdin=stdin)
        link = self.links / name
        if not link.exists():
            link.symlink_to(settings.OTTLA_BIN)
        return _finished([link, *arguments], stdin)

    def _masked(self, text: str) -> str:
        for value, word in [
            (self.broker.bootstrap, "BROKER"),
            (str(self.directory), "DIR"),
            (self.broker.cluster_id, "CLUSTER-ID"),
        ]:
            text = text.replace(value, word)
        # In ToolHost, `System.exit` is an exception, which these tools report on standard output.
        text = re.sub(r"\nError: Executing (share|streams) group command failed due to null\n", "", text)
        # Some tools print stack traces on standard output. Ottla's print no stack frames.
        text = re.sub(r"^\t(at \S+\(.*\)|\.\.\. \d+ more)\n", "", text, flags=re.MULTILINE)
        text = re.sub(r"Error while executing ACL command: null\nToolHost\$Ended\n\n", "", text)
        text = re.sub(r"(TopicId: )[\w-]{22}", r"\1TOPIC-ID", text)
        # Kafka's order of a user's credentials changes from one start to the next.
        text = re.sub(r"(SCRAM-SHA-512=iterations=\d+), (SCRAM-SHA-256=iterations=\d+)", r"\2, \1", text)
        return re.sub(r"-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "-MEMBER-ID", text)

    # ---- preparations

    def topic(self, name: str, partitions: str = "1", *configs: str) -> None:
        """Creates a topic: `topic NAME [PARTITIONS [KEY=VALUE]...]`."""
        rdkafka.create_topic(self.broker.bootstrap, name, int(partitions), dict(c.split("=", 1) for c in configs))

    def produce(self, topic: str, *records: str) -> None:
        """Writes records: `produce TOPIC PARTITION:VALUE[@TIMESTAMP]...`."""
        rows = []
        for record in records:
            partition, value = record.split(":", 1)
            value, _, timestamp = value.partition("@")
            rows.append({"partition": int(partition), "value": value, "timestamp": int(timestamp or 1_700_000_000_000)})
        rdkafka.produce(self.broker.bootstrap, topic, rows)

    def commit(self, group: str, *offsets: str) -> None:
        """Commits offsets: `commit GROUP TOPIC:PARTITION:OFFSET...`."""
        parts = [offset.rsplit(":", 2) for offset in offsets]
        rdkafka.commit(self.broker.bootstrap, group, *(rdkafka.TopicPartition(t, int(p), int(o)) for t, p, o in parts))

    def member(self, group: str, topic: str, partitions: str) -> None:
        """Adds a consumer to a group and waits until it has all partitions: `member GROUP TOPIC PARTITIONS`."""
        self.members.append(Member(self.broker.bootstrap, group, topic, client_id="the-client"))
        until_balanced(self.members, int(partitions))

    def consumer(self, group: str, topic: str, partitions: str) -> None:
        """Same as `member`, with the consumer protocol: `consumer GROUP TOPIC PARTITIONS`."""
        self.idle.append(idle_members.consumer(self.broker, group, "the-member", [topic]))
        idle_members.settle(self.idle[-1:], int(partitions))

    def streams(self, group: str, topic: str, tasks: str) -> None:
        """Adds a member to a Streams group. Waits for its tasks, unless there are 0: `streams GROUP TOPIC TASKS`."""
        self.idle.append(idle_members.streams(self.broker, group, "the-member", topic))
        if int(tasks):
            idle_members.settle(self.idle[-1:], int(tasks))

    def share(self, group: str, member: str, topic: str, partitions: str) -> None:
        """Adds a member to a share group, and waits for its partitions: `share GROUP MEMBER TOPIC PARTITIONS`."""
        self.idle.append(idle_members.share(self.broker, group, member, [topic]))
        idle_members.settle(self.idle[-1:], int(partitions))

    def leave(self) -> None:
        """Ends all consumers: `leave`."""
        self.close()

    def file(self, name: str, *lines: str) -> None:
        """Writes a file: `file DIR/NAME LINE...`."""
        Path(name).write_text("".join(line + "\n" for line in lines))


def errors(text: str) -> list[str]:
    """Returns the standard error without what is specific to Java: stack frames and the prefixes of log lines. The
    option list has different descriptions in Ottla."""
    lines = []
    for line in text.splitlines():
        if re.match(r"Option( .*| )Description", line):
            break
        line = re.sub(r"^(\[\d{4}-\d\d-\d\d [\d:,]+\] )?(ERROR|WARN) |^Exception in thread \"main\" ", "", line)
        # In ToolHost, `System.exit` is an exception, which some tools report as `null`.
        # Kafka's consumer recommends a new protocol, and its clients log their attempts.
        noise = (
            r"The consumer rebalance protocol|\[(Producer|(Share)?Consumer|AdminClient) clientId|\s*$|\s+at "
            r"|\s+Suppressed: |\s+\.\.\. \d+ more| \((org\.apache\.)?kafka\.\S+\)$|null$|ToolHost\$Ended"
            r"|com\.fasterxml\.|Caused by: (joptsimple|java\.lang\.NumberFormat)"
        )
        if not re.match(noise, line) and not re.match(HELP, line):
            lines.append(re.sub(r" \((org\.apache\.)?kafka\.\S+\)$", "", line))
    return lines


def once(output: list[str]) -> list[str]:
    """Leaves out each line of standard error that another one quotes at its end. Ottla prints an error only once."""
    texts = {line: line[3:].removeprefix("Caused by: ") for line in output if line.startswith("2> ")}
    return [
        line for line in output if line not in texts or not any(t.endswith(f": {texts[line]}") for t in texts.values())
    ]


def check(shell: Shell, file: Path) -> None:
    """Compares a transcript with the output of the tools, or records it with Kafka's tools and broker."""
    steps = parse(file.read_text())
    if os.environ.get("RECORD"):
        assert settings.TARGET == "kafka" and shell.jvm, "transcripts are recorded from Kafka: TARGET=kafka"
        for step in steps:
            step.output = recorded(shell, step)
        file.write_text(
            "".join(
                "".join(
                    f"{line}\n"
                    for line in [
                        step.line,
                        *(i for i in step.input if i.startswith("<")),
                        *step.output,
                        *(i for i in step.input if not i.startswith("<")),
                    ]
                )
                for step in steps
            )
        )
        return
    expected, printed = [], []
    for step in steps:
        expected += [step.line, *once(step.output)]
        printed += [step.line, *once(repeated(shell, step))]
    difference = "\n".join(difflib.unified_diff(expected, printed, "Kafka", "this run", n=2, lineterm=""))
    assert not difference, f"{file.name}:\n{difference}"


def repeated(shell: Shell, step: Step) -> list[str]:
    """Returns the output of a step. A reading command is repeated until the broker has applied earlier changes."""
    if not step.line.startswith(("$ ", "! ")):
        return []
    seen, deadline = shell.run(step), time.monotonic() + 3
    while once(seen) != once(step.output) and any(word in step.line for word in READS) and time.monotonic() < deadline:
        time.sleep(0.1)
        seen = shell.run(step)
    return seen


def recorded(shell: Shell, step: Step) -> list[str]:
    """Returns the output of a step. A reading command is repeated until its output stays the same."""
    if not step.line.startswith(("$ ", "! ")):
        return []
    seen = shell.run(step)
    while step.line.startswith("$ ") and any(word in step.line for word in READS):
        time.sleep(0.3)
        again = shell.run(step)
        if again == seen:
            break
        seen = again
    return seen
