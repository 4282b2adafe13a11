"""ACLs: each API needs the same permissions on both brokers, and a client without them changes nothing and learns
nothing."""

import pytest

from harness.nodes.acls import CLIENT, PROPERTIES, acl, denials, granted, protect, stranger
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire import requests
from harness.wire.encoding import Writer, request_frame  # noqa: TID251
from harness.wire.permissions import BROKER, CONTROLLER, OPEN, Row
from harness.wire.raw import build_batch
from harness.wire.schema import messages

#: Names that exist, and names that do not.
ABSENT = {"t": "T", "g": "G", "x": "X"}
#: Gives group `g` an offset for topic `t`.
COMMIT = (
    "OffsetCommit",
    8,
    {
        "GroupId": "g",
        "GenerationIdOrMemberEpoch": -1,
        "Topics": [{"Name": "t", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}],
    },
)


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """A broker with a topic, a group and a transactional id, its administrator, and the topic's id."""
    broker = Broker(tmp_path_factory.mktemp("guarded"), PROPERTIES)
    broker.start()
    administrator = protect(broker)
    created = {"Topics": [{"Name": "t", "NumPartitions": 1, "ReplicationFactor": 1}], "timeoutMs": 10_000}
    identity = administrator.ask("CreateTopics", 7, created)["Topics"][0]["TopicId"]
    succeeds = lambda *question: until(question[0], lambda: not _errors(administrator.ask(*question)))
    succeeds("FindCoordinator", 3, {"Key": "g"})
    succeeds(*COMMIT)
    succeeds("FindCoordinator", 3, {"Key": "x", "KeyType": 1})
    new = {"TransactionalId": "x", "TransactionTimeoutMs": 9000, "ProducerId": -1, "ProducerEpoch": -1}
    succeeds("InitProducerId", 4, new)
    yield broker, administrator, identity
    alive, log = broker.alive(), broker.log
    broker.kill()
    assert alive and "panicked at" not in log


def _errors(answer) -> list[int]:
    if isinstance(answer, dict):
        own = [value for key, value in answer.items() if key.endswith("ErrorCode") and value]
        return own + [code for value in answer.values() for code in _errors(value)]
    return [code for item in answer for code in _errors(item)] if isinstance(answer, list) else []


def _translated(value, words: dict[str, str]):
    """Replaces whole strings in a request or response."""
    if isinstance(value, dict):
        return {key: _translated(item, words) for key, item in value.items()}
    if isinstance(value, list):
        return [_translated(item, words) for item in value]
    return words.get(value, value) if isinstance(value, str) else value


def _served(port: int, broker: Broker) -> set[int]:
    return {api["ApiKey"] for api in stranger(broker, port=port).ask("ApiVersions", 0, {})["ApiKeys"]}


def _check(guarded, row: Row, port: int) -> None:
    broker, administrator, identity = guarded
    client, body = stranger(broker, port=port), _translated(row.body, {"$id": identity})
    ask = lambda: denials(client.ask(row.api, row.version, body))
    with granted(administrator, [acl(*need[:3]) for need in row.needs]) as grant:
        for *need, code in row.needs:
            until(f"error {code} without permission to {need}", lambda: ask() == {code})
            if not row.repeatable:
                return
            grant()
        until("no error with all permissions", lambda: not ask())


@pytest.mark.parametrize("row", BROKER, ids=str)
def test_broker_needs_permissions(guarded, row):
    _check(guarded, row, guarded[0].port)


@pytest.mark.parametrize("row", CONTROLLER, ids=str)
def test_controller_needs_permissions(guarded, row):
    _check(guarded, row, guarded[0].controller_port)


@pytest.mark.only("ottla", reason="Ottla's APIs must all be in the table. Kafka has more.")
def test_table_has_every_api(guarded):
    keys = lambda rows: {messages(row.api)[0].key for row in rows} | {messages(api)[0].key for api in OPEN}
    broker = guarded[0]
    assert _served(broker.port, broker) - keys(BROKER) == set()
    assert _served(broker.controller_port, broker) - keys(CONTROLLER) == set()


@pytest.mark.only("ottla", reason="Kafka does not have this API")
def test_raft_messages_need_permission(guarded):
    """ApiVersions does not list this API. The sender names another cluster, so its request does no harm."""
    broker, administrator, _ = guarded
    ottla_raft, denied, inconsistent_cluster_id = 30_000, 31, 104
    body = Writer().compact_string("other").i32(7).raw(bytes(16)).i32(1).uvarint(1).uvarint(1).tags()
    connection = stranger(broker, broker.controller_port)

    def ask() -> int:
        """Returns the error code, which follows the correlation id and an empty tag section."""
        connection.write(request_frame(ottla_raft, 0, 1, body.data, header=2))
        response = connection.receive()
        assert response[:5] == b"\0\0\0\1\0"
        return int.from_bytes(response[5:7], "big")

    with granted(administrator, [acl("cluster-action", "cluster", "kafka-cluster")]) as grant:
        until("the denial", lambda: ask() == denied)
        grant()
        until("the permission", lambda: ask() == inconsistent_cluster_id)


