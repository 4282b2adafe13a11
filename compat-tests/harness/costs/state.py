"""A broker with much state, a user with all permissions and a user without any."""

import re
from pathlib import Path
from typing import NamedTuple

from harness.costs.bombs import MIB, value_bomb
from harness.costs.values import (
    CONSUMER_JOIN,
    IDLE_SHARES,
    QUERIED,
    RECOMPRESSED,
    SHARE_JOIN,
    SHARES,
    STREAMS_JOIN,
    Known,
)
from harness.nodes import acls, sasl
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.groups import GROUP_CONFIGS
from harness.wire.raw import build_batch

#: The first topic has PARTITIONS partitions, and the others have one. USERS have quotas and SCRAM credentials.
TOPICS, PARTITIONS, GROUPS, TRANSACTIONS, PRODUCERS, ACLS, USERS = 1000, 2000, 100, 200, 500, 1000, 500
#: The size of one consumer group, one Streams group and one share group. Each member reads as many topics.
MEMBERS = 100
#: The subtopologies of the group QUERIED. Each reads the first topic.
SUBTOPOLOGIES = 50
DENIED, ALLOWED = "denied", "allowed"
#: The listeners with SASL.
BROKER, CONTROLLER = "SASL", "OPERATORS"
PASSWORD = "secret"
_LONG_MS = 600_000
_DESCRIPTIONS = "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"


class Client(NamedTuple):
    """A user on a listener."""

    user: str
    listener: str = BROKER


class StatefulBroker(sasl.SaslBroker):
    """A broker with ACLs, which runs during a `with` block. Clients of its PLAINTEXT listener may do everything."""

    def __init__(self, directory: Path):
        super().__init__(directory)
        self.ports, self.http_port = {BROKER: self.secure.port, CONTROLLER: free_port()}, free_port()
        self.properties["listeners"] += f",{CONTROLLER}://{self.host}:{self.ports[CONTROLLER]}"
        self.properties["controller.listener.names"] += f",{CONTROLLER}"
        self.properties["listener.security.protocol.map"] += f",{CONTROLLER}:SASL_PLAINTEXT"
        for name in self.ports:
            users = dict.fromkeys((ALLOWED, DENIED), PASSWORD)
            self.properties |= sasl.listener(name, (ALLOWED, PASSWORD), users, ("PLAIN",))
        self.properties |= {
            "authorizer.class.name": acls.PROPERTIES["authorizer.class.name"],
            "super.users": "User:ANONYMOUS",
            "delegation.token.secret.key": PASSWORD,
            "offsets.topic.num.partitions": "2",
            "transaction.state.log.num.partitions": "2",
            "log.initial.task.delay.ms": "3600000",
            "ottla.http.address": f"{self.host}:{self.http_port}",
            "group.streams.initial.rebalance.delay.ms": "0",
            "group.streams.topology.description.plugin.class": _DESCRIPTIONS,
        }
        for kind in ("consumer", "share", "streams"):
            self.properties |= {f"group.{kind}.{limit}session.timeout.ms": str(_LONG_MS) for limit in ("", "max.")}
        self.write_config()

    def authenticate(self, client: Client) -> Connection:
        """Returns a connection of a client."""
        connection = Connection(self, port=self.ports[client.listener])
        connection.ask("SaslHandshake", 1, {"Mechanism": "PLAIN"})
        _ask(connection, [Request("SaslAuthenticate", 1, {"AuthBytes": f"\0{client.user}\0{PASSWORD}"})])
        return connection

    def __enter__(self) -> StatefulBroker:
        return self.start()

    def __exit__(self, *_) -> None:
        self.kill()


