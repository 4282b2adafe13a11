//! Share groups (KIP-932) and their start offsets.

use std::collections::BTreeMap;

use ottla_codec::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest,
    alter_share_group_offsets_request::{
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    },
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic,
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup,
    share_group_describe_response::DescribedGroup,
};
use ottla_types::{CollectTree as _, ErrorCode, TopicPartition};

use super::{by_topic, groups::group_not_found, text, topic_name};
use crate::{Action, Client, Destination, Error};

/// A share group with its members.
pub type ShareGroup = DescribedGroup;

/// The progress of a share group in a partition. All fields are `None` before the first fetch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharePartitionProgress {
    /// All records before this offset are finished.
    pub start_offset: Option<i64>,
    /// Leader epoch of the partition when its state was written.
    pub leader_epoch: Option<i32>,
    /// Number of records that are not finished (KIP-1226).
    pub lag: Option<i64>,
}

impl Client {
    /// Returns a share group.
    ///
    /// # Errors
    /// The group does not exist or has another type, or the cluster's error.
    pub async fn share_group(&self, id: &str) -> Result<ShareGroup, Error> {
        let request = ShareGroupDescribeRequest::default().with_group_ids(vec![text(id).into()]);
        let response = self.send("describeShareGroups", Destination::Group(id), request).await?;
        let group = response.groups.into_iter().next().ok_or_else(|| group_not_found(id))?;
        Error::check(group.error_code, group.error_message.as_deref())?;
        Ok(group)
    }

    /// Returns the progress of a share group in all its partitions. Partitions with an error are left out.
    ///
    /// # Errors
    /// The coordinator's error for the whole group.
    pub async fn share_progress(
        &self,
        id: &str,
    ) -> Result<BTreeMap<TopicPartition, SharePartitionProgress>, Error> {
        let all = self.share_partitions(id).await?;
        Ok(all.into_iter().filter_map(|(at, progress)| Some((at, progress?))).collect_tree())
    }

    /// Same as [`share_progress`](Self::share_progress), but a partition with an error has `None`.
    pub(crate) async fn share_partitions(
        &self,
        id: &str,
    ) -> Result<BTreeMap<TopicPartition, Option<SharePartitionProgress>>, Error> {
        let request = |_| {
            let request_group =
                DescribeShareGroupOffsetsRequestGroup::default().with_group_id(text(id).into());
            DescribeShareGroupOffsetsRequest::default().with_groups(vec![request_group.with_topics(None)])
        };
        self.call("describeShareGroupOffsets", Destination::Group(id), request, |_, response| {
            let group = response.groups.into_iter().next().ok_or_else(|| group_not_found(id))?;
            Error::check(group.error_code, group.error_message.as_deref())?;
            let mut by_partition = BTreeMap::new();
            for topic in &group.topics {
                for partition in &topic.partitions {
                    let progress = (partition.start_offset >= 0).then(|| SharePartitionProgress {
                        start_offset: Some(partition.start_offset),
                        leader_epoch: Some(partition.leader_epoch).filter(|epoch| *epoch >= 0),
                        lag: Some(partition.lag).filter(|lag| *lag >= 0),
                    });
                    let at = TopicPartition::new(topic.topic_name.as_str(), partition.partition_index);
                    by_partition
                        .insert(at, (partition.error_code == 0).then(|| progress.unwrap_or_default()));
                }
            }
            Ok(by_partition)
        })
        .await
    }

    /// Sets start offsets of a share group without members. Creates the group if there is none.
    ///
    /// # Errors
    /// The first error of a partition, with a list of all partitions that failed.
    pub async fn set_start_offsets(
        &self,
        id: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), Error> {
        let topics = by_topic(offsets.keys()).into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|index| {
                let entry = AlterShareGroupOffsetsRequestPartition::default().with_partition_index(index);
                entry.with_start_offset(offsets[&TopicPartition::new(topic, index)])
            });
            let entry = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(topic));
            entry.with_partitions(partitions.collect())
        });
        let request = AlterShareGroupOffsetsRequest::default()
            .with_group_id(text(id).into())
            .with_topics(topics.collect());
        let response = self.send("alterShareGroupOffsets", Destination::Group(id), request).await?;
        let mut codes: BTreeMap<TopicPartition, i16> =
            offsets.keys().map(|at| (at.clone(), response.error_code)).collect_tree();
        let topics = if response.error_code == 0 { &response.responses[..] } else { &[] };
        for topic in topics {
            for partition in &topic.partitions {
                let at = TopicPartition::new(topic.topic_name.as_str(), partition.partition_index);
                codes.insert(at, partition.error_code);
            }
        }
        let failed = codes.into_iter().filter(|(_, code)| *code != 0);
        let failed: Vec<_> = failed.map(|(at, code)| (at, ErrorCode(code))).collect();
        let Some(&(_, code)) = failed.first() else { return Ok(()) };
        Err(Action::SetStartOffsets(failed).failed(code))
    }

    /// Deletes the state of topics in a share group without members. Returns the error of each topic that
    /// failed.
    ///
    /// # Errors
    /// The coordinator's error for the whole group.
    pub async fn delete_share_offsets(
        &self,
        id: &str,
        topics: &[&str],
    ) -> Result<BTreeMap<String, Error>, Error> {
        let request = |_| {
            let topics = topics
                .iter()
                .map(|name| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)));
            DeleteShareGroupOffsetsRequest::default()
                .with_group_id(text(id).into())
                .with_topics(topics.collect())
        };
        self.call("deleteShareGroupOffsets", Destination::Group(id), request, |_, response| {
            Error::check(response.error_code, response.error_message.as_deref())?;
            let failed = response.responses.iter().filter_map(|topic| {
                let error = Error::check(topic.error_code, topic.error_message.as_deref()).err()?;
                Some((topic.topic_name.to_string(), error))
            });
            Ok(failed.collect_tree())
        })
        .await
    }
}
