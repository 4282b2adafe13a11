"""`ottla cluster` and the continuous balancer work with TLS and SASL, and ACLs apply to them."""

import re
import shlex
import subprocess

import pytest

from harness import balancing, settings
from harness.balancing import AGREED, Command, run
from harness.checks import balance
from harness.checks.console import commit
from harness.nodes import sasl, view
from harness.nodes.acls import acl
from harness.nodes.certificates import trust_store
from harness.nodes.secure_cluster import USERS
from harness.waiting import until

pytestmark = [pytest.mark.balances, pytest.mark.only("ottla", reason="the balancer is Ottla's own"), pytest.mark.long]

CLUSTER, TOPICS = ("cluster", "kafka-cluster"), ("topic", "*")
#: The permissions that docs/balancing.md lists.
TO_LOOK = [(operation, *resource) for operation in ("describe", "describe-configs") for resource in (CLUSTER, TOPICS)]
TO_MOVE = [("alter", *CLUSTER), ("alter-configs", *CLUSTER), ("alter-configs", *TOPICS)]


@pytest.fixture
def cluster(new_cluster):
    """A cluster whose third broker has no replicas. The test's own requests come from the super user."""
    quick = {"ottla.balance.interval.ms": "200", "ottla.balance.disk.limit.percent": "100"}
    made = new_cluster("1+3", secure=True, overrides=balancing.PROPERTIES | quick).start()
    made.login = made.auth_of("node")
    return balancing.lopsided(made)


def as_eve(cluster) -> tuple[str, ...]:
    """Returns the options for a user who has no ACLs at first."""
    trust = "".join(f"{key}={value}\n" for key, value in trust_store(cluster.ca).items())
    file = cluster.directory / "eve.properties"
    file.write_text(sasl.java("PLAIN", "eve", USERS["eve"]).replace("SASL_PLAINTEXT", "SASL_SSL") + trust)
    return "--command-config", str(file)


def allow(cluster, permissions: list[tuple[str, str, str]]) -> None:
    """Gives the user `eve` permissions, and waits until all brokers know them."""
    rules = [acl(*one, "*") | {"Principal": "User:eve"} for one in permissions]
    anything = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1}
    wanted = anything | {"ResourceNameFilter": None, "HostFilter": None, "PrincipalFilter": "User:eve"}
    known = lambda node: sum(len(one["Acls"]) for one in balance.ask(node, "DescribeAcls", 3, wanted)["Resources"])
    expected = known(cluster.brokers[0]) + len(rules)
    balance.ask(cluster.brokers[0], "CreateAcls", 3, {"Creations": rules})
    until("the ACLs", lambda: all(known(node) == expected for node in cluster.brokers))


def check_denied(done: Command) -> None:
    assert done.status == 1 and re.search("ACL|permission|authoriz", done.json["error"], re.IGNORECASE)
    assert USERS["eve"] not in done.text


def test_commands_work_only_when_user_has_the_acls(cluster):
    eve, before = (*as_eve(cluster), "--json"), balance.layout(cluster)
    for command in (["status"], ["can-stop", "2"], ["balance", *AGREED], ["drain", "4", *AGREED]):
        check_denied(run(cluster, *eve, *command))

    allow(cluster, TO_LOOK)
    for command in (["status"], ["can-stop", "2"], ["balance", "--dry-run", *AGREED]):
        assert run(cluster, *eve, *command).status == 0
    for command in (["balance", *AGREED], ["drain", "4", *AGREED]):
        check_denied(run(cluster, *eve, *command))
    assert balance.layout(cluster) == before and not balance.throttles(cluster)
    assert not balancing.is_cordoned(cluster.nodes[4])

    allow(cluster, TO_MOVE)
    assert run(cluster, *eve, "balance", *AGREED).status == 0
    balance.until_even(cluster, {2, 3, 4})
    with Command(cluster, *as_eve(cluster), "drain", "4", "--unregister", *AGREED) as command:
        command.until_said("It may be stopped now.")
        cluster.nodes[4].terminate()
        assert command.status == 0
    balance.until_even(cluster, {2, 3})
    until("two registered brokers", lambda: balance.registered(cluster) == {2, 3})
    balance.until_no_throttle(cluster)


def test_setting_balances_when_brokers_use_tls_and_sasl(cluster):
    view.configure(cluster.brokers[0], view.BROKER_CONFIGS, "", {"ottla.balance.enable": "true"})
    balance.until_even(cluster, {2, 3, 4})
    balance.until_no_throttle(cluster)


def test_status_is_not_healthy_when_groups_are_hidden(cluster):
    eve = as_eve(cluster)
    allow(cluster, TO_LOOK)
    commit(cluster.brokers[0], "readers", balancing.TOPIC, {0: 0})
    hidden = run(cluster, *eve, "status")
    assert hidden.status == 3 and "may not see some groups" in hidden.text and "readers" not in hidden.text
    allow(cluster, [("describe", "group", "*")])
    until("a healthy cluster", lambda: run(cluster, *eve, "status").status == 0)


def test_status_suggests_a_command_that_can_authenticate(cluster):
    allow(cluster, TO_LOOK)
    balancing.cordon(cluster.nodes[2], "*")
    [finding] = until("the cordon", lambda: run(cluster, *as_eve(cluster), "status", "--json").json["findings"])
    _, *words = shlex.split(finding["remedy"].partition("Command: ")[2])
    assert words[-2:] == ["drain", "2"]
    subprocess.run([settings.OTTLA_BIN, *words, "--dry-run", *AGREED], check=True, timeout=settings.PATIENCE)