@pytest.mark.parametrize(
    "row", [row for row in BROKER if row.needs[0][1] != "cluster" and "$id" not in str(row.body)], ids=str
)
def test_errors_do_not_tell_what_exists(guarded, row):
    broker = guarded[0]
    client = stranger(broker)
    present = client.ask(row.api, row.version, row.body)
    absent = client.ask(row.api, row.version, _translated(row.body, ABSENT))
    assert _translated(absent, {there: here for here, there in ABSENT.items()}) == present


#: Fields with the number of a partition, or with a list of numbers.
PARTITIONS = {"Index", "Partition", "PartitionIndex", "PartitionIndexes", "Partitions"}


def _moved(value, number: int):
    """Replaces all partition numbers in a request or response."""
    if isinstance(value, list):
        return [_moved(item, number) for item in value]
    if not isinstance(value, dict):
        return value
    numbers = lambda found: [number for _ in found] if isinstance(found, list) else number
    return {
        key: numbers(item)
        if key in PARTITIONS and (isinstance(item, int) or item and item[0] == 0)
        else _moved(item, number)
        for key, item in value.items()
    }


@pytest.mark.parametrize(
    "row",
    [row for row in BROKER if row.needs[0][1] != "cluster" and PARTITIONS & set(str(row.body).split("'"))],
    ids=str,
)
def test_errors_do_not_tell_number_of_partitions(guarded, row):
    broker, _, identity = guarded
    client, body = stranger(broker), _translated(row.body, {"$id": identity})
    first, far = (client.ask(row.api, row.version, _moved(body, number)) for number in (0, 99))
    assert _moved(far, 0) == _moved(first, 0)


@pytest.mark.parametrize("row", [row for row in BROKER if "$id" in str(row.body)], ids=str)
def test_errors_do_not_tell_names_of_topic_ids(guarded, row):
    broker, _, identity = guarded
    answer = stranger(broker).ask(row.api, row.version, _translated(row.body, {"$id": identity}))
    assert "'t'" not in str(answer)


#: Requests by which the administrator sees the state of the cluster.
STATE = [
    ("Metadata", 12, {"Topics": None}),
    *(
        ("ListOffsets", 5, {"ReplicaId": -1, "Topics": [{"Name": "t", "Partitions": [{"Timestamp": time}]}]})
        for time in (-2, -1)
    ),
    (
        "DescribeConfigs",
        4,
        {"Resources": [{"ResourceType": kind, "ResourceName": name} for kind, name in ((2, "t"), (4, "1"), (32, "g"))]},
    ),
    ("ListGroups", 4, {}),
    ("OffsetFetch", 7, {"GroupId": "g", "Topics": None}),
    ("ListTransactions", 0, {}),
    ("DescribeTransactions", 0, {"TransactionalIds": ["x"]}),
    (
        "DescribeAcls",
        3,
        {
            "ResourceTypeFilter": 1,
            "ResourceNameFilter": None,
            "PatternTypeFilter": 1,
            "PrincipalFilter": None,
            "HostFilter": None,
            "Operation": 1,
            "PermissionType": 1,
        },
    ),
    ("DescribeUserScramCredentials", 0, {"Users": None}),
    ("DescribeClientQuotas", 1, {}),
    ("DescribeCluster", 1, {}),
]


def _harmful(value):
    """Returns a request that would change something if it was allowed."""
    if isinstance(value, list):
        return [_harmful(item) for item in value]
    if not isinstance(value, dict):
        return value
    done = {key: False if key in ("ValidateOnly", "validateOnly") else _harmful(item) for key, item in value.items()}
    if value.get("Configs") == []:
        key = {2: "retention.ms", 32: "consumer.session.timeout.ms"}.get(value["ResourceType"], "log.cleaner.threads")
        done["Configs"] = [{"Name": key, "Value": "50000" if value["ResourceType"] != 4 else "2"}]
    return done | ({"Offset": -1} if "Offset" in value else {})


def test_denied_requests_change_nothing(guarded):
    broker, administrator, identity = guarded

    def state() -> list:
        return [administrator.ask(*question) | {"ThrottleTimeMs": 0} for question in STATE]

    before = state()
    for rows, port in ((BROKER, broker.port), (CONTROLLER, broker.controller_port)):
        for row in rows:
            body = _harmful(_translated(row.body, {"$id": identity}))
            assert denials(stranger(broker, port=port).ask(row.api, row.version, body)) == {row.needs[0][3]}, row
    assert state() == before


