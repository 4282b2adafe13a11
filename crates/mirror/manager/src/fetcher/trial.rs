//! Sends the requests of a fetcher once, to test a source before a mirror is stored.

use ottla_client::{Error, Node, OffsetSpec};
use ottla_mirror_core::{MirrorProblem, Note};
use ottla_replica_core::fetcher::{PartitionFetch, SessionRequest};
use ottla_types::{ErrorCode, Offset, TopicId, TopicPartition, TopicPartitionId};
use uuid::Uuid;

use super::{align::ask_for_epochs, message::TopicIdMap};
use crate::source::SourceMetadata;

/// Tries one partition of each of these topics that `leader` leads, and returns a note for each refusal.
pub(crate) async fn try_topics(
    metadata: &SourceMetadata,
    leader: &Node,
    names: &[&str],
) -> Result<Vec<Note>, String> {
    let source = &metadata.source;
    let led = names.iter().filter_map(|name| {
        let (index, (_, epoch)) = metadata.topics[*name].leaders.iter().find(|(_, it)| it.0 == leader.id)?;
        Some((TopicPartition::new(*name, *index), *epoch, 0))
    });
    let led: Vec<_> = led.collect();
    if led.is_empty() {
        return Ok(Vec::new());
    }
    let failed =
        |error: &dyn ToString| format!("cannot fetch from broker {}: {}", leader.id, error.to_string());
    let epochs = ask_for_epochs(source, leader.id, &led).await.map_err(|error| failed(&error))?;
    let leaders = led.iter().map(|(at, ..)| (at.clone(), leader.id)).collect();
    let ends = source.client.offsets_at(leaders, OffsetSpec::LATEST).await;

    // The topics do not exist here yet, so their position in `led` serves as the local id.
    let mut ids = TopicIdMap::default();
    let mut request = SessionRequest { session_epoch: -1, max_bytes: 1, ..SessionRequest::default() };
    for (position, (at, leader_epoch, _)) in (0..).zip(&led) {
        let topic = TopicId(Uuid::from_u128(position));
        ids.insert(topic, &at.topic, metadata.topics[&*at.topic].id);
        let offset = ends[at].unwrap_or(Offset::MAX);
        let fetch = PartitionFetch { leader_epoch: *leader_epoch, offset, last_epoch: -1, log_start: -1 };
        request.partitions.push((TopicPartitionId { topic, partition: at.partition }, fetch));
        request.partition_max_bytes.push(1);
    }
    let peer = source.fetchers.separate(None, &leader.address.0, leader.address.1);
    let fetched = peer.request(ids.versions(), |version| ids.request(version, &request, 0)).await;
    let (_, response) = fetched.map_err(|error| failed(&error))?;
    Error::check(response.error_code, None).map_err(|error| failed(&error))?;

    let fetched = ids.partitions(response).into_iter();
    let fetched =
        fetched.map(|(key, it)| ("Fetch", &led[key.topic.0.as_u128() as usize].0, ErrorCode(it.error_code)));
    let ends = ends.iter().filter_map(|(at, end)| Some(("ListOffsets", at, end.err()?)));
    let epochs = epochs.iter().filter_map(|(at, end)| Some(("OffsetForLeaderEpoch", at, end.err()?)));
    Ok(fetched.chain(ends).chain(epochs).filter_map(refusal).collect())
}

/// Returns the note for an error code, unless the mirror would get past it, as during an election.
fn refusal((api, at, code): (&str, &TopicPartition, ErrorCode)) -> Option<Note> {
    let text = match code {
        ErrorCode::NONE | ErrorCode::OFFSET_OUT_OF_RANGE => return None,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => MirrorProblem::Denied.to_string(),
        // The client reports this code if the whole request fails.
        ErrorCode::NETWORK_EXCEPTION => format!("the source does not answer {api}"),
        _ if Error::from_code(code, None).retriable_if_temporary().is_retriable() => return None,
        _ => format!("{api} fails at the source with {code}"),
    };
    Some(Note::of_topic(&at.topic, &text))
}
