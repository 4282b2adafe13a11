"""Clusters whose nodes have two log dirs."""

from pathlib import Path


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
