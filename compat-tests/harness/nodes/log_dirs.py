"""Clusters whose nodes have two log dirs."""

from pathlib import Path

from harness.paths import exchange
from harness.waiting import until
from harness.wire.connection import Connection


def second_dir(node) -> Path:
    return node.directory / "second"


def start_with_two_dirs(cluster) -> None:
    for node in cluster.nodes.values():
        node.overrides |= {
            "log.dirs": f"{node.data},{second_dir(node)}",
            "replica.high.watermark.checkpoint.interval.ms": "500",
        }
        node.configure()
    cluster.start()


def take_away(log_dir: Path) -> Path:
    """Lets a log dir fail at its next use. Returns the new place of its files."""
    gone = log_dir.with_name("gone")
    # A file in its place prevents the broker from creating the dir again.
    gone.write_text("no directory")
    exchange(log_dir, gone)
    return gone


def move(broker, topic: str, partitions: list[int], log_dir: Path) -> None:
    """Moves a broker's replicas to one of its log dirs, and waits until they are only there."""
    with Connection(broker) as connection:

        def accepted() -> bool:
            wanted = {"Path": str(log_dir), "Topics": [{"Name": topic, "Partitions": partitions}]}
            [result] = connection.ask("AlterReplicaLogDirs", 1, {"Dirs": [wanted]})["Results"]
            return not any(partition["ErrorCode"] for partition in result["Partitions"])

        def places() -> set[tuple[str, bool]]:
            answer = connection.ask("DescribeLogDirs", 1, {"Topics": [{"Topic": topic, "Partitions": partitions}]})
            listed = [(one["LogDir"], found) for one in answer["Results"] for found in one["Topics"]]
            return {(path, replica["IsFutureKey"]) for path, found in listed for replica in found["Partitions"]}

        until(f"the move of {topic} to begin", accepted)
        until(f"{topic} to be in {log_dir}", lambda: places() == {(str(log_dir), False)})
