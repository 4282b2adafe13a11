"""Ottla's own requests and tagged fields do not let a client impersonate a node or another user."""

import base64
import hmac
import re
import struct
import uuid

import pytest

from harness.checks.console import create, write
from harness.costs.special import envelope
from harness.nodes import acls, sasl
from harness.nodes.broker import Broker
from harness.nodes.mixed import start_joined
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Place, Request

pytestmark = [pytest.mark.only("ottla", reason="the requests are Ottla's own"), pytest.mark.xdist_group("private")]

RAFT, ACT_AS, REPORT, NETWORK = range(30_000, 30_004)
#: Ottla's tags in requests of nodes, and in requests of tools.
NODE_TAG, CONNECTIVITY_TAG, TOOL_TAG = 0x4F54, 0x4F60, 10_000
DENIED = 31
ADMIN, FAR = b"\0\0\x05User\x06admin\0\0", b"192.0.2.7:1"
RAFT_BODY = b"\1" + bytes(24) + b"\1\1\0"


def ask_private(client: Connection, key: int, body: bytes) -> int | None:
    """Returns the error code, or None if the node closes the connection."""
    frame = struct.pack(">hhihb", key, 0, 1, -1, 0) + body
    client.write(struct.pack(">i", len(frame)) + frame)
    answer = client.receive()
    return answer and struct.unpack_from(">ibh", answer)[2]


def act_as_admin(client: Connection, key: bytes | None) -> int | None:
    body = bytes([len(ADMIN) + 1]) + ADMIN + bytes([len(FAR) + 1]) + FAR
    if key is None:
        return ask_private(client, ACT_AS, body + b"\0")
    proof = struct.pack(">i", 1) + hmac.digest(hmac.digest(key, ADMIN, "sha256"), FAR, "sha256")
    return ask_private(client, ACT_AS, body + bytes([1, 0, len(proof) + 1, len(proof) + 1]) + proof)


def key_on_disk(node) -> bytes:
    """Returns the incarnation id in the registration of broker 1."""
    [segment] = node.segments("__cluster_metadata")
    return re.search(rb"\x01\x00[\x02-\x04]\x00{3}\x01\x00(.{6}[\x80-\x8f].{9})", segment.read_bytes(), re.DOTALL)[1]


def creation(name: str, **more) -> Request:
    topic = {"Name": name, "NumPartitions": 1, "ReplicationFactor": 1} | more
    return Request("CreateTopics", 7, {"Topics": [topic], "timeoutMs": 60_000})


def requester(node, topic: str) -> str:
    return until("the line", lambda: re.search(rf"Created topic {topic} .* Asked by (.*) \(ottla.audit", node.log))[1]


@pytest.fixture(scope="module", params=["no-acls", "super-user"])
def shared(request, tmp_path_factory):
    """A node whose clients use the inter-broker listener, and have all permissions."""
    users = {"node": "secret", "mallory": "own"}
    properties = sasl.listener("PLAINTEXT", ("node", "secret"), users, ("PLAIN",)) | {
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "super.users": "User:node;User:mallory",
    }
    properties |= acls.PROPERTIES if request.param == "super-user" else {}
    made = Broker(tmp_path_factory.mktemp("shared"), properties)
    yield made.start()
    made.kill()


def mallory(node) -> Connection:
    return Connection(Place(node.host, node.port, sasl.librdkafka("PLAIN", "mallory", "own")), source=acls.CLIENT)


def test_logs_and_charges_a_client_when_it_names_another(shared):
    entity = [{"EntityType": "user", "EntityName": "mallory"}, {"EntityType": "client-id", "EntityName": "slow"}]
    quota = {"Entity": entity, "Ops": [{"Key": "controller_mutation_rate", "Value": 0.001}]}
    with mallory(shared) as client:
        assert client.ask("AlterClientQuotas", 1, {"Entries": [quota]})["Entries"][0]["ErrorCode"] == 0
        assert [act_as_admin(client, key) for key in (None, bytes(16), b"")] == [DENIED] * 3
        client.client_id = "slow"
        client.ask(*creation("first"))
        assert client.ask(*creation("second"))["ThrottleTimeMs"] > 0
    assert requester(shared, "first") == f'User:mallory at {acls.CLIENT} with client id "slow"'
    assert f'Refused OttlaActAs of "User:mallory" at {acls.CLIENT}' in shared.log


def test_names_the_sender_when_it_has_stolen_the_key(shared):
    with mallory(shared) as client:
        assert act_as_admin(client, key_on_disk(shared)) == 0
        client.ask(*creation("stolen"))
    assert requester(shared, "stolen").endswith(
        f'192.0.2.7 with client id "wire", through User:mallory at {acls.CLIENT}'
    )


