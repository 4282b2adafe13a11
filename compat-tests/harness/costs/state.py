"""A broker with much state, a user with all permissions and a user without any."""

from pathlib import Path

from harness.costs.values import Known
from harness.nodes import acls, sasl
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.raw import build_batch

TOPICS, PARTITIONS, GROUPS, TRANSACTIONS, PRODUCERS, ACLS = 200, 100, 100, 200, 500, 1000
DENIED, ALLOWED = "denied", "allowed"
_PASSWORD = "secret"
_LONG_MS = 600_000


def new_broker(directory: Path, memory: int) -> sasl.SaslBroker:
    """Returns a broker that ends if it needs more than `memory` bytes."""
    properties = {
        "authorizer.class.name": acls.PROPERTIES["authorizer.class.name"],
        "super.users": "User:ANONYMOUS",
        "delegation.token.secret.key": _PASSWORD,
        "offsets.topic.num.partitions": "2",
        "transaction.state.log.num.partitions": "2",
        "log.initial.task.delay.ms": "3600000",
    }
    users = sasl.listener("SASL", (ALLOWED, _PASSWORD), {ALLOWED: _PASSWORD, DENIED: _PASSWORD}, ("PLAIN",))
    broker = sasl.SaslBroker(directory, properties | users)
    broker.prefix = ("prlimit", f"--data={memory}", "--core=0")
    return broker


def log_in(broker: sasl.SaslBroker, user: str) -> Connection:
    """Returns a connection of a user."""
    connection = Connection(broker.secure)
    connection.ask("SaslHandshake", 1, {"Mechanism": "PLAIN"})
    _ask(connection, [Request("SaslAuthenticate", 1, {"AuthBytes": f"\0{user}\0{_PASSWORD}"})])
    return connection


def fill(broker: sasl.SaslBroker) -> Known:
    """Creates topics, producers, groups, transactions and ACLs."""
    names = lambda prefix, count: [f"{prefix}{number:03}" for number in range(count)]
    known = Known(names("t", TOPICS), [], names("g", GROUPS), names("x", TRANSACTIONS), PARTITIONS)
    counts = dict.fromkeys(known.topics, 1) | {known.topics[0]: PARTITIONS}
    with Connection(broker) as connection:
        _acls(connection)
        new = [{"Name": name, "NumPartitions": count, "ReplicationFactor": 1} for name, count in counts.items()]
        [created] = _ask(connection, [Request("CreateTopics", 7, {"Topics": new, "timeoutMs": 60_000})])
        ids = {topic["Name"]: topic["TopicId"] for topic in created["Topics"]}
        known.topic_ids = [ids[name] for name in known.topics]
        wait_for_coordinators(connection, known)
        _producers(connection, known.topics[0])
        _groups(connection, known, counts)
        _transactions(connection, known, counts)
    return known


def wait_for_coordinators(connection: Connection, known: Known) -> None:
    """Waits until groups and transactions are loaded."""
    probes = [
        *(Request("FindCoordinator", 3, {"Key": "any", "KeyType": kind}) for kind in (0, 1)),
        *(Request(api, 0) for api in ("ListGroups", "ListTransactions")),
        requests.list_offsets(5, known.topics[-1], -1),
    ]
    for probe in probes:
        until(probe.api, lambda: not _errors(connection.ask(*probe)))


def _acls(connection: Connection) -> None:
    whole = [acls.acl("all", kind, acls_name, "*") for kind, acls_name in _RESOURCES.items()]
    others = [acls.acl("read", "topic", f"t{number:03}", "*") for number in range(ACLS)]
    creations = [one | {"Principal": f"User:{ALLOWED}"} for one in whole]
    creations += [one | {"Principal": "User:other"} for one in others]
    _ask(connection, [Request("CreateAcls", 3, {"Creations": creations})])


_RESOURCES = dict.fromkeys(acls.KINDS, "*") | {"cluster": "kafka-cluster"}


def _producers(connection: Connection, topic: str) -> None:
    init = Request("InitProducerId", 1, {"TransactionalId": None})
    until("producer ids", lambda: not _errors(connection.ask(*init)))
    ids = [answer["ProducerId"] for answer in _ask(connection, [init] * PRODUCERS)]
    batches = [build_batch([b"a"], producer_id=one, epoch=0, sequence=0) for one in ids]
    _ask(connection, [requests.produce(8, topic, batch, Acks=1) for batch in batches])


def _groups(connection: Connection, known: Known, counts: dict[str, int]) -> None:
    topic = known.topics[0]
    commits = [requests.offset_commit(8, group, topic, 1) for group in known.groups]
    offsets = lambda count: [{"PartitionIndex": index, "CommittedOffset": 1} for index in range(count)]
    topics = [{"Name": name, "Partitions": offsets(count)} for name, count in counts.items()]
    _ask(connection, [*commits, Request("OffsetCommit", 8, {"GroupId": known.groups[0], "Topics": topics})])
    # Half of the groups stay empty, so that they can be deleted.
    active = known.groups[: GROUPS // 2]
    joined = _ask(connection, [requests.join_group(3, one, requests.subscription(topic), _LONG_MS) for one in active])
    given = requests.assignment(topic, list(range(PARTITIONS)))
    _ask(connection, [requests.sync_group(3, one, j, {j["MemberId"]: given}) for one, j in zip(active, joined)])
    generation = joined[0]["GenerationId"]
    known.chosen |= {"MemberId": joined[0]["MemberId"], "GenerationId": generation}
    known.chosen |= {"GenerationIdOrMemberEpoch": generation}


def _transactions(connection: Connection, known: Known, counts: dict[str, int]) -> None:
    bodies = [{"TransactionalId": name, "TransactionTimeoutMs": _LONG_MS} for name in known.transactions]
    first = _ask(connection, [Request("InitProducerId", 1, body) for body in bodies])[0]
    producer = {key: first[key] for key in ("ProducerId", "ProducerEpoch")}
    topics = [{"Name": name, "Partitions": list(range(count))} for name, count in counts.items()]
    body = producer | {"TransactionalId": known.transactions[0], "Topics": topics}
    add = Request("AddPartitionsToTxn", 3, {f"V3AndBelow{key}": value for key, value in body.items()})
    _ask(connection, [add])
    known.chosen |= producer


def _ask(connection: Connection, asked: list[Request]) -> list[dict]:
    """Sends requests at once, and returns their responses. No response may have an error."""
    connection.send(*asked)
    answers = [connection.response() for _ in asked]
    assert not _errors(answers), f"{asked[0].api} failed with the errors {_errors(answers)}"
    return answers


def _errors(answer) -> set[int]:
    if isinstance(answer, dict):
        own = {value for key, value in answer.items() if key.endswith("ErrorCode") and value}
        return own.union(*map(_errors, answer.values()))
    return set().union(*map(_errors, answer)) if isinstance(answer, list) else set()