_CLUSTER = {"ErrorCode": 31, "ErrorMessage": "Cluster authorization failed."}
_BROKER = {"ErrorCode": 31, "ErrorMessage": None, "ResourceType": 4, "ResourceName": "1"}


@pytest.mark.parametrize(
    "api, kind, expected",
    [
        ("DescribeQuorum", "cluster", _CLUSTER | {"Topics": []}),
        ("AddRaftVoter", "cluster", _CLUSTER),
        ("RemoveRaftVoter", "cluster", _CLUSTER),
        (
            "DeleteTopics",
            "topic",
            {"Responses": [{"Name": "t", "ErrorCode": 29, "ErrorMessage": "Topic authorization failed."}]},
        ),
        ("AlterConfigs", "cluster", {"Responses": [_BROKER]}),
        ("IncrementalAlterConfigs", "cluster", {"Responses": [_BROKER]}),
    ],
)
def test_denial_has_the_same_text(guarded, api, kind, expected):
    row = next(row for row in BROKER if row.api == api and row.needs[0][1] == kind)
    answer = stranger(guarded[0]).ask(row.api, row.version, row.body)
    assert {key: answer[key] for key in expected} == expected


def test_clients_never_add_internal_topics_to_transactions(guarded):
    topics = [{"Name": name, "Partitions": [0]} for name in ("__consumer_offsets", "__transaction_state")]
    asked = {"V3AndBelowTransactionalId": "x", "V3AndBelowProducerId": 5, "V3AndBelowTopics": topics}
    results = guarded[1].ask("AddPartitionsToTxn", 3, asked)["ResultsByTopicV3AndBelow"]
    assert [topic["ResultsByPartition"][0]["PartitionErrorCode"] for topic in results] == [29, 29]


def test_acls_apply_to_ranges_of_addresses(guarded):
    broker, administrator, _ = guarded
    client = stranger(broker)
    seen = lambda: denials(client.ask("Metadata", 9, {"Topics": [{"Name": "t"}]}))
    allowed, denied = acl("describe", "topic", "t", "127.0.0.8/30"), acl("describe", "topic", "t", "127.0.0.9/31")
    with granted(administrator, [allowed, denied | {"PermissionType": 2}]) as grant:
        assert seen() == {29}
        grant()
        until("permission for the range", lambda: not seen())
        grant()
        until("denial for the range", lambda: seen() == {29})


@pytest.mark.parametrize(
    "wrong, message",
    [
        ({"Host": ""}, "Host pattern cannot be null or empty"),
        ({"Host": "127.0.0.0/33"}, "Invalid CIDR notation '127.0.0.0/33': Value [33] not in range [0,32]"),
        ({"Host": "abc/8"}, "Invalid CIDR notation 'abc/8': Could not parse [abc/8]"),
        (
            {"Host": "::1/129"},
            "Invalid CIDR notation '::1/129': Could not parse [::1/129] - prefix length must be between 0 and 128",
        ),
        (
            {"Host": "", "Principal": "ann"},
            "Could not parse principal from `ann` (no colon is present separating the principal type "
            "from the principal name)",
        ),
    ],
    ids=str,
)
def test_refuses_invalid_acls(guarded, wrong, message):
    created = guarded[1].ask("CreateAcls", 3, {"Creations": [acl("read", "topic", "t") | wrong]})
    assert created["Results"] == [{"ErrorCode": 42, "ErrorMessage": message}]


def test_lists_have_only_what_client_may_describe(guarded):
    broker, administrator, _ = guarded
    # Other tests delete the offset.
    assert not _errors(administrator.ask(*COMMIT))
    client = stranger(broker)

    def seen() -> list:
        topics = client.ask("Metadata", 12, {"Topics": None})["Topics"]
        described = client.ask("DescribeTopicPartitions", 0, {"Cursor": None})["Topics"]
        groups = client.ask("ListGroups", 4, {})["Groups"]
        offsets = client.ask("OffsetFetch", 7, {"GroupId": "g", "Topics": None})["Topics"]
        transactions = client.ask("ListTransactions", 0, {})["TransactionStates"]
        return [
            [topic["Name"] for topic in topics],
            [topic["Name"] for topic in described],
            [topic["Name"] for topic in offsets],
            [group["GroupId"] for group in groups],
            [state["TransactionalId"] for state in transactions],
        ]

    assert seen() == [[], [], [], [], []]
    with granted(administrator, [acl("describe", "group", "g")]) as grant:
        grant()
        until("the group without its topics", lambda: seen() == [[], [], [], ["g"], []])
    acls = [acl("read", "topic", "t"), acl("describe", "group", "g"), acl("write", "transactional-id", "x")]
    with granted(administrator, acls) as grant:
        for expected in (
            [["t"], ["t"], [], [], []],
            [["t"], ["t"], ["t"], ["g"], []],
            [["t"], ["t"], ["t"], ["g"], ["x"]],
        ):
            grant()
            until(f"the list {expected}", lambda: seen() == expected)
    until("no lists", lambda: seen() == [[], [], [], [], []])


