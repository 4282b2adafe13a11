//! Converts the five share state operations to Kafka's requests, and Kafka's responses to their results.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use ottla_codec::{
    StrBytes,
    messages::{
        DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, InitializeShareGroupStateRequest,
        InitializeShareGroupStateResponse, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
        ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse, WriteShareGroupStateRequest,
        WriteShareGroupStateResponse, delete_share_group_state_request as delete,
        initialize_share_group_state_request as initialize, read_share_group_state_request as read,
        read_share_group_state_summary_request as summarize, write_share_group_state_request as write,
    },
};
use ottla_share_state::{
    StateBatch, StateSummary, StoredState,
    state::{Delete, Initialize, Read, Summarize, Write},
};
use ottla_types::{ApiError, ErrorCode, TopicId, TopicPartitionId};

use super::outbox::{Outbox, Outboxes, PartitionResults, RemoteRequest};

/// Implements [`RemoteRequest`]. The messages of the five APIs differ only in their entries for a partition.
///
/// `request` fills in the request entry of one operation, and `value` converts a successful response entry.
macro_rules! remote {
    (
        $question:ty: $request:ident => $response:ident, $module:ident::$topic:ident;
        versions $versions:expr, lanes $lanes:literal;
        request |$it:pat_param, $entry:ident| $complete:expr;
        value |$result:pat_param| $value:expr;
    ) => {
        impl RemoteRequest for $question {
            type Request = $request;
            type Response = $response;
            const VERSIONS: RangeInclusive<i16> = $versions;
            const LANES: usize = $lanes;

            fn outbox(outboxes: &Outboxes) -> &Arc<Outbox<Self>> {
                &outboxes.$module
            }

            fn request(group: &str, questions: &[Self]) -> $request {
                let mut topics: BTreeMap<TopicId, Vec<$module::PartitionData>> = BTreeMap::new();
                for question in questions {
                    let TopicPartitionId { topic, partition } = question.key.partition;
                    let $it = question;
                    let $entry = $module::PartitionData::default().with_partition(partition);
                    topics.entry(topic).or_default().push($complete);
                }
                let topics = topics.into_iter().map(|(topic, partitions)| {
                    $module::$topic::default().with_topic_id(topic.0).with_partitions(partitions)
                });
                $request::default()
                    .with_group_id(StrBytes::from_string(group.to_owned()))
                    .with_topics(topics.collect())
            }

            fn answers(response: $response) -> PartitionResults<Self::Value> {
                let mut answers = PartitionResults::new();
                for topic in &response.results {
                    for result in &topic.partitions {
                        let $result = result;
                        let answer = match error(result.error_code, result.error_message.as_ref()) {
                            Some(error) => Err(error),
                            None => Ok($value),
                        };
                        let topic = TopicId(topic.topic_id);
                        answers.insert(TopicPartitionId { topic, partition: result.partition }, answer);
                    }
                }
                answers
            }
        }
    };
}

fn error(code: i16, message: Option<&StrBytes>) -> Option<ApiError> {
    let message = message.map(|text| text.as_str().to_owned().into());
    (code != 0).then_some(ApiError { code: ErrorCode(code), message })
}

remote! {
    Initialize: InitializeShareGroupStateRequest => InitializeShareGroupStateResponse,
        initialize::InitializeStateData;
    versions 0..=0, lanes 2;
    request |it, entry| entry.with_state_epoch(it.state_epoch).with_start_offset(it.start);
    value |_| ();
}

remote! {
    Read: ReadShareGroupStateRequest => ReadShareGroupStateResponse, read::ReadStateData;
    versions 0..=0, lanes 2;
    request |it, entry| entry
        .with_leader_epoch(it.leader_epoch)
        .with_unknown_tagged_fields(it.history.to_fields());
    value |it| StoredState {
        state_epoch: it.state_epoch,
        start: it.start_offset,
        // Kafka stores batches without validating them. An invalid batch is dropped, so that its records are
        // delivered again.
        batches: it.state_batches.iter().filter_map(|batch| StateBatch::try_from(batch).ok()).collect(),
    };
}

remote! {
    Write: WriteShareGroupStateRequest => WriteShareGroupStateResponse, write::WriteStateData;
    versions 0..=1, lanes 8;
    request |it, entry| entry
        .with_unknown_tagged_fields(it.write.history.to_fields())
        .with_state_epoch(it.write.state_epoch)
        .with_leader_epoch(it.write.leader_epoch)
        .with_start_offset(it.write.start)
        .with_delivery_complete_count(it.write.finished)
        .with_state_batches(it.write.batches.iter().map(Into::into).collect());
    value |_| ();
}

remote! {
    Summarize: ReadShareGroupStateSummaryRequest => ReadShareGroupStateSummaryResponse,
        summarize::ReadStateSummaryData;
    versions 0..=1, lanes 2;
    request |_, entry| entry;
    value |it| StateSummary {
        state_epoch: it.state_epoch,
        leader_epoch: it.leader_epoch,
        start: it.start_offset,
        finished: it.delivery_complete_count,
    };
}

remote! {
    Delete: DeleteShareGroupStateRequest => DeleteShareGroupStateResponse, delete::DeleteStateData;
    versions 0..=0, lanes 2;
    request |_, entry| entry;
    value |_| ();
}
