//! A consumer that repeatedly reads all partitions from their log start offsets, in order to exercise remote
//! reads.

use std::collections::BTreeMap;

use ottla_types::{ErrorCode, Millis, Offset, TopicPartitionId, is_internal_topic};

use super::{CLIENT_TIMEOUT_MS, MetadataCache, SimulationState};
use crate::{
    env::{Env, Observation},
    message::{FetchPartition, FetchedPartition, Message, Reader},
};

#[derive(Debug)]
pub(crate) struct Rereader {
    cluster: MetadataCache,
    positions: BTreeMap<TopicPartitionId, Offset>,
    asked: Option<(u64, Millis)>,
    next: Millis,
}

impl Rereader {
    pub(crate) fn new() -> Self {
        Self { cluster: MetadataCache::new(), positions: BTreeMap::new(), asked: None, next: Millis(0) }
    }

    pub(crate) fn on_message(&mut self, env: &mut Env<'_>, known: &SimulationState, message: Message) {
        match message {
            Message::MetadataResponse { id, image } => self.cluster.update(env, id, image),
            Message::Fetched { id, partitions }
                if self.asked.take_if(|(asked, _)| *asked == id).is_some() =>
            {
                partitions.into_iter().for_each(|found| self.read(env, found));
            }
            Message::Disconnected => {
                self.cluster.disconnected(env.now);
                self.asked = None;
            }
            _ => {}
        }
        self.on_time(env, known);
    }

    fn read(&mut self, env: &mut Env<'_>, found: FetchedPartition) {
        let position = self.positions.entry(found.tp).or_default();
        let from = *position;
        match found.error {
            ErrorCode::NONE | ErrorCode::OFFSET_OUT_OF_RANGE => {}
            _ => return self.cluster.mark_stale(),
        }
        let next = found.batches.last().map(|last| last.info.last_offset + 1);
        *position = next.filter(|next| *next < found.high_watermark).unwrap_or(found.log_start);
        env.note(Observation::Consumed { tp: found.tp, from, batches: found.batches });
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        self.cluster.on_time(env, known);
        if self.asked.take_if(|(_, deadline)| *deadline <= env.now).is_some() {
            self.cluster.mark_stale();
        }
        if self.asked.is_some() || self.next > env.now {
            return;
        }
        self.next = env.now.plus(25);
        let topics = self.cluster.image.topics.iter().filter(|topic| !is_internal_topic(&topic.name));
        let partitions = topics.flat_map(|topic| {
            topic.iter().map(|(partition, _)| TopicPartitionId { topic: topic.id, partition })
        });
        let mut tps: Vec<_> = partitions.collect();
        tps.sort();
        if env.rng.permille(50) {
            // There may be new topics and partitions.
            self.cluster.mark_stale();
        }
        let Some(tp) = env.rng.pick(&tps) else { return self.cluster.mark_stale() };
        let Some(leader) = self.cluster.leader(tp) else { return self.cluster.mark_stale() };
        let id = env.id();
        let from = self.positions.get(&tp).copied().unwrap_or(0);
        let partitions = vec![FetchPartition::of_consumer(tp, from)];
        env.send(leader, Message::Fetch { id, reader: Reader::Consumer, partitions });
        self.asked = Some((id, env.now.plus(CLIENT_TIMEOUT_MS)));
    }

    pub(crate) fn deadline(&self) -> Millis {
        let own = self.asked.map_or(self.next, |(_, deadline)| deadline);
        self.cluster.deadline().map_or(own, |deadline| deadline.min(own))
    }
}
