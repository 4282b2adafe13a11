//! A consumer with `isolation.level=read_committed`. It reads the records that copiers wrote, and reports
//! them to the checks.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{ErrorCode, Millis, Offset, TopicPartitionId};

use super::{CLIENT_TIMEOUT_MS, MetadataCache, SimulationState, copier::OUTPUT};
use crate::{
    env::{Env, Observation},
    message::{FetchPartition, FetchedPartition, Message, Reader},
};

#[derive(Debug)]
pub(crate) struct Auditor {
    cluster: MetadataCache,
    positions: BTreeMap<TopicPartitionId, Offset>,
    asked: Option<(u64, Millis)>,
    next: Millis,
    /// The partition whose last response contained records. While draining, it is fetched again at once,
    /// because long polls of the other partitions would slow down the catch-up.
    behind: Option<i32>,
}

impl Auditor {
    pub(crate) fn new() -> Self {
        Self {
            cluster: MetadataCache::new(),
            positions: BTreeMap::new(),
            asked: None,
            next: Millis(0),
            behind: None,
        }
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

    /// Processes a fetch response, skipping the records of aborted transactions as Kafka's clients do.
    fn read(&mut self, env: &mut Env<'_>, found: FetchedPartition) {
        if found.error == ErrorCode::OFFSET_OUT_OF_RANGE {
            self.positions.insert(found.tp, found.log_start);
        }
        if found.error != ErrorCode::NONE {
            return self.cluster.mark_stale();
        }
        let Some(last) = found.batches.last() else { return };
        let position = self.positions.entry(found.tp).or_default();
        let from = *position;
        let to = last.info.last_offset + 1;
        *position = to;
        self.behind = Some(found.tp.partition);
        let mut starts = found.aborted;
        starts.sort_by_key(|aborted| aborted.first_offset);
        let mut starts = starts.into_iter().peekable();
        let mut aborted = BTreeSet::new();
        let mut records = Vec::new();
        for batch in found.batches.iter().filter(|batch| !batch.is_empty()) {
            let metadata = &batch.info;
            while let Some(one) = starts.next_if(|one| one.first_offset <= metadata.last_offset) {
                aborted.insert(one.producer_id);
            }
            if metadata.control {
                aborted.remove(&metadata.producer_id);
            } else if !metadata.transactional || !aborted.contains(&metadata.producer_id) {
                records
                    .extend((metadata.base_offset..=metadata.last_offset).filter(|offset| *offset >= from));
            }
        }
        env.note(Observation::Consumed { tp: found.tp, from, batches: found.batches });
        env.note(Observation::ReadCommitted { tp: found.tp, range: from..to, records });
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        self.cluster.on_time(env, known);
        if self.asked.take_if(|(_, deadline)| *deadline <= env.now).is_some() {
            self.cluster.mark_stale();
        }
        if self.asked.is_some() || self.next > env.now {
            return;
        }
        self.next = env.now.plus(20);
        if env.rng.permille(200) {
            // The topic may have gained partitions.
            self.cluster.mark_stale();
        }
        let Some(topic) = self.cluster.image.topic(OUTPUT) else { return self.cluster.mark_stale() };
        let drawn = env.rng.between(0, i64::from(topic.partition_count()) - 1);
        let behind = if known.draining { self.behind.take() } else { None };
        let partition = behind.unwrap_or(i32::try_from(drawn).expect("few"));
        let tp = TopicPartitionId { topic: topic.id, partition };
        let Some(leader) = self.cluster.leader(tp) else { return self.cluster.mark_stale() };
        if env.variant.tiers && !known.draining && env.rng.permille(200) {
            // Seek back, in order to read old records from remote storage.
            self.positions.entry(tp).and_modify(|position| *position = env.rng.between(0, *position));
        }
        let id = env.id();
        let from = self.positions.get(&tp).copied().unwrap_or(0);
        let partitions = vec![FetchPartition::of_consumer(tp, from)];
        env.send(leader, Message::Fetch { id, reader: Reader::Committed, partitions });
        self.asked = Some((id, env.now.plus(CLIENT_TIMEOUT_MS)));
    }

    pub(crate) fn deadline(&self) -> Millis {
        let own = self.asked.map_or(self.next, |(_, deadline)| deadline);
        self.cluster.deadline().map_or(own, |deadline| deadline.min(own))
    }
}
