"""`ottla mirror`. The mirrors themselves are tested in `tests/mirror`, with `kafka-cluster-mirrors`."""

import pytest

from harness import mirroring, tiering
from harness.cli import Ottla
from harness.mirroring import NEEDS_ATTENTION, POLICY_VIOLATION, Mirror, filled, log_of, until_copied, write

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")
QUICK = [f"--config={key}={value}" for key, value in mirroring.QUICK.items()]


@pytest.fixture
def pair(new_broker):
    """A source with ten records in the topic `orders`, and a destination."""
    source, destination = mirroring.started(*(new_broker(mirroring.properties()) for _ in range(2)))
    filled(source, "orders")
    return source, destination


def states(mirrors: list[dict]) -> dict[str, str]:
    return {row["topic"]: row["state"] for row in mirrors[0]["partitions"]}


def test_moves_to_a_new_cluster_when_each_step_is_confirmed(pair):
    source, destination = pair
    ottla = Ottla(destination.bootstrap)
    filled(source, "logs")
    created = ottla.run("mirror", "create", "main", "--source", source.bootstrap, *QUICK).stdout
    assert "`ottla mirror describe main --watch`, and cut over with `ottla mirror cutover main`" in created
    assert source.bootstrap in ottla.run("mirrors", "ls").stdout
    described = ottla.json("mirror", "describe", "main", "--watch")
    assert states(described["mirrors"]) == {"orders": "MIRRORING", "logs": "MIRRORING"}
    assert "Did you mean main?" in ottla.error("mirror", "describe", "mian")
    assert "Use `ottla mirror cutover main` first" in ottla.error("mirror", "delete", "main", "--yes")

    assert "Paused 1 topic" in ottla.run("mirror", "pause", "main", "--topics", "logs").stdout
    Mirror(source, destination, "main").until_partition("logs", state="PAUSED")
    refusal = ottla.error("mirror", "cutover", "main", "--yes", "--timeout", "1s")
    assert "Use `ottla mirror resume main`" in refusal and "--emergency" not in refusal
    ottla.run("mirror", "resume", "main")

    assert "lets clients write to: logs, orders." in ottla.run("mirror", "cutover", "main", "--dry-run").stdout
    assert "Add --yes" in ottla.error("mirror", "cutover", "main")
    assert ottla.on_terminal("mirror", "cutover", "main", answers=[("Cut over?", "n")])[0] == 1
    assert write(destination, "orders")[0] == POLICY_VIOLATION
    assert ottla.on_terminal("mirror", "cutover", "main", answers=[("Cut over?", "y")])[0] == 0
    assert write(destination, "orders") == (0, 10)

    assert "deletes the settings" in ottla.run("mirror", "delete", "main", "--dry-run").stdout
    assert set(states(ottla.json("mirror", "list")).values()) == {"STOPPED"}
    ottla.run("mirror", "delete", "main", "--yes")
    assert ottla.json("mirror", "list") == []


def test_previews_the_loss_when_failing_back(pair, tmp_path):
    main, standby = pair
    at_main, at_standby = Ottla(main.bootstrap), Ottla(standby.bootstrap)
    file = mirroring.write_properties(tmp_path / "main.properties", {"bootstrap.servers": main.bootstrap})
    at_standby.run("mirror", "create", "main", "--config-file", file)
    alter = ["mirror", "alter", "main", "--config-file", file]
    refused = at_standby.run(*alter, code=1)
    assert "return to their defaults" in refused.stdout and "Add --yes" in refused.stderr
    assert "topics.inclde" in at_standby.error(*alter, "-c", "topics.inclde=a", "--yes")
    at_standby.run(*alter, *QUICK, "--yes")
    until_copied(main, standby, "orders")
    main.kill()
    assert "will be missing" in at_standby.run("mirror", "cutover", "main", "--emergency", "--yes").stdout
    tiering.fill(main.start(), "orders", 3)
    own = log_of(main, "orders")

    created = at_main.run("mirror", "create", "back", "--source", standby.bootstrap, *QUICK)
    assert "`ottla mirror start back --topics PATTERN`" in created.stdout
    at_main.error("mirror", "start", "back", code=2)
    start = ["mirror", "start", "back", "--topics", ".*"]
    assert "no longer write to 1 topic: orders" in at_main.run(*start, "--dry-run").stdout
    assert "orders" not in states(at_main.json("mirror", "list"))
    at_main.run(*start, "--yes", code=NEEDS_ATTENTION)
    [failed] = at_main.json("mirror", "describe", "--failed", code=NEEDS_ATTENTION)["mirrors"][0]["partitions"]
    assert "`ottla mirror recover back`" in failed["reason"]
    assert "`ottla mirror cutover back --emergency --topics TOPIC`" in failed["reason"]

    recover = ["mirror", "recover", "back"]
    assert "orders-PARTITION.*-stray" in at_main.run(*recover, "--dry-run").stdout
    assert "Add --yes" in at_main.error(*recover)
    assert log_of(main, "orders") == own
    at_main.run(*recover, "--yes")
    until_copied(standby, main, "orders")