def test_responses_have_the_authorized_operations(guarded):
    broker, administrator, _ = guarded
    client = stranger(broker)

    def operations() -> list[int]:
        asked = {
            "Topics": [{"Name": "t"}],
            "IncludeTopicAuthorizedOperations": True,
            "IncludeClusterAuthorizedOperations": True,
        }
        metadata = client.ask("Metadata", 9, asked)
        group = client.ask("DescribeGroups", 5, {"Groups": ["g"], "IncludeAuthorizedOperations": True})["Groups"][0]
        cluster = client.ask("DescribeCluster", 0, {"IncludeClusterAuthorizedOperations": True})
        return [
            metadata["Topics"][0]["TopicAuthorizedOperations"],
            metadata["ClusterAuthorizedOperations"],
            group["AuthorizedOperations"],
            cluster["ClusterAuthorizedOperations"],
        ]

    omitted = -(2**31)
    assert operations() == [omitted, 0, omitted, 0]
    acls = [acl("write", "topic", "t"), acl("read", "group", "g"), acl("alter", "cluster", "kafka-cluster")]
    with granted(administrator, acls) as grant:
        for _ in acls:
            grant()
        bits = lambda *codes: sum(1 << code for code in codes)
        until("operations", lambda: operations() == [bits(4, 8), bits(7, 8), bits(3, 8), bits(7, 8)])


def test_log_names_denied_client(guarded):
    broker = guarded[0]
    client = stranger(broker)
    line = (
        f"Principal = User:ANONYMOUS is Denied operation = DELETE from host = {CLIENT} "
        f"on resource = Group:LITERAL:secret "
        "for request = DeleteGroups with resourceRefCount = 1 based on rule DefaultDeny"
    )
    # The denials of earlier tests may still count against Ottla's rate limit.
    until("the line", lambda: client.ask("DeleteGroups", 2, {"GroupsNames": ["secret"]}) and line in broker.log)


@pytest.mark.parametrize("api, version", [("Produce", 9), ("Fetch", 12), ("AddPartitionsToTxn", 3)])
def test_log_counts_partitions_when_topic_is_denied(guarded, api, version):
    broker, administrator, _ = guarded
    batches = [{"Index": index, "Records": build_batch([b"a"])} for index in range(3)]
    body = {
        "Produce": {"Acks": 1, "TopicData": [{"Name": "t", "PartitionData": batches}]},
        "Fetch": {"Topics": [{"Topic": "t", "Partitions": [{"Partition": index} for index in range(3)]}]},
        "AddPartitionsToTxn": {
            "V3AndBelowTransactionalId": "x",
            "V3AndBelowTopics": [{"Name": "t", "Partitions": [0, 1, 2]}],
        },
    }[api]
    line = f"Topic:LITERAL:t for request = {api} with resourceRefCount = 3 "
    with stranger(broker) as client, granted(administrator, [acl("write", "transactional-id", "x")]) as grant:
        grant()
        until("the line", lambda: client.ask(api, version, body) and line in broker.log)


@pytest.mark.parametrize("api, version", [("OffsetCommit", 8), ("TxnOffsetCommit", 3)])
def test_merges_commits_when_denied_topic_is_named_twice(guarded, api, version):
    broker, administrator, _ = guarded
    body = {"GroupId": "g", "Topics": [{"Name": "t", "Partitions": [{"PartitionIndex": 0}]}] * 2}
    body |= {"TransactionalId": "x"} if api == "TxnOffsetCommit" else {}
    acls = [acl("write", "transactional-id", "x"), acl("read", "group", "g")]
    codes = lambda topics: [[one["ErrorCode"] for one in topic["Partitions"]] for topic in topics]
    with stranger(broker) as client, granted(administrator, acls) as grant:
        for _ in acls:
            grant()
        until("one entry", lambda: codes(client.ask(api, version, body)["Topics"]) == [[29, 29]])


def test_denied_producer_without_acks_is_disconnected(guarded):
    client = stranger(guarded[0])
    client.send(requests.produce(9, "t", build_batch([b"a"]), Acks=0))
    assert client.closed()
