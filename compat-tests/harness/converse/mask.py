"""Makes the responses of two brokers comparable.
Placeholders replace ids, ports and times, and lists without an order are sorted."""

import base64
import json
import re
import time

from harness.converse import batches
from harness.converse.steps import Step
from harness.wire.schema import NO_ID, Field, messages

_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?<![\w-])[\w-]{22}(?![\w-])")
#: Kafka's error message has the range of accepted times.
_BOUNDS = re.compile(r"within \[-?\d+, -?\d+\]")
#: Numbers that each broker chooses itself, with the smallest such number. Equal numbers become equal placeholders.
_NUMBERS = {"ProducerId": 0, "SessionId": 1, "SubscriptionId": -(2**31)}
#: Fields that depend on the machine or on the layout of the metadata log, and documentation.
#: `API.Field` is for one API.
_VOLATILE = {
    "TotalBytes",
    "UsableBytes",
    "Documentation",
    "FinalizedFeaturesEpoch",
    "DescribeQuorum.HighWatermark",
    "DescribeQuorum.LogEndOffset",
    "DescribeQuorum.LeaderEpoch",
    "DescribeQuorum.LastFetchTimestamp",
    "DescribeQuorum.LastCaughtUpTimestamp",
}
#: Elements with these fields are only compared if the conversation has their name.
#: The broker has other topics and groups.
_NAMED = ("topicName", "groupId", "transactionalId", "ListConfigResources.ResourceName")
#: Lists of topics that name one twice in only one of the responses, see `_merged`.
_MERGED = {"Fetch", "OffsetCommit", "OffsetFetch", "Produce", "TxnOffsetCommit"}
#: APIs with assignments. Only the numbers of partitions and tasks count, because assignors may choose any of them.
_ASSIGNING = {"ConsumerGroupHeartbeat", "ConsumerGroupDescribe", "StreamsGroupHeartbeat", "StreamsGroupDescribe"}
_INVALID_REGULAR_EXPRESSION = 128
_DAY = 86_400_000
#: `Target.settle` changes this broker config to see if Kafka has applied all changes. Conversations do not use it.
MARK = "remote.fetch.max.wait.ms"


