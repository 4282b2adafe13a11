//! Prints the records of `__remote_log_metadata` as Kafka's tool does (KIP-1057).

use bytes::Bytes;
use ottla_tiered_core::{RemoteSegment, SegmentId, SegmentRecord, SegmentState, SegmentStateChange};
use ottla_types::{TopicId, TopicPartitionId};

/// Prints a value, or returns the reason why it cannot be read.
pub(super) fn print(value: &[u8]) -> Result<String, String> {
    match SegmentRecord::decode(value).map_err(|error| error.to_string())? {
        Some(SegmentRecord::Added(segment)) => Ok(added(&segment)),
        Some(SegmentRecord::Changed(SegmentStateChange {
            id,
            topic,
            partition,
            state,
            custom,
            broker,
            at,
        })) => Ok(format!(
            "RemoteLogSegmentMetadataUpdate{{remoteLogSegmentId={}, customMetadata={}, state={}, eventTimestampMs={}, \
             brokerId={broker}}}",
            segment_id(id, &topic, partition),
            custom_bytes(custom.as_ref()),
            state_name(state),
            at.0
        )),
        None => Err("Brokers do not write records of this type".to_owned()),
    }
}

fn added(segment: &RemoteSegment) -> String {
    let RemoteSegment { offsets, broker, max_timestamp, size, has_no_aborts, .. } = segment;
    let epochs: Vec<_> = segment.epochs.iter().map(|(epoch, start)| format!("{epoch}={start}")).collect();
    format!(
        "RemoteLogSegmentMetadata{{remoteLogSegmentId={}, startOffset={}, endOffset={}, brokerId={broker}, \
         maxTimestampMs={max_timestamp}, eventTimestampMs={}, segmentLeaderEpochs={{{}}}, segmentSizeInBytes={size}, \
         customMetadata={}, state={}, txnIdxEmpty={has_no_aborts}}}",
        segment_id(segment.id, &segment.topic, segment.partition),
        offsets.start,
        offsets.end - 1,
        segment.started.0,
        epochs.join(", "),
        custom_bytes(segment.custom.as_ref()),
        state_name(SegmentState::CopyStarted)
    )
}

fn segment_id(id: SegmentId, name: &str, TopicPartitionId { topic, partition }: TopicPartitionId) -> String {
    format!("RemoteLogSegmentId{{topicIdPartition={topic}:{name}-{partition}, id={}}}", TopicId(id.0))
}

fn custom_bytes(custom: Option<&Bytes>) -> String {
    custom.map_or("Optional.empty".to_owned(), |bytes| {
        format!("Optional[CustomMetadata{{{} bytes}}]", bytes.len())
    })
}

fn state_name(state: SegmentState) -> &'static str {
    match state {
        SegmentState::CopyStarted => "COPY_SEGMENT_STARTED",
        SegmentState::CopyFinished => "COPY_SEGMENT_FINISHED",
        SegmentState::DeleteStarted => "DELETE_SEGMENT_STARTED",
        SegmentState::DeleteFinished => "DELETE_SEGMENT_FINISHED",
    }
}