def test_hides_the_key_when_a_client_may_do_everything(shared):
    key = key_on_disk(shared)
    for text in (str(uuid.UUID(bytes=key)), base64.urlsafe_b64encode(key).decode().rstrip("=")):
        assert text not in shared.log
    with mallory(shared) as client:
        [topic] = client.ask(*requests.fetch(12, "__cluster_metadata"))["Responses"]
    assert topic["Partitions"][0]["ErrorCode"] != 0 and not topic["Partitions"][0]["Records"]


def forge(client: Connection, topic: str, user: str) -> int:
    """Sends an Envelope that also names a console, and has a wrong proof. Returns its error code."""
    tags = {TOOL_TAG: "\0" * 15 + "\1" + "\0\0\x05User\x09a node\n.\0\0", TOOL_TAG + 1: "\0\0\0\1" + "x" * 32}
    return client.ask("Envelope", 0, envelope(creation(topic), user).body | {"_tags": tags})["ErrorCode"]


def test_counts_the_true_sender_when_an_envelope_is_forged(shared):
    with acls.stranger(shared, shared.controller_port) as client:
        assert forge(client, "sealed", "admin") == DENIED
        until("the line", lambda: f'Refused an Envelope of "User:ANONYMOUS" at {acls.CLIENT}' in shared.log)
        if "authorizer.class.name" in shared.properties:
            # The address could have ACLs of its own.
            assert forge(client, "sealed", "ANONYMOUS") == DENIED
        else:
            assert forge(client, "sealed", "ANONYMOUS") == 0
            assert re.fullmatch(f'User:ANONYMOUS at {acls.CLIENT} with client id "[^"]*"', requester(shared, "sealed"))


def test_names_both_when_the_sender_has_cluster_action(new_broker):
    node = new_broker(acls.PROPERTIES | {"super.users": "User:ANONYMOUS"}).start()
    with acls.stranger(node, node.controller_port) as client:
        assert forge(client, "sealed", "admin") == 0
    assert requester(node, "sealed").endswith(f'through "User:a node\\n." at ::1 and User:ANONYMOUS at {acls.CLIENT}')


@pytest.mark.parametrize("kind", ["ottla", pytest.param("kafka", marks=pytest.mark.long)])
def test_names_the_user_when_a_broker_forwards_without_acls(new_cluster, kind):
    cluster = new_cluster("1")
    forwarder = cluster.add(2, "broker", kind)
    start_joined(cluster)
    with acls.stranger(forwarder) as client:
        client.ask(*creation("signed"))
    named = f'User:ANONYMOUS at {acls.CLIENT} with client id "wire", through User:ANONYMOUS at '
    assert requester(cluster.controllers[0], "signed").startswith(named)


def test_hangs_up_when_a_request_is_for_controllers_only(shared):
    with mallory(shared) as client:
        assert ask_private(client, RAFT, RAFT_BODY) is None
    others = [Request("BrokerHeartbeat", 1), Request("AlterPartition", 3), Request("FetchSnapshot", 1)]
    for request in (envelope(creation("never"), "admin"), *others):
        with mallory(shared) as client:
            client.send(request)
            assert client.closed(), request.api


def test_refuses_each_addition_when_a_client_lacks_the_acl(new_broker):
    node = new_broker(acls.PROPERTIES).start()
    write(node, create(node, "closed"), [{"value": "x"}])
    administrator = acls.protect(node)
    administrator.ask("CreateAcls", 3, {"Creations": [acls.acl("create", "topic", "*")]})
    repair = requests.fetch(12, "closed").body | {"_tags": {NODE_TAG: ""}}
    with acls.stranger(node) as client:
        assert act_as_admin(client, key_on_disk(node)) == DENIED
        assert acls.denials(client.ask("Fetch", 12, repair))
        assert acls.denials(client.ask("AlterPartitionReassignments", 0, {"_tags": {TOOL_TAG: ""}}))
        assert acls.denials(client.ask(*creation("again", _tags={TOOL_TAG: "\1" * 20}))) == {DENIED}
        assert client.ask(*creation("again"))["Topics"][0]["ErrorCode"] == 0
    with acls.stranger(node, node.controller_port) as client:
        assert ask_private(client, RAFT, RAFT_BODY) == DENIED
        assert ask_private(client, NETWORK, struct.pack(">ib", 2, 0)) == DENIED
        assert ask_private(client, REPORT, b"\xff" * 4 + b"\0\0") == DENIED
        heartbeat = Request("BrokerHeartbeat", 1, {"BrokerId": 1, "_tags": {NODE_TAG: "", CONNECTIVITY_TAG: ""}})
        for request in (heartbeat, Request("AlterPartition", 3), envelope(creation("never"), "ANONYMOUS")):
            assert client.ask(*request)["ErrorCode"] == DENIED, request.api
        assert act_as_admin(client, key_on_disk(node)) is None
