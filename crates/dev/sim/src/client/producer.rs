//! An idempotent producer with acks=all. It has up to five batches in flight per partition, and retries them
//! in order.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use ottla_transactions::ProducerIds;
use ottla_types::{ErrorCode, LeaderEpoch, Millis, TopicPartitionId, is_internal_topic};

use super::{CLIENT_TIMEOUT_MS, MetadataCache, OUTPUT, SimulationState};
use crate::{
    env::{Addr, Env, Observation},
    log::{Batch, Payload, new_batch_info},
    message::Message,
    network::BatchPosition,
    sharing::DEAD_LETTERS,
};

#[derive(Debug)]
struct Unacknowledged {
    /// Position among the batches of this partition.
    number: u64,
    batch: Batch,
    asked: Option<(u64, Millis, Addr)>,
    was_sent: bool,
}

/// The batches for one partition. Each partition has its own producer id.
#[derive(Debug)]
struct Queue {
    producer_id: i64,
    next_sequence: i32,
    next_value: u64,
    next_number: u64,
    pending: VecDeque<Unacknowledged>,
    /// The position of the next batch on each open connection.
    connections: BTreeMap<Addr, BatchPosition>,
    retry: Millis,
    /// True after a read-only topic has rejected a batch. Real clients drop such a batch. This client
    /// retries it instead, and sends one batch at a time until it gets a different response.
    is_read_only: bool,
    /// The highest leader epoch that the client has seen.
    leader_epoch: LeaderEpoch,
    /// True if a batch with this producer id was acknowledged, so that leaders know it.
    known: bool,
    /// Number of metadata responses in a row without the topic.
    gone: u32,
    /// Number of OUT_OF_ORDER_SEQUENCE_NUMBER errors in a row for the first batch.
    gaps: u32,
}

#[derive(Debug)]
pub(crate) struct Producer {
    cluster: MetadataCache,
    partitions: BTreeMap<TopicPartitionId, Queue>,
    next_batch: Millis,
    pace_ms: i64,
    /// A broker's block of producer ids. If `None`, the producer uses ids that are unique in the whole run.
    ids: Option<Arc<ProducerIds>>,
}

/// Maximum batches in flight per partition: `max.in.flight.requests.per.connection`.
const IN_FLIGHT: usize = 5;

fn new_id(env: &mut Env<'_>, ids: Option<&ProducerIds>) -> i64 {
    ids.map_or_else(|| i64::try_from(env.id()).expect("few"), |ids| ids.take().expect("a run needs few ids"))
}

impl Producer {
    pub(crate) fn new(pace_ms: i64) -> Self {
        Self {
            cluster: MetadataCache::new(),
            partitions: BTreeMap::new(),
            next_batch: Millis(0),
            pace_ms,
            ids: None,
        }
    }

    pub(crate) fn with_ids(self, ids: Arc<ProducerIds>) -> Self {
        Self { ids: Some(ids), ..self }
    }

    pub(crate) fn on_message(
        &mut self,
        env: &mut Env<'_>,
        known: &SimulationState,
        from: Addr,
        message: Message,
    ) {
        match message {
            Message::MetadataResponse { id, image } => {
                self.cluster.update(env, id, image);
                self.look_for_topics(env);
            }
            Message::Produced { id, result } => self.produced(env, from, id, result),
            Message::Disconnected => self.disconnected(env, from),
            _ => {}
        }
        self.on_time(env, known);
    }

    /// Drops the batches for deleted topics. A topic must be missing from three metadata responses in a row,
    /// because a single broker may have stale metadata.
    fn look_for_topics(&mut self, env: &mut Env<'_>) {
        let image = Arc::clone(&self.cluster.image);
        for (tp, queue) in &mut self.partitions {
            queue.gone = if image.topic_by_id(tp.topic).is_some() { 0 } else { queue.gone + 1 };
        }
        self.partitions.retain(|tp, queue| {
            if queue.gone >= 3 {
                env.trace_line(|| format!("gives up {tp:?}: its topic was deleted"));
            }
            queue.gone < 3
        });
    }

