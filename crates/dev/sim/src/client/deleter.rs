//! A client that deletes old records (DeleteRecords).

use std::collections::BTreeMap;

use ottla_types::{ErrorCode, Millis, Offset, TopicPartitionId, is_internal_topic};

use super::{CLIENT_TIMEOUT_MS, MetadataCache, SimulationState};
use crate::{env::Env, message::Message};

#[derive(Debug)]
pub(crate) struct Deleter {
    cluster: MetadataCache,
    asked: Option<(u64, Millis, TopicPartitionId)>,
    next: Millis,
    low_watermarks: BTreeMap<TopicPartitionId, Offset>,
}

impl Deleter {
    pub(crate) fn new() -> Self {
        Self { cluster: MetadataCache::new(), asked: None, next: Millis(0), low_watermarks: BTreeMap::new() }
    }

    pub(crate) fn on_message(&mut self, env: &mut Env<'_>, known: &SimulationState, message: Message) {
        match message {
            Message::MetadataResponse { id, image } => self.cluster.update(env, id, image),
            Message::RecordsDeleted { id, result } => {
                if let Some((_, _, tp)) = self.asked.take_if(|(asked, ..)| *asked == id) {
                    match result {
                        Ok(low_watermark) => {
                            self.low_watermarks.insert(tp, low_watermark);
                        }
                        Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {}
                        Err(_) => self.cluster.mark_stale(),
                    }
                }
            }
            Message::Disconnected => {
                self.cluster.disconnected(env.now);
                self.asked = None;
            }
            _ => {}
        }
        self.on_time(env, known);
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        self.cluster.on_time(env, known);
        if self.asked.take_if(|(_, deadline, _)| *deadline <= env.now).is_some() {
            self.cluster.mark_stale();
        }
        if self.asked.is_some() || self.next > env.now {
            return;
        }
        let pause = env.rng.between(50, 600);
        self.next = env.now.plus(pause);
        let topics = self.cluster.image.topics.iter().filter(|topic| !is_internal_topic(&topic.name));
        let partitions = topics.flat_map(|topic| {
            topic.iter().map(|(partition, _)| TopicPartitionId { topic: topic.id, partition })
        });
        let mut tps: Vec<_> = partitions.collect();
        tps.sort();
        if tps.is_empty() || env.rng.permille(100) {
            // There may be new topics and partitions.
            self.cluster.mark_stale();
        }
        let Some(tp) = env.rng.pick(&tps) else { return };
        if known.draining {
            return;
        }
        let Some(leader) = self.cluster.leader(tp) else { return self.cluster.mark_stale() };
        let deleted = self.low_watermarks.get(&tp).copied().unwrap_or(0);
        let before = if env.rng.permille(200) { -1 } else { deleted + env.rng.between(1, 20) };
        let id = env.id();
        env.send(leader, Message::DeleteRecords { id, tp, before });
        self.asked = Some((id, env.now.plus(CLIENT_TIMEOUT_MS), tp));
    }

    pub(crate) fn deadline(&self) -> Millis {
        let own = self.asked.map_or(self.next, |(_, deadline, _)| deadline);
        self.cluster.deadline().map_or(own, |deadline| deadline.min(own))
    }
}
