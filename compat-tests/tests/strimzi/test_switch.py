"""The steps of docs/strimzi.md: a cluster goes from Kafka to Ottla and back by a change of its image."""

import pytest
from confluent_kafka import TopicPartition

from harness import settings
from harness.clients.rdkafka import commit, consumer, create_topic, once_coordinated, produce, values
from harness.nodes.acls import acl
from harness.strimzi.operator import Operator
from harness.waiting import until

pytestmark = [
    pytest.mark.only("ottla", reason="the test starts both Kafka and Ottla"),
    pytest.mark.root(reason="a pod needs mounts and namespaces"),
    pytest.mark.timeout(900),
]

BOTH = "broker,controller"
ANY_ACL = {"ResourceTypeFilter": 1, "ResourceNameFilter": None, "PatternTypeFilter": 1, "PrincipalFilter": None}
ANY_ACL |= {"HostFilter": None, "Operation": 1, "PermissionType": 1}


class Contents:
    """Topics with a record, an ACL and a committed offset each."""

    def __init__(self, operator: Operator, replicas: int):
        self.operator, self.replicas, self.topics = operator, replicas, []

    def add(self, topic: str, node: int) -> None:
        bootstrap = self.operator.bootstrap
        create_topic(bootstrap, topic, replicas=self.replicas)
        produce(bootstrap, topic, [{"value": topic}])
        commit(bootstrap, "readers", TopicPartition(topic, 0, 1))
        (result,) = self.operator.ask(node, "CreateAcls", 3, {"Creations": [acl("read", "topic", topic)]})["Results"]
        assert result["ErrorCode"] == 0
        self.topics.append(topic)

    def check(self, node: int) -> None:
        bootstrap = self.operator.bootstrap
        assert [values(bootstrap, topic, 1) for topic in self.topics] == [{0: [topic]} for topic in self.topics]
        resources = self.operator.ask(node, "DescribeAcls", 3, ANY_ACL)["Resources"]
        assert {resource["ResourceName"] for resource in resources} == set(self.topics)
        client, places = consumer(bootstrap, "readers"), [TopicPartition(topic, 0) for topic in self.topics]
        committed = once_coordinated(lambda: client.committed(places, settings.PATIENCE))
        client.close()
        assert [place.offset for place in committed] == [1] * len(places)


@pytest.mark.parametrize(
    "roles",
    [
        pytest.param([BOTH] * 3, id="combined", marks=pytest.mark.long),
        pytest.param(["controller"] * 3 + ["broker"], id="separate", marks=pytest.mark.explore),
    ],
)
def test_switches_to_ottla_and_back_when_the_other_controllers_are_deleted(strimzi_cluster, roles):
    replicas, broker = sum("broker" in it for it in roles), len(roles) - 1
    config = {"offsets.topic.replication.factor": str(replicas), "offsets.topic.num.partitions": "1"}
    config["min.insync.replicas"] = str(min(replicas, 2))
    operator = strimzi_cluster(*roles, image="kafka", config=config).start()
    contents = Contents(operator, replicas)
    contents.add("first", broker)
    for image in ("ottla", "kafka"):
        operator.spec.image = image
        first = operator.pods[operator.replace_next()]
        others = [node for node in range(3) if node != first.node]
        if image == "ottla":
            until("the advice", lambda: "These controllers run Kafka" in first.log)
            assert not first.is_ready()
        else:
            advice = f"Controller {first.node} runs Kafka"
            until("the advice", lambda: any(advice in operator.pods[node].log for node in others))
        until("the operator to stop", lambda: not any(map(operator.keeps_quorum_without, others)))

        # The cluster works while the operator waits, and the new controller does not vote on these changes.
        contents.add(f"while-waiting-for-{image}", others[-1] if first.is_broker else broker)

        operator.delete(*others)
        operator.roll()
        contents.check(broker)
        contents.add(f"with-{image}", broker)
    contents.check(broker)


@pytest.mark.long
def test_switches_a_single_node_without_a_manual_step(strimzi_cluster):
    operator = strimzi_cluster(BOTH, image="kafka", config={"offsets.topic.replication.factor": "1"}).start()
    contents = Contents(operator, 1)
    for image in ("ottla", "kafka"):
        contents.add(f"before-{image}", 0)
        operator.spec.image = image
        operator.roll()
        contents.check(0)
