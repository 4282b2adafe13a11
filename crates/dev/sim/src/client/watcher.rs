//! A consumer lag monitor. It requests a group's committed offsets at a fixed rate, without waiting for
//! responses.

use std::sync::Arc;

use ottla_groups::{FetchTopic, GroupResponse, OffsetFetch};
use ottla_state_machine::CoreRequest as _;
use ottla_types::{ErrorCode, Millis, OFFSETS_TOPIC, TopicId};

use super::{MetadataCache, SimulationState};
use crate::{
    env::{Addr, Env, Observation},
    message::Message,
};

/// Time between two requests, in milliseconds.
const PACE_MS: i64 = 40;

#[derive(Debug)]
pub(crate) struct LagMonitor {
    group: Arc<str>,
    topic: Arc<str>,
    cluster: MetadataCache,
    next: Millis,
}

impl LagMonitor {
    pub(crate) fn new(group: &str, topic: &str) -> Self {
        Self { group: group.into(), topic: topic.into(), cluster: MetadataCache::new(), next: Millis(0) }
    }

    pub(crate) fn on_message(
        &mut self,
        env: &mut Env<'_>,
        known: &SimulationState,
        from: Addr,
        message: Message,
    ) {
        match message {
            Message::MetadataResponse { id, image } => self.cluster.update(env, id, image),
            Message::GroupAnswer { id, answer } => match answer.map(|answer| *answer) {
                Ok(GroupResponse::OffsetFetch(fetched)) if fetched.error == ErrorCode::NONE => {
                    for one in fetched.topics.into_iter().flat_map(|topic| topic.partitions) {
                        let group = self.group.clone();
                        let topic = self.topic.clone();
                        let partition = one.partition;
                        let offset = one.offset;
                        env.note(Observation::OffsetFetched { id, from, group, topic, partition, offset });
                    }
                }
                _ => self.cluster.mark_stale(),
            },
            Message::Disconnected => {
                self.cluster.disconnected(env.now);
                self.cluster.mark_stale();
            }
            _ => {}
        }
        self.on_time(env, known);
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        self.cluster.on_time(env, known);
        if self.next > env.now {
            return;
        }
        self.next = env.now.plus(PACE_MS);
        let Some((tp, coordinator)) = self.cluster.image.coordinator_of(OFFSETS_TOPIC, &self.group) else {
            return self.cluster.mark_stale();
        };
        let topic =
            FetchTopic { name: self.topic.clone(), topic_id: TopicId::ZERO, partitions: vec![0, 1, 2] };
        // A stable read writes a barrier, which would mask responses that are based on records that are not
        // yet durable. Some runs need stable reads from this client nevertheless, because it is the only one
        // that keeps querying a coordinator that has been replaced.
        let require_stable = env.variant.watches_stable;
        let group_id = self.group.clone();
        let topics = Some(vec![topic]);
        let fetch = OffsetFetch { group_id, member_id: None, member_epoch: -1, topics, require_stable };
        let id = env.id();
        let command = Box::new(fetch.command());
        env.send(coordinator, Message::Group { id, partition: tp.partition, command });
        env.note(Observation::OffsetsAsked { id, stable: require_stable });
    }

    pub(crate) fn deadline(&self) -> Millis {
        self.cluster.deadline().map_or(self.next, |deadline| deadline.min(self.next))
    }
}
