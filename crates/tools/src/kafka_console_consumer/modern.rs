//! Group membership with the consumer protocol (KIP-848).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ottla_client::{Client, Destination, by_topic, partitions_of, text, topic_name};
use ottla_codec::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    consumer_group_heartbeat_request::TopicPartitions,
};
use ottla_types::{CollectTree as _, TopicId, TopicPartition};

use super::REBALANCE_TIMEOUT;
use crate::{
    Exception, Result, Settings,
    console_consumers::{JOIN, LEAVE, heartbeat_interval, is_fenced, member_id},
};

/// Epoch with which a static member leaves. Its partitions stay reserved for it until the session times out.
const LEAVE_STATIC: i32 = -2;

/// A member of a group.
pub(super) struct Member<'a> {
    client: &'a Client,
    pub(super) group: String,
    /// The subscription.
    pub(super) topics: Vec<String>,
    /// Member id. The client chooses it (KIP-1082).
    pub(super) id: String,
    instance_id: Option<String>,
    assignor: Option<String>,
    pub(super) epoch: i32,
    /// The latest assignment received from the coordinator.
    assignment: Vec<(TopicId, Vec<i32>)>,
    topic_names: BTreeMap<TopicId, String>,
}

/// The outcome of a heartbeat.
pub(super) enum HeartbeatOutcome {
    /// The member must read exactly these partitions. The next heartbeat is due after `interval`.
    Assigned { partitions: BTreeSet<TopicPartition>, interval: Duration },
    /// The member has lost its partitions, and must not commit. The next heartbeat joins again.
    Fenced,
}

impl<'a> Member<'a> {
    pub(super) fn new(client: &'a Client, group: String, settings: &Settings) -> Self {
        let optional = |key: &str| settings.get(key).filter(|value| !value.is_empty()).map(str::to_owned);
        Self {
            client,
            group,
            topics: Vec::new(),
            id: member_id(),
            instance_id: optional("group.instance.id"),
            assignor: optional("group.remote.assignor"),
            epoch: JOIN,
            assignment: Vec::new(),
            topic_names: BTreeMap::new(),
        }
    }

    /// Joins the group, or tells the coordinator which partitions the member owns. These are the keys of
    /// `owned`.
    ///
    /// # Errors
    /// The coordinator's error.
    pub(super) async fn heartbeat(
        &mut self,
        owned: &BTreeMap<TopicPartition, i64>,
    ) -> Result<HeartbeatOutcome> {
        // Every request includes all fields, so that every response includes the assignment and a lost
        // response does no harm.
        let request = self
            .request(self.epoch)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT)
            .with_subscribed_topic_names(Some(self.topics.iter().map(|topic| topic_name(topic)).collect()))
            .with_server_assignor(self.assignor.as_deref().map(text))
            .with_topic_partitions(Some(self.with_ids(owned)));
        let response = match self.send(request).await {
            Err(error) if is_fenced(&error) => {
                self.epoch = JOIN;
                self.assignment.clear();
                return Ok(HeartbeatOutcome::Fenced);
            }
            response => response?,
        };
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.assignment = topics.map(|topic| (TopicId(topic.topic_id), topic.partitions)).collect();
        }
        let interval = heartbeat_interval(response.heartbeat_interval_ms);
        Ok(HeartbeatOutcome::Assigned { partitions: self.assigned().await?, interval })
    }

    /// Converts the owned partitions into the form of a heartbeat, which names topics by id.
    fn with_ids(&self, owned: &BTreeMap<TopicPartition, i64>) -> Vec<TopicPartitions> {
        let mut owned = by_topic(owned.keys());
        let topics = self.topic_names.iter().filter_map(|(id, name)| {
            let partitions = owned.remove(name.as_str())?;
            Some(TopicPartitions::default().with_topic_id(id.0).with_partitions(partitions))
        });
        topics.collect()
    }

    /// Returns the assignment by topic names. Leaves out topics that the broker does not know yet.
    async fn assigned(&mut self) -> Result<BTreeSet<TopicPartition>> {
        if self.assignment.iter().any(|(id, _)| !self.topic_names.contains_key(id)) {
            self.topic_names =
                self.client.topics().await?.into_iter().map(|topic| (topic.id, topic.name)).collect_tree();
        }
        let known = self.assignment.iter().filter_map(|(id, it)| Some((self.topic_names.get(id)?, it)));
        Ok(known.flat_map(|(name, indexes)| partitions_of(name, indexes)).collect_tree())
    }

    /// Leaves the group. Errors are ignored, because the coordinator removes the member later anyway.
    pub(super) async fn leave(&self) {
        let epoch = if self.instance_id.is_some() { LEAVE_STATIC } else { LEAVE };
        let _ = self.send(self.request(epoch)).await;
    }

    fn request(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(&self.group).into())
            .with_member_id(text(&self.id))
            .with_member_epoch(epoch)
            .with_instance_id(self.instance_id.as_deref().map(text))
    }

    async fn send(&self, request: ConsumerGroupHeartbeatRequest) -> Result<ConsumerGroupHeartbeatResponse> {
        let to = Destination::Group(&self.group);
        let response = self.client.send("consumerGroupHeartbeat", to, request).await?;
        Exception::check(response.error_code, response.error_message.as_deref()).map(|()| response)
    }
}
