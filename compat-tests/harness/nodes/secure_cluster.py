"""A cluster with TLS and SASL on every listener, and with ACLs."""

from pathlib import Path

from harness import settings
from harness.nodes import sasl
from harness.nodes.acls import PROPERTIES, acl, denials
from harness.nodes.certificates import CA, key_store, librdkafka, trust_store
from harness.nodes.cluster import Cluster, Node
from harness.nodes.host import ZONE
from harness.waiting import until
from harness.wire.connection import Connection, Place

#: Passwords by user. `node` is the only super user, `app` has ACLs, and `eve` has none.
USERS = {"node": "nodes-secret", "app": "apps-secret", "eve": "eves-secret"}
NODE = ("node", USERS["node"])
SCRAM = "SCRAM-SHA-512"
#: The permissions of `app`: operation, resource type and resource name.
ALLOWED = [("all", "topic", "*"), ("all", "group", "*"), ("alter", "cluster", "kafka-cluster")]


class SecureCluster(Cluster):
    """Brokers connect to each other with SCRAM. Controllers take PLAIN, because Kafka's new controllers do not know the
    users of SCRAM yet. All clients of the harness are the user `app`."""

    def __init__(self, directory: Path, layout: str = "3", overrides: dict[str, str] | None = None, **options):
        self.ca = CA(Path(directory) / "ca")
        self.login = self.auth_of("app")
        self.controller_auth = self.auth_of("node")
        super().__init__(
            directory,
            layout,
            **options,
            overrides={
                "listener.security.protocol.map": "CONTROLLER:SASL_SSL,PLAINTEXT:SASL_SSL",
                **key_store(self.ca.issue("node", f"IP:127.0.0.1,DNS:localhost,DNS:*.{ZONE}")),
                **trust_store(self.ca),
                "sasl.mechanism.inter.broker.protocol": SCRAM,
                "sasl.mechanism.controller.protocol": "PLAIN",
                **sasl.listener("PLAINTEXT", NODE, USERS, ("PLAIN", SCRAM)),
                **sasl.listener("CONTROLLER", NODE, dict([NODE]), ("PLAIN",)),
                **PROPERTIES,
                "allow.everyone.if.no.acl.found": "false",
                "super.users": "User:node",
                **(overrides or {}),
            },
        )

    def auth_of(self, user: str) -> dict[str, str]:
        """Returns librdkafka's settings for a user."""
        return sasl.librdkafka("PLAIN", user, USERS[user]) | librdkafka(self.ca) | {"security.protocol": "SASL_SSL"}

    def format_options(self, node: Node) -> list[str]:
        user = ["--add-scram", f"{SCRAM}=[name={NODE[0]},password={NODE[1]}]"]
        return super().format_options(node) + (user if node.is_controller else [])

    def start(self, patience: float = 2 * settings.PATIENCE) -> SecureCluster:
        """Starts the nodes and creates the ACLs. Checks that each broker enforces them, also in forwarded requests."""
        super().start(patience)
        rules = [acl(*one, "*") | {"Principal": "User:app"} for one in ALLOWED]
        created = self._ask(self.brokers[0], "node", "CreateAcls", 3, {"Creations": rules})
        assert not any(result["ErrorCode"] for result in created["Results"]), created
        new = {
            "Topics": [{"Name": "new", "NumPartitions": 1, "ReplicationFactor": 1}],
            "timeoutMs": 10_000,
            "validateOnly": True,
        }
        for node in self.brokers:
            until(f"the ACLs on {node}", lambda: not denials(self._ask(node, "app", "DescribeLogDirs", 4, {})))
            assert denials(self._ask(node, "eve", "DescribeLogDirs", 4, {})), node
            assert denials(self._ask(node, "eve", "CreateTopics", 7, new)), node
            assert not denials(self._ask(node, "app", "CreateTopics", 7, new)), node
        return self

    def _ask(self, node: Node, user: str, *question) -> dict:
        with Connection(Place(node.host, node.port, self.auth_of(user))) as connection:
            return connection.ask(*question)