    /// Marks all batches in flight to that broker for a retry.
    fn disconnected(&mut self, env: &Env<'_>, from: Addr) {
        self.cluster.disconnected(env.now);
        self.partitions.values_mut().for_each(|queue| queue.connections.retain(|to, _| *to != from));
        for it in self.partitions.values_mut().flat_map(|queue| &mut queue.pending) {
            if it.asked.is_some_and(|(_, _, to)| to == from) {
                it.asked = None;
                self.cluster.mark_stale();
            }
        }
    }

    fn produced(&mut self, env: &mut Env<'_>, from: Addr, id: u64, result: Result<i64, ErrorCode>) {
        let asked = |it: &Unacknowledged| it.asked.is_some_and(|(asked, _, _)| asked == id);
        let Some((tp, queue)) = self.partitions.iter_mut().find(|(_, queue)| queue.pending.iter().any(asked))
        else {
            return;
        };
        let at = queue.pending.iter().position(asked).expect("the queue was found by this request");
        queue.is_read_only = result == Err(ErrorCode::POLICY_VIOLATION);
        match result {
            Ok(base_offset) => {
                let done = queue.pending.remove(at).expect("the index is valid");
                queue.gaps = 0;
                queue.known = true;
                let sent = done.batch.info;
                env.note(Observation::Acked {
                    tp: *tp,
                    base_offset,
                    content: done.batch.content_id,
                    sent,
                    from,
                });
            }
            Err(code) => {
                queue.pending[at].asked = None;
                queue.retry = env.now.plus(if code == ErrorCode::POLICY_VIOLATION { 700 } else { 30 });
                self.cluster.mark_stale();
                if code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER && at == 0 {
                    queue.gaps += 1;
                    if queue.gaps >= 12 {
                        let sequence = queue.pending[0].batch.info.first_sequence;
                        env.note(Observation::SequenceLost {
                            tp: *tp,
                            from,
                            producer: queue.producer_id,
                            sequence,
                        });
                        queue.reset_producer_id(env, self.ids.as_deref());
                    }
                }
            }
        }
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        self.cluster.on_time(env, known);
        if self.next_batch <= env.now {
            let pause = env.rng.between(1, 2 * self.pace_ms);
            self.next_batch = env.now.plus(pause);
            if !known.draining {
                self.write(env);
            }
        }
        for (tp, queue) in &mut self.partitions {
            let Some(leader) = queue.leader(&self.cluster, *tp) else {
                self.cluster.mark_stale();
                queue.time_out(env.now);
                queue.retry = queue.retry.max(env.now.plus(50));
                continue;
            };
            if queue.send(env, *tp, leader) {
                self.cluster.mark_stale();
            }
        }
    }

    fn write(&mut self, env: &mut Env<'_>) {
        let image = Arc::clone(&self.cluster.image);
        let mut tps: Vec<TopicPartitionId> = image
            .topics
            .iter()
            .filter(|topic| !is_internal_topic(&topic.name) && !matches!(&*topic.name, OUTPUT | DEAD_LETTERS))
            .flat_map(|topic| {
                topic.iter().map(|(partition, _)| TopicPartitionId { topic: topic.id, partition })
            })
            .collect();
        tps.sort();
        let Some(tp) = env.rng.pick(&tps) else { return self.cluster.mark_stale() };
        let producer_id =
            self.partitions.get(&tp).map_or_else(|| new_id(env, self.ids.as_deref()), |it| it.producer_id);
        let queue = self.partitions.entry(tp).or_insert_with(|| Queue {
            producer_id,
            next_sequence: 0,
            next_value: 0,
            next_number: 0,
            pending: VecDeque::new(),
            connections: BTreeMap::new(),
            retry: Millis(0),
            leader_epoch: 0,
            is_read_only: false,
            known: false,
            gone: 0,
            gaps: 0,
        });
        if queue.pending.len() >= 2 * IN_FLIGHT {
            return;
        }
        let count = i32::try_from(env.rng.between(1, 3)).expect("few");
        let values = (0..count).map(|_| {
            queue.next_value += 1;
            queue.next_value
        });
        let payload = Arc::new(Payload::Values(values.collect()));
        let metadata = new_batch_info((queue.producer_id, 0, queue.next_sequence), count, env.wall);
        queue.next_sequence += count;
        let batch = Batch::new(metadata, tp, env.id(), payload);
        queue.next_number += 1;
        queue.pending.push_back(Unacknowledged {
            number: queue.next_number,
            batch,
            asked: None,
            was_sent: false,
        });
    }

