//! A consumer lag monitor. It requests a group's committed offsets at a fixed rate, without waiting for
//! responses.

use std::sync::Arc;

use ottla_groups::{Answer, FetchTopic, OffsetFetch};
use ottla_state_machine::Ask as _;
use ottla_types::{ErrorCode, Millis, OFFSETS_TOPIC, TopicId};

use super::{Cluster, Known};
use crate::{
    env::{Addr, Env, Note},
    message::Message,
};

/// Time between two requests, in milliseconds.
const PACE_MS: i64 = 40;

#[derive(Debug)]
pub(crate) struct Watcher {
    group: Arc<str>,
    topic: Arc<str>,
    cluster: Cluster,
    next: Millis,
}

impl Watcher {
    pub(crate) fn new(group: &str, topic: &str) -> Self {
        Self { group: group.into(), topic: topic.into(), cluster: Cluster::new(), next: Millis(0) }
    }

    pub(crate) fn on_message(&mut self, env: &mut Env<'_>, known: &Known, from: Addr, message: Message) {
        match message {
            Message::MetadataIs { id, image } => self.cluster.take(env, id, image),
            Message::GroupAnswer { id, answer } => match answer.map(|answer| *answer) {
                Ok(Answer::OffsetFetch(fetched)) if fetched.error == ErrorCode::NONE => {
                    for one in fetched.topics.into_iter().flat_map(|topic| topic.partitions) {
                        let group = self.group.clone();
                        let topic = self.topic.clone();
                        let partition = one.partition;
                        let offset = one.offset;
                        env.note(Note::OffsetFetched { id, from, group, topic, partition, offset });
                    }
                }
                _ => self.cluster.refresh(),
            },
            Message::Disconnected => {
                self.cluster.disconnected(env.now);
                self.cluster.refresh();
            }
            _ => {}
        }
        self.on_time(env, known);
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &Known) {
        self.cluster.on_time(env, known);
        if self.next > env.now {
            return;
        }
        self.next = env.now.plus(PACE_MS);
        let Some((tp, coordinator)) = self.cluster.image.coordinator_of(OFFSETS_TOPIC, &self.group) else {
            return self.cluster.refresh();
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
        env.note(Note::OffsetsAsked { id, stable: require_stable });
    }

    pub(crate) fn deadline(&self) -> Millis {
        self.cluster.deadline().map_or(self.next, |deadline| deadline.min(self.next))
    }
}
