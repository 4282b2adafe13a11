"""A broker that enforces ACLs, and clients that differ by their address.

All clients are `User:ANONYMOUS`. ACLs name their addresses: an administrator at 127.0.0.1, like the broker itself, may
do everything. A client at 127.0.0.9 may do what a test allows.
"""

from contextlib import contextmanager

from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection

#: The properties of a broker that enforces ACLs. Until there are any, everybody may do everything.
PROPERTIES = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
ADMINISTRATOR, CLIENT = "127.0.0.1", "127.0.0.9"
KINDS = {"topic": 2, "group": 3, "cluster": 4, "transactional-id": 5, "delegation-token": 6, "user": 7}
OPERATIONS = [
    "all",
    "read",
    "write",
    "create",
    "delete",
    "alter",
    "describe",
    "cluster-action",
    "describe-configs",
    "alter-configs",
    "idempotent-write",
    "create-tokens",
    "describe-tokens",
]
#: Codes of errors about missing permissions.
DENIALS = {29, 30, 31, 53, 65}
_LITERAL, _ALLOW = 3, 3


def stranger(broker: Broker, port: int | None = None) -> Connection:
    """Returns a connection from the address CLIENT. Other connections come from the administrator's address."""
    return Connection(broker, port=port, source=CLIENT)


def acl(operation: str, kind: str, name: str, address: str = CLIENT) -> dict:
    """Returns an ACL that allows an operation from an address."""
    return {
        "ResourceType": KINDS[kind],
        "ResourceName": name,
        "ResourcePatternType": _LITERAL,
        "Principal": "User:ANONYMOUS",
        "Host": address,
        "Operation": OPERATIONS.index(operation) + 2,
        "PermissionType": _ALLOW,
    }


def protect(broker: Broker) -> Connection:
    """Takes all permissions from everybody except the administrator, and returns the administrator."""
    administrator = Connection(broker)
    everything = [acl("all", kind, "kafka-cluster" if kind == "cluster" else "*", ADMINISTRATOR) for kind in KINDS]
    created = administrator.ask("CreateAcls", 3, {"Creations": everything})
    assert not any(result["ErrorCode"] for result in created["Results"]), created
    other = stranger(broker)
    until("the ACLs", lambda: other.ask("DescribeLogDirs", 4, {})["ErrorCode"] == 31)
    return administrator


@contextmanager
def granted(administrator: Connection, acls: list[dict]):
    """Creates ACLs one by one: call the yielded function for the next one. Deletes them at the end."""
    pending = iter(acls)

    def grant() -> None:
        assert not administrator.ask("CreateAcls", 3, {"Creations": [next(pending)]})["Results"][0]["ErrorCode"]

    yield grant
    anything = {
        "ResourceTypeFilter": 1,
        "ResourceNameFilter": None,
        "PatternTypeFilter": 1,
        "PrincipalFilter": None,
        "Operation": 1,
        "PermissionType": 1,
    }
    filters = [anything | {"HostFilter": host} for host in sorted({CLIENT, *(one["Host"] for one in acls)})]
    deleted = administrator.ask("DeleteAcls", 3, {"Filters": filters})["FilterResults"]
    assert not any(result["ErrorCode"] for result in deleted), deleted


def denials(answer) -> set[int]:
    """Returns the codes of all errors about missing permissions in a response."""
    if isinstance(answer, dict):
        own = {value for key, value in answer.items() if key.endswith("ErrorCode") and value in DENIALS}
        return own.union(*map(denials, answer.values()))
    return set().union(*map(denials, answer)) if isinstance(answer, list) else set()