def fill(broker: StatefulBroker, divisor: int = 1) -> Known:
    """Creates topics, records, producers, groups, transactions, users and ACLs. `divisor` makes them fewer."""
    names = lambda prefix, count: [f"{prefix}{number:03}" for number in range(count // divisor)]
    known = Known(names("t", TOPICS), [], names("g", GROUPS), names("x", TRANSACTIONS), PARTITIONS // divisor)
    known.chosen["ClusterId"] = broker.cluster_id
    counts = dict.fromkeys(known.topics, 1) | {known.topics[0]: known.partitions}
    with Connection(broker) as connection:
        _acls(connection, names("t", ACLS))
        _users(connection, names("u", USERS))
        _topics(connection, known, counts)
        wait_until_loaded(broker, known)
        _records(connection, known, PRODUCERS // divisor)
        _groups(connection, known, counts)
        _share_groups(connection, known)
        _members(connection, names("m", MEMBERS), names("t", MEMBERS))
        _queried_group(connection, known)
        _transactions(connection, known, counts)
    return known


def wait_until_loaded(broker: StatefulBroker, known: Known) -> None:
    """Waits until groups and transactions are loaded. Records the broker's epoch."""
    probes = [
        *(Request("FindCoordinator", 3, {"Key": "any", "KeyType": kind}) for kind in (0, 1)),
        *(Request(api, 0) for api in ("ListGroups", "ListTransactions")),
    ]
    with Connection(broker) as connection:
        for probe in probes:
            until(probe.api, lambda: not _errors(connection.ask(*probe)))
    known.chosen["BrokerEpoch"] = int(re.findall(r"with broker epoch (\d+)", broker.log)[-1])


def _topics(connection: Connection, known: Known, counts: dict[str, int]) -> None:
    new = [{"Name": name, "NumPartitions": count, "ReplicationFactor": 1} for name, count in counts.items()]
    gzip = new[-1] | {"Name": RECOMPRESSED, "Configs": [{"Name": "compression.type", "Value": "gzip"}]}
    # Later versions return all configs, and Python needs seconds to decode them.
    _ask(connection, [Request("CreateTopics", 4, {"Topics": [*new, gzip], "timeoutMs": 60_000})])
    ids = {topic["Name"]: topic["TopicId"] for topic in connection.ask("Metadata", 12, {"Topics": None})["Topics"]}
    known.topic_ids = [ids[name] for name in known.topics]


def _users(connection: Connection, users: list[str]) -> None:
    quota = [{"Key": "producer_byte_rate", "Value": 1e9}]
    quotas = [{"Entity": [{"EntityType": "user", "EntityName": user}], "Ops": quota} for user in users]
    secret = {"Mechanism": 1, "Iterations": 4096, "Salt": bytes(16), "SaltedPassword": bytes(32)}
    _ask(connection, [Request("AlterClientQuotas", 1, {"Entries": quotas})])
    _ask(connection, [Request("AlterUserScramCredentials", 0, {"Upsertions": [secret | {"Name": u} for u in users]})])


def _acls(connection: Connection, topics: list[str]) -> None:
    whole = [acls.acl("all", kind, acls_name, "*") for kind, acls_name in _RESOURCES.items()]
    others = [acls.acl("read", "topic", topic, "*") for topic in topics]
    creations = [one | {"Principal": f"User:{ALLOWED}"} for one in whole]
    creations += [one | {"Principal": "User:other"} for one in others]
    _ask(connection, [Request("CreateAcls", 3, {"Creations": creations})])


_RESOURCES = dict.fromkeys(acls.KINDS, "*") | {"cluster": "kafka-cluster"}


def _records(connection: Connection, known: Known, producers: int) -> None:
    """Writes to some partitions of the first topic. The first partition has a bomb and many producers."""
    topic = known.topics[0]
    _ask(connection, [requests.produce(8, topic, value_bomb("zstd", 64 * MIB), Acks=1)])
    _ask(
        connection,
        [requests.produce(8, topic, build_batch([b"a"]), at, Acks=1) for at in range(known.partitions // 10)],
    )
    init = Request("InitProducerId", 1, {"TransactionalId": None})
    until("producer ids", lambda: not _errors(connection.ask(*init)))
    ids = [answer["ProducerId"] for answer in _ask(connection, [init] * producers)]
    batches = [build_batch([b"a"], producer_id=one, epoch=0, sequence=0) for one in ids]
    _ask(connection, [requests.produce(8, topic, batch, Acks=1) for batch in batches])


def _groups(connection: Connection, known: Known, counts: dict[str, int]) -> None:
    topic = known.topics[0]
    commits = [requests.offset_commit(8, group, topic, 1) for group in known.groups]
    offsets = lambda count: [{"PartitionIndex": index, "CommittedOffset": 1} for index in range(count)]
    topics = [{"Name": name, "Partitions": offsets(count)} for name, count in counts.items()]
    _ask(connection, [*commits, Request("OffsetCommit", 8, {"GroupId": known.groups[0], "Topics": topics})])
    # Half of the groups stay empty, so that they can be deleted.
    active = known.groups[: len(known.groups) // 2]
    joined = _ask(connection, [requests.join_group(3, one, requests.subscription(topic), _LONG_MS) for one in active])
    given = requests.assignment(topic, list(range(known.partitions)))
    _ask(connection, [requests.sync_group(3, one, j, {j["MemberId"]: given}) for one, j in zip(active, joined)])
    generation = joined[0]["GenerationId"]
    known.chosen |= {"MemberId": joined[0]["MemberId"], "GenerationId": generation}
    known.chosen |= {"GenerationIdOrMemberEpoch": generation}


def _share_groups(connection: Connection, known: Known) -> None:
    """Creates the state topic and the empty share group. The other one will read from the start of the log."""
    topics = [{"TopicName": known.topics[0], "Partitions": [{"PartitionIndex": 0}]}]
    alter = Request("AlterShareGroupOffsets", 0, {"GroupId": IDLE_SHARES, "Topics": topics})
    until("the share coordinators", lambda: not _errors(connection.ask(*alter)))
    _ask(connection, [requests.alter_configs(GROUP_CONFIGS, SHARES, {"share.auto.offset.reset": "earliest"})])


def _members(connection: Connection, members: list[str], topics: list[str]) -> None:
    parts = [{"SubtopologyId": topic, "SourceTopics": [topic]} for topic in topics]
    joins = {
        "ConsumerGroupHeartbeat": CONSUMER_JOIN | {"SubscribedTopicNames": topics},
        "StreamsGroupHeartbeat": STREAMS_JOIN | {"Topology": {"Subtopologies": parts}},
        "ShareGroupHeartbeat": SHARE_JOIN | {"SubscribedTopicNames": topics},
    }
    for api, body in joins.items():
        _ask(connection, [Request(api, 1, body | {"MemberId": member}) for member in members])


def _queried_group(connection: Connection, known: Known) -> None:
    """Lets one member with an endpoint get all tasks. Records its epoch."""
    parts = [{"SubtopologyId": str(number), "SourceTopics": known.topics[:1]} for number in range(SUBTOPOLOGIES)]
    own = {"GroupId": QUERIED, "UserEndpoint": {"Host": "host", "Port": 1}}
    join = Request("StreamsGroupHeartbeat", 1, STREAMS_JOIN | own | {"Topology": {"Subtopologies": parts}})
    joined = until("the tasks", lambda: (answer := _ask(connection, [join])[0])["ActiveTasks"] and answer)
    known.queried_epoch = joined["MemberEpoch"]


def _transactions(connection: Connection, known: Known, counts: dict[str, int]) -> None:
    # A pattern takes longer to match a long id.
    names = [*known.transactions, "a" * 10_000]
    bodies = [{"TransactionalId": name, "TransactionTimeoutMs": _LONG_MS} for name in names]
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
