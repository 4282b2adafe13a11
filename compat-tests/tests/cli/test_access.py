"""`ottla user` and `ottla acl`."""

import pytest

from harness.cli import Ottla
from harness.nodes import acls, sasl
from harness.waiting import until

pytestmark = pytest.mark.xdist_group("cli-access")


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A broker with SASL and ACLs, on which only the clients of the plain listener are super users."""
    strict = {"allow.everyone.if.no.acl.found": "false", "super.users": "User:ANONYMOUS"}
    broker = sasl.SaslBroker(tmp_path_factory.mktemp("cli-access"), acls.PROPERTIES | strict).start()
    yield broker
    broker.kill()


@pytest.fixture
def admin(secured) -> Ottla:
    return Ottla(secured.bootstrap)


def as_user(secured, user: str, password: str, mechanism: str = "SCRAM-SHA-512") -> Ottla:
    ottla = Ottla(secured.secure_bootstrap)
    ottla.env |= {"OTTLA_USER": user, "OTTLA_PASSWORD": password, "OTTLA_SASL_MECHANISM": mechanism}
    return ottla


def until_accepted(secured, user: str, password: str, expected: list[bool]) -> None:
    """Waits until the mechanisms of `sasl.SCRAM` accept or refuse a password."""
    accepts = lambda it: as_user(secured, user, password, it).run("topic", "list", code=None).returncode == 0
    until(f"the password of {user}", lambda: [accepts(mechanism) for mechanism in sasl.SCRAM] == expected)


def until_listed(admin: Ottla, *args: str, count: int) -> list[dict]:
    until(f"{count} ACLs", lambda: len(admin.json("acl", "list", *args)) == count)
    return admin.json("acl", "list", *args)


def test_creates_changes_and_deletes_a_user(admin, secured):
    admin.run("user", "create", "carol", input="first\n")
    until_accepted(secured, "carol", "first", [True, True])
    assert {"user": "carol", "mechanisms": list(sasl.SCRAM)} in admin.json("users", "ls")
    assert "set-password" in admin.error("user", "create", "carol", input="other\n")
    assert "Did you mean carol?" in admin.error("user", "set-password", "carl", input="other\n")
    assert "no password" in admin.error("user", "set-password", "carol")

    def change(repeated: str) -> tuple[int, str]:
        answers = [("New password", "second"), ("Repeat the password", repeated)]
        return admin.on_terminal("user", "set-password", "carol", answers=answers)

    assert change("secnod")[0] == 1
    code, shown = change("second")
    assert code == 0 and "second" not in shown
    until_accepted(secured, "carol", "second", [True, True])
    until_accepted(secured, "carol", "first", [False, False])
    assert "--yes" in admin.error("user", "delete", "carol")
    admin.run("user", "delete", "carol", "--yes")
    until_accepted(secured, "carol", "second", [False, False])


def test_adds_no_mechanism_when_it_sets_a_password(admin, secured):
    admin.run("user", "create", "dave", "--mechanism", "SCRAM-SHA-256", input="first")
    until_accepted(secured, "dave", "first", [True, False])
    admin.run("user", "set-password", "dave", input="second")
    until_accepted(secured, "dave", "second", [True, False])


def test_grants_the_same_operations_as_kafka_acls(admin, secured):
    resources = ("--topic", "orders", "--group", "billing", "--transactional-id", "tx")
    admin.run("acl", "create", "--principal", "new", "--producer", "--consumer", *resources)
    tool = ("kafka-acls", "--bootstrap-server", secured.bootstrap, "--add", "--allow-principal", "User:old")
    admin.run(*tool, "--producer", "--consumer", *resources)
    new, old = (until_listed(admin, "--principal", name, count=7) for name in ("User:new", "old"))
    assert [acl | {"principal": "User:old"} for acl in new] == old


def test_allows_denies_and_deletes(admin, secured):
    admin.run("user", "create", "erin", input="secret")
    until_accepted(secured, "erin", "secret", [True, True])
    erin = as_user(secured, "erin", "secret")
    sees = lambda names: until(f"{names}", lambda: [it["topic"] for it in erin.json("topic", "list")] == names)
    admin.run("topic", "create", "hr.pay", "hr.news")
    assert "Check the ACLs" in erin.error("topic", "describe", "hr.pay")
    admin.run("acl", "create", "--principal", "erin", "--operation", "read,describe", "--topic", "hr.", "--prefixed")
    sees(["hr.news", "hr.pay"])
    assert erin.json("topic", "describe", "hr.pay")["configs"] is None
    admin.run("acl", "create", "--principal", "erin", "--deny", "--operation", "all", "--topic", "hr.pay")
    sees(["hr.news"])
    [denial] = until_listed(admin, "--principal", "erin", "--deny", count=1)
    fields = ("operation", "resource_name", "pattern_type", "host")
    assert [denial[field] for field in fields] == ["All", "hr.pay", "literal", "*"]

    refused = admin.run("acl", "delete", "--principal", "erin", code=1)
    assert refused.stdout.count("User:erin") == 3 and "--yes" in refused.stderr
    admin.run("acl", "delete", "--principal", "erin", "--topic", "hr.pay", "--yes")
    sees(["hr.news", "hr.pay"])
    admin.run("acl", "delete", "--principal", "erin", "--yes")
    sees([])


def test_warns_when_a_change_can_lock_its_caller_out(admin, secured):
    admin.run("user", "create", "fay", input="secret")
    until_accepted(secured, "fay", "secret", [True, True])
    fay, alter = as_user(secured, "fay", "secret"), ("--cluster", "--operation", "alter")
    # The first ACL of the cluster would end the effect of allow.everyone.if.no.acl.found.
    refused = admin.run("acl", "create", "--principal", "fay", *alter, code=1)
    assert "away from you" in refused.stdout and "--yes" in refused.stderr
    admin.run("acl", "create", "--principal", "fay", *alter, "--yes")
    until_listed(admin, "--cluster", count=1)
    assert "away from you" not in fay.run("acl", "create", "--principal", "gus", *alter).stdout
    until_listed(admin, "--cluster", count=2)
    assert "away from you" not in fay.run("acl", "delete", "--principal", "gus", "--dry-run").stdout
    assert "away from you" in fay.run("acl", "delete", "--principal", "fay", "--dry-run").stdout
    assert "away from you" in fay.run("acl", "create", "--principal", "*", "--deny", *alter, code=1).stdout
    assert "your own user" in fay.run("user", "delete", "fay", "--dry-run").stdout
    assert "your own user" not in admin.run("user", "delete", "fay", "--dry-run").stdout
    assert len(admin.json("acl", "delete", "--cluster", "--yes")["acls"]) == 2


def test_names_the_remedy_when_an_acl_is_incomplete(admin, ottla):
    assert "--principal" in admin.error("acl", "create", "--topic", "a", "--operation", "read")
    assert "--topic" in admin.error("acl", "create", "--principal", "a", "--operation", "read")
    assert "Read, Delete" in admin.error("acl", "create", "--principal", "a", "--group", "g", "--operation", "write")
    assert "--group" in admin.error("acl", "create", "--principal", "a", "--consumer", "--topic", "a", code=2)
    assert "DescribeConfigs" in admin.error("acl", "list", "--operation", "raed", code=2)
    assert "all ACLs" in admin.error("acl", "delete", "--yes")
    assert "authorizer.class.name" in ottla.error("acl", "list")
