"""Expensive requests that no schema reveals, because their cost depends on a special value."""

from collections.abc import Iterator

from harness.costs.bombs import CODECS, MIB, header_bomb, most_zeros, value_bomb
from harness.costs.values import (
    CONSUMER_JOIN,
    MEMBER,
    QUERIED,
    RECOMPRESSED,
    SHARE_SESSION,
    STATES,
    STREAMS_JOIN,
    Known,
)
from harness.wire import requests
from harness.wire.connection import Request
from harness.wire.schema import message
from harness.wire.share import RELEASE, ack

#: The maximum numbers of zeros and headers in a request, so that a run stays short. More of them only take more CPU
#: time.
_ZEROS, _HEADERS = 80 * MIB, 2_000_000
#: Bytes for each partition of a request with many bombs.
_SMALL_BOMB = 400
#: The number of subscriptions with a costly pattern.
_SUBSCRIPTIONS = 10
#: Valid patterns that are slow to compile or to match.
_REGEXES = (r"(?i)\p{Any}\p{Any}.*", "(.*a?){200}")
#: Bytes for each subtopology of a large topology.
_SUBTOPOLOGY = 40
#: Bytes for each range of offsets in the requests of share groups.
_RANGE = 20


def special(api: str, known: Known, size: int) -> Iterator[tuple[str, Request]]:
    """Yields requests of at most `size` bytes, each with its description."""
    if api == "Produce":
        yield from _bombs(known, size)
    if api == "Fetch":
        yield "of the metadata log, usual", requests.fetch(12, "__cluster_metadata", limit=8 * MIB)
    if api == "ListOffsets":
        yield "the highest timestamp of a partition", requests.list_offsets(7, known.topics[0], -3)
    if api == "AlterConfigs":
        match = {"Name": "match", "Value": r"client_id=(?i)\p{Any}\p{Any}"}
        names = [f"costly{number}" for number in range(_SUBSCRIPTIONS)]
        resources = [{"ResourceType": 16, "ResourceName": name, "Configs": [match]} for name in names]
        yield f"{len(names)} subscriptions with costly patterns", Request(api, 2, {"Resources": resources})
    if api == "ConsumerGroupHeartbeat":
        for number, regex in enumerate(_REGEXES):
            body = CONSUMER_JOIN | {"GroupId": f"regex{number}-{size}", "SubscribedTopicRegex": regex}
            yield f"a new group with the regex `{regex}`", Request(api, 1, body)
    if api == "StreamsGroupHeartbeat":
        for number, (text, parts) in enumerate(_topologies(known, size // _SUBTOPOLOGY - 5)):
            parts = [part | {"SubtopologyId": str(index)} for index, part in enumerate(parts)]
            body = STREAMS_JOIN | {"GroupId": f"topology{number}-{size}", "Topology": {"Subtopologies": parts}}
            yield f"a new group with {text}", Request(api, 1, body)
        tasks = [{"SubtopologyId": "s" * min(255, size // 4), "Partitions": list(range(size // 8))}]
        body = STREAMS_JOIN | {"MemberEpoch": 1, "ActiveTasks": tasks}
        yield f"{size // 8} owned tasks with a long subtopology id", Request(api, 1, body)
        body = {"GroupId": QUERIED, "MemberId": MEMBER, "MemberEpoch": known.queried_epoch}
        yield "a wrong epoch of endpoints, with many tasks", Request(api, 1, body | {"EndpointInformationEpoch": -1})
    if api == "ShareAcknowledge":
        singles = [ack(offset, offset, RELEASE) for offset in range(size // _RANGE - 5)]
        for text, ranges in ((f"{len(singles)} single offsets", singles), ("all offsets", [ack(0, 2**63 - 1)])):
            topics = [{"TopicId": known.topic_ids[0], "Partitions": [{"AcknowledgementBatches": ranges}]}]
            yield text, Request(api, 2, SHARE_SESSION | {"Topics": topics})
    if api == "WriteShareGroupState":
        count = size // _RANGE - 5
        nested = [{"FirstOffset": at, "LastOffset": 2 * count - at, "DeliveryCount": at} for at in range(count)]
        topics = [{"TopicId": known.topic_ids[0], "Partitions": [{"StateBatches": nested}]}]
        yield f"{count} ranges inside each other", Request(api, 1, {"GroupId": STATES, "Topics": topics})


def preparation(api: str, known: Known) -> list[Request]:
    """Returns the requests that must precede each request of an API on its connection."""
    if api not in ("ShareFetch", "ShareAcknowledge"):
        return []
    indexes = [{"PartitionIndex": index} for index in range(known.partitions // 10)]
    opening = {"ShareSessionEpoch": 0, "Topics": [{"TopicId": known.topic_ids[0], "Partitions": indexes}]}
    return [Request("ShareFetch", 2, SHARE_SESSION | opening | {"MaxRecords": 500, "BatchSize": 500})]


def _topologies(known: Known, count: int) -> Iterator[tuple[str, list[dict]]]:
    """Yields lists of subtopologies. Their internal topics need two brokers, so that they stay missing."""
    internal = lambda number, **more: {"Name": f"i{number}", "ReplicationFactor": 2} | more
    largest = {"SourceTopics": known.topics[:1]}
    yield f"{count} subtopologies that read the largest topic", [largest] * count
    yield (
        f"{count} changelog topics",
        [{"SourceTopics": known.topics[-1:], "StateChangelogTopics": [*map(internal, range(count))]}],
    )
    # The partition count passes from the last subtopology to the first.
    link = lambda number: {"RepartitionSourceTopics": [internal(number + 1)], "RepartitionSinkTopics": [f"i{number}"]}
    first = {"SourceTopics": known.topics[-1:], "RepartitionSinkTopics": [f"i{count}"]}
    yield f"a chain of {count} repartition topics", [*map(link, range(count)), first]
    huge = {"RepartitionSourceTopics": [internal(0, Partitions=2**31 - 1)]}
    yield "a repartition topic of the most partitions", [largest | {"RepartitionSinkTopics": ["i0"]}, huge]


def _bombs(known: Known, size: int) -> Iterator[tuple[str, Request]]:
    topic, room = known.topics[0], size - 50
    one = lambda batch, topic=topic: requests.produce(8, topic, batch, Acks=1)
    count = min(known.partitions, room // _SMALL_BOMB)
    for codec in CODECS:
        # The broker holds a frame with a large window in memory, up to 64 MiB.
        zeros = min(most_zeros(codec, room), _ZEROS if CODECS[codec].joins else 63 * MIB)
        yield f"a value of {zeros // 1000} kB in {codec}", one(value_bomb(codec, zeros))
        headers = min(most_zeros(codec, room // 2) // 2, _HEADERS)
        yield f"{headers} headers in {codec}", one(header_bomb(codec, headers, room // 2 - 100))
        zeros = min(most_zeros(codec, room // count - 8), _ZEROS // count, MIB)
        partitions = [{"Index": index, "Records": value_bomb(codec, zeros)} for index in range(count)]
        body = {"Acks": 1, "TopicData": [{"Name": topic, "PartitionData": partitions}]}
        yield f"{count} partitions with {zeros // 1000} kB in {codec}", Request("Produce", 8, body)
    zeros = min(most_zeros("zstd", room), 15 * MIB)
    yield f"{zeros // 1000} kB in zstd for a topic with gzip", one(value_bomb("zstd", zeros), RECOMPRESSED)


def envelope(request: Request, user: str) -> Request:
    """Returns the request as a broker forwards it for a user."""
    principal = b"\0\0" + message("DefaultPrincipalData").encode(0, {"Type": "User", "Name": user})
    body = {"RequestData": request.frame()[4:], "RequestPrincipal": principal, "ClientHostAddress": b"\x7f\0\0\1"}
    return Request("Envelope", 0, body)
