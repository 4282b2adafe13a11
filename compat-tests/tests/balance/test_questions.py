"""`ottla cluster` describes a cluster, prints plans, and rejects invalid requests.
None of these commands changes anything."""

import os
import re
import subprocess

import pytest

from harness import balancing, settings
from harness.balancing import AGREED, TOPIC, Command, run
from harness.checks import balance
from harness.nodes.cluster import Cluster
from harness.nodes.placement import make_topic_at
from harness.waiting import until

pytestmark = [
    pytest.mark.balances,
    pytest.mark.only("ottla", reason="`ottla cluster` is Ottla's own"),
    pytest.mark.xdist_group("balance"),
]


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    with balancing.roomy(tmp_path_factory.mktemp("lopsided")) as path:
        yield path


@pytest.fixture(scope="module")
def shared(directory):
    """Three nodes. Only broker 3 may stop, and it has too few replicas."""
    cluster = Cluster(directory, "3", overrides=balancing.PROPERTIES)
    try:
        balancing.lopsided(cluster.start())
        make_topic_at(cluster, "single", {0: [1]}, min_insync_replicas="1")
        make_topic_at(cluster, "strict", {0: [2, 1]}, min_insync_replicas="2")
        make_topic_at(cluster, "triple", {0: [3, 2, 1]}, min_insync_replicas="2")
        yield cluster
    finally:
        cluster.close()


@pytest.fixture
def cluster(shared):
    """The shared cluster. The test must leave it unchanged."""
    before = balance.layout(shared)
    yield shared
    assert balance.layout(shared) == before and not balance.moves(shared) and not balance.throttles(shared)
    assert not any(map(balancing.is_cordoned, shared.brokers))


def test_status_agrees_with_admin_api_when_healthy(cluster):
    done = run(cluster, "status", "--json")
    status, (replicas, leaders) = done.json, balance.counts(cluster)
    assert (done.status, status["healthy"], status["problems"], status["moves"]) == (0, True, [], [])
    assert status["cluster_id"] == cluster.cluster_id
    assert status["partition_count"] == 9
    assert not any(status[f"{state}_partitions"] for state in ("offline", "below_minimum", "under_replicated"))
    assert [voter["id"] for voter in status["quorum"]["voters"] if voter["current"]] == [1, 2, 3]
    for node, broker in zip(cluster.brokers, status["brokers"], strict=True):
        [(path, log_dir)] = balance.log_dirs(node).items()
        [shown] = broker.pop("dirs")
        assert (shown["path"], shown["total_bytes"], shown["state"]) == (path, log_dir["TotalBytes"], "online")
        assert broker == {
            "id": node.number,
            "rack": None,
            "address": node.bootstrap,
            "state": "running",
            "replica_count": replicas[node.number],
            "leader_count": leaders[node.number],
            "bytes": sum(balance.sizes(log_dir).values()),
        }


def test_status_names_each_broker_when_printed_as_text(cluster):
    done = run(cluster, "status")
    assert done.status == 0 and all(node.bootstrap in done.text for node in cluster.brokers)


@pytest.mark.parametrize(("broker", "endangered"), [(1, "single"), (2, "strict")])
def test_can_stop_says_no_when_a_partition_needs_broker(cluster, broker, endangered):
    done = run(cluster, "--json", "can-stop", str(broker))
    assert (done.status, done.json["id"], done.json["safe"]) == (3, broker, False)
    assert endangered in " ".join(done.json["reasons"])
    assert any(reason.startswith("Waiting does not help") and endangered in reason for reason in done.json["reasons"])


def test_can_stop_says_yes_when_other_replicas_suffice(cluster):
    done = run(cluster, "--json", "can-stop", "3")
    assert (done.status, done.json) == (0, {"id": 3, "safe": True, "reasons": []})


def test_balance_only_plans_when_run_is_dry(cluster):
    done = run(cluster, "balance", "--dry-run", "--json", *AGREED)
    assert (done.status, done.json["applied"]) == (0, False)
    plan, (replicas, _) = done.json["plan"], balance.counts(cluster)
    assert {load["id"]: load["replica_count"] for load in plan["before"]} == replicas
    assert [(load["replica_count"], load["leader_count"]) for load in plan["after"]] == [(6, 3)] * 3
    sizes = balance.sizes(balance.log_dirs(cluster.nodes[1])[str(cluster.nodes[1].data)])
    for move in plan["moves"]:
        at = move["topic"], move["partition"]
        assert tuple(move["from"]) == balance.layout(cluster)[at].replicas
        assert move["bytes"] == sizes[at] * len(set(move["to"]) - set(move["from"]))
    assert plan["bytes"] == 4 * sizes[TOPIC, 0] and plan["problems"] == []