class Mask:
    """Replaces one broker's own values with placeholders that both brokers share. It learns them from the responses."""

    def __init__(self, broker, prefix: str):
        self.broker, self.prefix = broker, prefix
        self.topics: dict[str, list[str]] = {}
        self.words: dict[object, str] = {NO_ID: "<none>", broker.cluster_id: "<cluster>"}
        self.ports = {broker.port: "<port>", broker.controller_port: "<controller port>"}

    def learn(self, answer) -> None:
        """Stores the ids of topics from all parts of a response that have an id and a name."""
        if isinstance(answer, list):
            for item in answer:
                self.learn(item)
        elif isinstance(answer, dict):
            name, topic_id = answer.get("Name"), answer.get("TopicId", NO_ID)
            if name and topic_id != NO_ID and topic_id not in self.topics.setdefault(name, []):
                self.topics[name].append(topic_id)
                self.words[topic_id] = f"<id {len(self.topics[name])} of {name.replace(self.prefix, '~')}>"
            for item in answer.values():
                if isinstance(item, (dict, list)):
                    self.learn(item)

    def topic_id(self, name: str, back: int) -> str | None:
        """Returns the newest id of a topic, or an older one: `back` is the number of newer ids."""
        known = self.topics.get(name, [])
        return known[-1 - back] if back < len(known) else None

    def answer(self, step: Step, answer):
        """Returns the masked response."""
        if not isinstance(answer, dict):
            return answer
        if step.api in _ASSIGNING and answer.get("ErrorCode") == _INVALID_REGULAR_EXPRESSION:
            answer = answer | {"ErrorMessage": "<some>"}  # the text is from the library for regexes
        asked = json.dumps(step.body)
        return self._struct(step.api, messages(step.api)[1].fields, answer, asked)

    def _struct(self, api: str, fields: tuple[Field, ...], body: dict, asked: str) -> dict:
        known = {each.name: each for each in fields}
        if api == "DescribeGroups" and body.get("GroupState", "").endswith("Rebalance"):  # KAFKA-21648
            body = body | {"Members": [member | {"MemberAssignment": b""} for member in body["Members"]]}
        return {
            name: self._value(api, known[name], value, asked) if name in known else self._plain(value)
            for name, value in body.items()
        }

    def _value(self, api: str, each: Field, value, asked: str):
        if isinstance(value, dict):
            return self._struct(api, each.fields, value, asked)
        if not isinstance(value, list):
            return self._scalar(api, each, value)
        if not each.fields:
            items = [self._scalar(api, each, item) for item in value]
            if api in _ASSIGNING and each.name == "Partitions":
                return f"<{len(items)} partitions>"
            is_set = api == "DescribeTransactions" or api in _ASSIGNING or each.name == "RequestedMetrics"
            return sorted(items) if is_set else items
        items = [self._struct(api, each.fields, item, asked) for item in value]
        names = [one.name for one in each.fields if one.entity in _NAMED or f"{api}.{one.name}" in _NAMED]
        own = [item for item in items if all(self._own(item.get(name), asked) for name in names)]
        if each.name == "Configs":
            own = [item for item in own if item["Name"] != MARK and not item["Name"].startswith("ottla.")]
        if api == "ListGroups":  # Kafka lists a new group without members a moment after its response
            own = [item for item in own if item["ProtocolType"]]
        if api == "Fetch":  # Kafka has topics without partitions only in the response to an unknown isolation level
            own = [item for item in own if item.get("Partitions") != []]
        if (api, each.name) == ("ApiVersions", "ApiKeys"):  # test_wire_versions.py checks the other APIs
            own = [item for item in items if item["ApiKey"] == 18]
        return sorted(_merged(own) if api in _MERGED else own, key=_order)

    @staticmethod
    def _own(name: str | None, asked: str) -> bool:
        return not name or "~" in name or json.dumps(name) in asked

    def _scalar(self, api: str, each: Field, value):
        if value is None or isinstance(value, (bool, float)):
            return value
        if each.item == "records":
            return [self._plain(batch) for batch in batches.describe(value)]
        if (each.name in _VOLATILE or f"{api}.{each.name}" in _VOLATILE) and value != -1:
            return "<some>"
        return self._named(each.name, value)

    def _plain(self, value):
        """Masks values without a schema: record batches and unknown tagged fields."""
        if isinstance(value, dict):
            return {name: self._named(name, item) for name, item in value.items()}
        return self._text(value) if isinstance(value, (str, bytes)) else value

    def _named(self, name: str, value):
        if isinstance(value, (str, bytes)):
            return self._text(value)
        if name in _NUMBERS and value >= _NUMBERS[name]:
            return self._word(name, value)
        if name == "Port":
            return self.ports.get(value, value)
        return "<now>" if abs(value - time.time() * 1000) < _DAY else value

    def _word(self, kind: str, value) -> str:
        if (kind, value) not in self.words:
            count = sum(isinstance(key, tuple) and key[0] == kind for key in self.words)
            self.words[kind, value] = f"<{kind} {count + 1}>"
        return self.words[kind, value]

    def _text(self, text: str | bytes) -> str:
        if isinstance(text, bytes):
            text = text.decode("latin-1")
        if self.prefix:
            text = text.replace(self.prefix, "~")
        text = text.replace(str(self.broker.data), "<data>")
        for port, word in self.ports.items():
            text = text.replace(f":{port}", f":{word}")
        text = _BOUNDS.sub("within [<times>]", text)
        return _UUID.sub(lambda match: self._id(match[0]), text)

    def _id(self, text: str) -> str:
        if text in self.words:
            return self.words[text]
        return self._word("id", text) if len(text) == 36 or _random(text) else text


def _random(text: str) -> bool:
    """True if 22 characters are a random id (UUID version 4) in base64, and not a word with that length."""
    data = base64.urlsafe_b64decode(text + "==")
    return data[6] >> 4 == 4 and data[8] >> 6 == 2


def _merged(topics: list[dict]) -> list[dict]:
    """Merges entries of the same topic. Kafka's Fetch has a separate entry for partitions with errors.
    The others name a topic twice if the conversation does not have the ids of two topics (docs/differences.md)."""
    found: dict[str, dict] = {}
    for topic in topics:
        known = found.setdefault(topic.get("Topic", topic.get("TopicId")) or str(len(found)), topic)
        for name, items in topic.items():
            if known is not topic and isinstance(items, list):
                known[name] = sorted(known[name] + [one for one in items if one not in known[name]], key=_order)
    return list(found.values())


def _order(item: dict) -> tuple:
    """Sorts by simple fields first, so that the same element has the same place on both sides."""
    names = tuple(str(value) for value in item.values() if not isinstance(value, (dict, list)))
    return names, json.dumps(item, sort_keys=True)
