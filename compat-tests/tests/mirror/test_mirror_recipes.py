"""The recipes of docs/mirrors.md, with the page's own commands."""

import subprocess

import pytest

from harness import mirroring, settings, tiering
from harness.mirroring import (
    NEEDS_ATTENTION,
    POLICY_VIOLATION,
    Mirror,
    bounds,
    commit,
    committed,
    filled,
    log_of,
    until_committed,
    until_copied,
    write,
)
from harness.recipes import recipe
from harness.wire.raw import batches

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")
PAGE = "mirrors.md"


def shell(directory, **brokers):
    """Returns a function that runs a command of the page, and returns its output. The keywords are the page's hosts."""

    def run(line: str, code: int = 0) -> str:
        for host, broker in brokers.items():
            line = line.replace(f"{host}:9092", broker.bootstrap)
        quick = "".join(f"{key}={value}\n" for key, value in mirroring.QUICK.items())
        line = line.replace("ottla ", f"{settings.OTTLA_BIN} ").replace("echo ", f"echo '{quick}'")
        done = subprocess.run(
            ["bash", "-c", line], cwd=directory, capture_output=True, text=True, timeout=settings.PATIENCE
        )
        assert done.returncode == code, f"{line}\n{done.stdout}{done.stderr}"
        return done.stdout

    return run


def test_moves_a_cluster_when_the_recipe_runs(pair, tmp_path):
    old, new = pair()
    commit(old, "readers", filled(old, "orders"), 7)
    run = shell(tmp_path, old=old, new=new)
    for line in recipe("Move to Ottla", PAGE):
        run(line)
    assert log_of(new, "orders") == log_of(old, "orders")
    assert committed(new, "readers", "orders") == (7, "")
    assert write(new, "orders") == (0, 10)
    assert old.bootstrap not in Mirror(old, new).run("--list")


def test_sets_aside_only_with_consent_when_failing_back_twice(pair, tmp_path):
    main, standby = pair()
    run = shell(tmp_path, main=main, standby=standby)
    *prepare, fail_over = recipe("Disaster recovery", PAGE)
    name_standby, create, reverse, consent, fail_back, follow_again = recipe("Fail back", PAGE)
    filled(main, "orders")
    for line in prepare:
        run(line)

    for is_first in (True, False):
        fork = tiering.fill(main, "orders", 5)
        commit(main, "readers", "orders", fork)
        until_copied(main, standby, "orders")
        until_committed(standby, "readers", "orders", fork)
        # The standby misses the last three records, which the group has read.
        assert standby.terminate() == 0
        commit(main, "readers", "orders", tiering.fill(main, "orders", 3, size=50))
        lost = log_of(main, "orders")[-1]
        main.kill()
        standby.start()
        run(fail_over)
        end = tiering.fill(standby, "orders", 10)
        commit(standby, "readers", "orders", fork + 6)

        main.start()
        if is_first:
            run(name_standby)
            assert "This cluster already has 1 topic: orders" in run(create)
        assert "orders: the logs differ" in run(reverse, NEEDS_ATTENTION)
        assert write(main, "orders")[0] == POLICY_VIOLATION
        assert bounds(main, "orders") == (0, fork + 3)
        run(consent)
        assert any(lost in batches(file.read_bytes()) for file in main.data.glob("orders-0.*-stray/*.log"))
        run(fail_back)
        tiering.check(main, "orders", 0, end)
        assert committed(main, "readers", "orders") == (fork + 6, "")
        assert "orders: the logs agree" in run(follow_again)
        assert write(standby, "orders")[0] == POLICY_VIOLATION

    tiering.fill(main, "orders", 5)
    until_copied(main, standby, "orders")
    assert len(list(main.data.glob("orders-0.*-stray"))) == 2