def test_balance_refuses_when_nobody_can_be_asked(cluster):
    done = run(cluster, "balance", "--disk-limit", "100")
    assert done.status == 1 and "--yes" in done.text


def answer(cluster, reply: bytes) -> int:
    """Runs `balance` on a terminal, and replies to its question. Returns the exit code."""
    keyboard, terminal = os.openpty()
    os.set_blocking(keyboard, False)
    screen = bytearray()

    def shows_question() -> bool:
        screen.extend(file.read() or b"")
        return b"?" in re.sub(rb"\x1b\[\?\d+[hl]", b"", screen)

    with open(keyboard, "r+b", buffering=0) as file, open(terminal, "rb"):
        with Command(cluster, "balance", "--disk-limit", "100", stdin=terminal, stderr=terminal) as command:
            command.until("the question", lambda: shows_question() or "?" in command.text)
            assert not balance.moves(cluster) and not balance.throttles(cluster)
            file.write(reply)
            # The progress must not fill the terminal's buffer.
            until("the end of the command", lambda: (shows_question(), command.process.poll())[1] is not None)
            return command.status


@pytest.mark.parametrize("reply", [b"n\n", b"\n"], ids=["no", "enter"])
def test_balance_moves_nothing_when_answer_is_not_yes(cluster, reply):
    assert answer(cluster, reply) in (0, 1)


@pytest.mark.long
def test_balance_moves_replicas_when_answer_is_yes(new_cluster):
    cluster = balancing.lopsided(new_cluster("3", overrides=balancing.PROPERTIES).start())
    assert answer(cluster, b"y\n") == 0
    balance.until_even(cluster, {1, 2, 3})


@pytest.mark.parametrize("command", [("drain", "99", *AGREED), ("can-stop", "99")], ids=lambda words: words[0])
def test_refuses_when_broker_is_unknown(cluster, command):
    done = run(cluster, "--json", *command)
    assert done.status == 1 and "99" in done.json["error"]


def test_drain_refuses_when_too_few_brokers_remain(cluster):
    done = run(cluster, "--json", "drain", "3", *AGREED)
    assert done.status == 1 and "triple" in done.json["error"]
    assert f"ottla cluster --bootstrap-server {cluster.bootstrap} set-replication-factor" in done.json["error"]


@pytest.mark.parametrize(
    ("topic", "factor", "reason"),
    [("triple", "1", "min.insync.replicas=2"), ("triple", "4", "only 3 of the brokers"), ("absent", "2", "no topic")],
)
def test_refuses_a_factor_when_it_is_impossible(cluster, topic, factor, reason):
    done = run(cluster, "--json", "set-replication-factor", topic, factor, *AGREED)
    assert done.status == 1 and reason in done.json["error"]


@pytest.mark.parametrize(("typed", "meant"), [("balanse", "balance"), ("balance --dry-rum", "--dry-run")])
def test_suggests_the_right_word_when_one_is_mistyped(cluster, typed, meant):
    done = run(cluster, *typed.split())
    assert done.status == 2 and re.search(f"similar.*'{meant}'", done.text)


@pytest.mark.parametrize(("typed", "completed"), [("dr", "drain"), ("drain --unr", "--unregister")])
def test_bash_completes_words_when_script_is_loaded(typed, completed):
    script = f"""
        source <("$0" completions bash)
        COMP_WORDS=(ottla cluster {typed})
        COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
        $(complete -p ottla | sed 's/.*-F \\([^ ]*\\).*/\\1/') ottla "${{COMP_WORDS[-1]}}" "${{COMP_WORDS[-2]}}"
        echo "${{COMPREPLY[@]}}"
    """
    done = subprocess.run(["bash", "-c", script, settings.OTTLA_BIN], capture_output=True, text=True)
    assert done.stdout.split() == [completed], done.stderr
