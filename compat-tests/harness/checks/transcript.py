"""Runs Kafka's cluster tools, and compares their output with transcripts that were recorded from Kafka."""

import difflib
import os
import re
from pathlib import Path

from harness import settings
from harness.wire.connection import Connection

TOOLS = "org.apache.kafka.tools."
TOPICS = TOOLS + "TopicCommand"
REASSIGN = TOOLS + "reassign.ReassignPartitionsCommand"
ELECT = TOOLS + "LeaderElectionCommand"
LOG_DIRS = TOOLS + "LogDirsCommand"
QUORUM = TOOLS + "MetadataQuorumCommand"
CLUSTER = TOOLS + "ClusterTool"
FEATURES = TOOLS + "FeatureCommand"
DUMP = TOOLS + "DumpLogSegments"

RECORDED = settings.ROOT / "tests/cluster/tools"


def directory_id(node) -> str:
    """Returns the directory id of a formatted node, which the storage tool has chosen or was given."""
    return re.search(r"^directory\.id=(\S+)", (node.data / "meta.properties").read_text(), re.MULTILINE)[1]


class Transcript:
    """Runs tools and records their output. Names replace values that differ between runs."""

    def __init__(self, cluster, tools):
        self.cluster, self.tools, self.lines = cluster, tools, []
        self.names: dict[str, str] = {cluster.cluster_id: "CLUSTER-ID"}
        for node in cluster.nodes.values():
            self.names[f"{node.host}:{node.port}"] = f"BROKER-{node.number}"
            self.names[f"{node.host}:{node.controller_port}"] = f"CONTROLLER-{node.number}"
            self.names[f"{node.host} {node.port}"] = f"BROKER {node.number}"
            self.names[f"{node.host} {node.controller_port}"] = f"CONTROLLER {node.number}"
            self.names[f":{node.controller_port}"] = f":CONTROLLER-PORT-{node.number}"
            self.names[f":{node.port}"] = f":PORT-{node.number}"
            self.names[str(node.data)] = f"DATA-{node.number}"
            self.names[directory_id(node)] = f"DIRECTORY-{node.number}"
        self.ids = 0

    def step(self, main: str, *arguments: str, controllers: bool = False, hide=lambda text: text) -> str:
        """Runs a tool to its end and returns its unchanged output. `hide` replaces more values that may differ."""
        how = (
            ["--bootstrap-controller", self.cluster.bootstrap_controllers]
            if controllers
            else ["--bootstrap-server", self.cluster.bootstrap]
        )
        run = self.tools.run
        # ClusterTool expects its command before the cluster's address.
        done = run(main, arguments[0], *how, *arguments[1:]) if main == CLUSTER else run(main, *how, *arguments)
        printed = "".join(line + "\n" for line in (done.out + done.err).splitlines() if self._worth(line))
        shown = " ".join([main.rsplit(".", 1)[-1], *arguments])
        printed = re.sub(r"^ \(org\.apache\.\S+\)\n", "", printed, flags=re.MULTILINE)
        self.lines += [f"$ {self._named(shown)}", *self._named(hide(printed)).splitlines(), f"[{done.status}]", ""]
        return printed

    def update_features(self, version: int, how: int, dry_run: bool, **levels: int) -> None:
        """Sends UpdateFeatures directly and records each field of the response. `kraft_version=1` sets the feature
        kraft.version."""
        # Version 0 has only AllowDowngrade, and later versions have only UpgradeType.
        updates = [
            {"Feature": name.replace("_", "."), "MaxVersionLevel": level, "AllowDowngrade": how, "UpgradeType": how}
            for name, level in levels.items()
        ]
        with Connection(self.cluster.brokers[0]) as connection:
            answer = connection.ask("UpdateFeatures", version, {"FeatureUpdates": updates, "ValidateOnly": dry_run})
        result = [f"error {answer['ErrorCode']}", f"message {answer['ErrorMessage']}"]
        result += [f"{one['Feature']}: {one['ErrorCode']} {one['ErrorMessage']}" for one in answer.get("Results", [])]
        self.lines += [
            f"UpdateFeatures v{version} type {how}{' dry-run' if dry_run else ''} {levels}",
            *map(self._named, result),
            "",
        ]

    @staticmethod
    def _worth(line: str) -> bool:
        """False for stack traces and log lines, which depend on the tool only."""
        noise = r"\s+at |\[\d{4}-|Caused by|\s+\.\.\. |\s+Suppressed: |java\.util\.concurrent|null$|ToolHost\$Ended"
        return bool(line.strip()) and not re.match(noise, line)

    def _named(self, text: str) -> str:
        for what, name in self.names.items():
            text = text.replace(what, name)
        # The controller that responds and the order of the ISR are random.
        text = re.sub(r"Local controller \d", "Local controller N", text)
        text = re.sub(r"the set of voters \[.*\]", "the set of voters [...]", text)
        text = re.sub(r"Isr: ([\d,]+)", lambda found: "Isr: " + ",".join(sorted(found[1].split(","))), text)
        text = re.sub(r"/\S*/t-?\S*\.json", "FILE.json", text)

        def topic_id(found: re.Match) -> str:
            return found[1] + self.names.setdefault(
                found[2], f"TOPIC-ID-{len([n for n in self.names.values() if n.startswith('TOPIC-ID')]) + 1}"
            )

        return re.sub(r"(TopicId: )([\w-]{22})", topic_id, text)

    def check(self, name: str, directory: Path = RECORDED) -> None:
        """Compares the output with the recorded transcript, or records it."""
        file, text = directory / f"{name}.txt", "\n".join(self.lines)
        if os.environ.get("RECORD"):
            assert settings.TARGET == "kafka", "transcripts are recorded from Kafka: TARGET=kafka"
            file.parent.mkdir(exist_ok=True)
            file.write_text(text)
        difference = "\n".join(difflib.unified_diff(file.read_text().splitlines(), text.splitlines(), lineterm=""))
        assert not difference, f"the output differs from {file}:\n{difference}"


def metadata_records(tools, node) -> list[tuple[int, str]]:
    """Returns the output of kafka-dump-log --cluster-metadata-decoder for a node's metadata log: offsets and payloads,
    with ids without quotes."""
    files = sorted((node.data / "__cluster_metadata-0").glob("*.log"))
    out = tools.run(DUMP, "--cluster-metadata-decoder", "--files", ",".join(map(str, files))).ok().out
    lines = [line for line in out.splitlines() if " payload: {" in line]
    return [(int(re.search(r"offset: (\d+)", line)[1]), line.split(" payload: ", 1)[1]) for line in lines]