    pub(crate) fn deadline(&self) -> Millis {
        let partitions = self.partitions.values().flat_map(|queue| {
            let waits = queue.pending.iter().any(|it| it.asked.is_none() && it.number < queue.window());
            let asked = queue.pending.iter().filter_map(|it| it.asked.map(|(_, deadline, _)| deadline));
            asked.chain(waits.then_some(queue.retry))
        });
        partitions
            .chain([self.next_batch])
            .chain(self.cluster.deadline())
            .min()
            .expect("there is a next batch")
    }

    pub(crate) fn unfinished(&self) -> Option<String> {
        let (tp, queue) = self.partitions.iter().find(|(_, queue)| !queue.pending.is_empty())?;
        Some(format!("{} batches for {tp:?} are not acknowledged", queue.pending.len()))
    }
}

impl Queue {
    /// Returns the leader. Like real clients, this one ignores metadata with an older leader epoch (KIP-320),
    /// but only until its first acknowledgement, as in [`Self::window`].
    fn leader(&mut self, cluster: &MetadataCache, tp: TopicPartitionId) -> Option<Addr> {
        let epoch = cluster.image.partition_by_id(tp.topic, tp.partition)?.leader_epoch;
        self.leader_epoch = self.leader_epoch.max(epoch);
        if self.known || epoch == self.leader_epoch { cluster.leader(tp) } else { None }
    }

    /// Returns the number of the first batch that may not be sent yet. Leaders remember five batches.
    ///
    /// Real clients do not retry a batch while an earlier one is still in flight. Only leaders that do not
    /// know the producer rely on that, so this client follows the rule only until its first acknowledgement.
    fn window(&self) -> u64 {
        let mut later = self.pending.iter().skip_while(|it| it.asked.is_none());
        let held = later.find(|it| !self.known && it.asked.is_none() && it.was_sent);
        let size = if self.is_read_only { 1 } else { IN_FLIGHT as u64 };
        let end = self.pending.front().map_or(u64::MAX, |first| first.number + size);
        held.map_or(end, |held| held.number.min(end))
    }

    /// Marks all batches for a retry if a request has timed out, because a real client then closes the
    /// connection.
    fn time_out(&mut self, now: Millis) -> bool {
        let late = self.pending.iter().any(|it| it.asked.is_some_and(|(_, deadline, _)| deadline <= now));
        if late {
            self.connections.clear();
            self.pending.iter_mut().for_each(|it| it.asked = None);
            self.retry = now.plus(30);
        }
        late
    }

    /// Sends the batches that may be in flight. Returns true if a request timed out.
    fn send(&mut self, env: &mut Env<'_>, tp: TopicPartitionId, leader: Addr) -> bool {
        let late = self.time_out(env.now);
        if self.retry > env.now {
            return late;
        }
        let window = self.window();
        for it in self.pending.iter_mut().filter(|it| it.asked.is_none() && it.number < window) {
            let id = env.id();
            it.asked = Some((id, env.now.plus(CLIENT_TIMEOUT_MS), leader));
            it.was_sent = true;
            let turn = self.connections.entry(leader).or_insert(BatchPosition::first(id));
            env.send(leader, Message::Produce { turn: *turn, id, tp, batch: it.batch.clone() });
            turn.number += 1;
        }
        late
    }

    /// Takes a new producer id and renumbers all pending batches, as a client does after its records were
    /// lost.
    fn reset_producer_id(&mut self, env: &mut Env<'_>, ids: Option<&ProducerIds>) {
        self.producer_id = new_id(env, ids);
        self.gaps = 0;
        self.known = false;
        self.next_sequence = 0;
        for it in &mut self.pending {
            let count = i32::try_from(it.batch.info.last_offset + 1).expect("few");
            it.batch.info = new_batch_info((self.producer_id, 0, self.next_sequence), count, env.wall);
            it.batch.content_id = env.id();
            it.asked = None;
            self.next_sequence += count;
        }
    }
}
