//! Offsets of partitions.

use std::collections::BTreeMap;

use futures::future::LocalBoxFuture;
use ottla_codec::messages::{
    ListOffsetsRequest,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use super::{by_topic, topic_name};
use crate::{Client, Error, To};

/// An offset to ask for: one of the constants, or the first record since a time in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spec(pub i64);

impl Spec {
    /// The offset after the last record that consumers can read.
    pub const LATEST: Self = Self(-1);
    /// The first offset of the log.
    pub const EARLIEST: Self = Self(-2);
}

impl Client {
    /// Asks the leaders for offsets. -1 stands for a partition without a record since the time of `spec`.
    ///
    /// # Errors
    /// The first error of a partition.
    pub fn offsets<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        spec: Spec,
    ) -> LocalBoxFuture<'a, Result<BTreeMap<TopicPartition, i64>, Error>> {
        Box::pin(async move {
            if partitions.is_empty() {
                return Ok(BTreeMap::new());
            }
            self.retry(async |left| {
                let mut offsets = BTreeMap::new();
                for (leader, partitions) in self.leaders(partitions).await? {
                    let request = |_| request(&partitions, spec, left.as_millis());
                    let (_, answer) = self.once("listOffsets", To::Node(leader), left, request).await?;
                    for topic in answer.topics {
                        for partition in topic.partitions {
                            Error::check(partition.error_code, None)
                                .map_err(Error::retriable_if_temporary)?;
                            let at = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                            offsets.insert(at, partition.offset);
                        }
                    }
                }
                Ok(offsets)
            })
            .await
        })
    }

    /// Asks one leader once for offsets, as [`offsets`](Self::offsets) does. Omits partitions with an error.
    ///
    /// # Errors
    /// The leader does not answer.
    pub async fn offsets_at(
        &self,
        leader: NodeId,
        partitions: &[TopicPartition],
        spec: Spec,
    ) -> Result<BTreeMap<TopicPartition, i64>, Error> {
        let left = self.request_timeout;
        let mut offsets = BTreeMap::new();
        let request = |_| request(partitions, spec, left.as_millis());
        for topic in self.once("listOffsets", To::Node(leader), left, request).await?.1.topics {
            for one in topic.partitions.iter().filter(|one| one.error_code == 0) {
                offsets.insert(TopicPartition::new(topic.name.as_str(), one.partition_index), one.offset);
            }
        }
        Ok(offsets)
    }

    /// Returns the partitions of each leader.
    ///
    /// # Errors
    /// A partition does not exist or has no leader. This error is retriable.
    pub async fn leaders(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<NodeId, Vec<TopicPartition>>, Error> {
        let topics = self.topics().await?;
        let mut leaders: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
        for at in partitions {
            let topic = topics.iter().find(|topic| *topic.name == *at.topic);
            let partition =
                topic.and_then(|topic| topic.partitions.iter().find(|one| one.index == at.partition));
            let missing = |code| Error::from_code(code, None).retriable_if_temporary();
            match partition {
                None => return Err(missing(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)),
                Some(partition) if partition.leader < 0 => {
                    return Err(missing(ErrorCode::LEADER_NOT_AVAILABLE));
                }
                Some(partition) => leaders.entry(partition.leader).or_default().push(at.clone()),
            }
        }
        Ok(leaders)
    }
}

fn request(partitions: &[TopicPartition], spec: Spec, timeout: u128) -> ListOffsetsRequest {
    let topics = by_topic(partitions).into_iter().map(|(topic, partitions)| {
        let wanted =
            |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(spec.0);
        let partitions = partitions.into_iter().map(wanted).collect();
        ListOffsetsTopic::default().with_name(topic_name(topic)).with_partitions(partitions)
    });
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics.collect());
    request.with_timeout_ms(i32::try_from(timeout).unwrap_or(i32::MAX))
}
