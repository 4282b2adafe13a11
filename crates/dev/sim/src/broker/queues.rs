//! The share partitions that a broker leads. Simulates `ottla-share-manager` without threads and sessions.

mod writes;

use std::sync::Arc;

use ottla_replica_core::Partition;
use ottla_share_core::{
    DeadLetterSettings, DeliverySettings, ReleaseDelay,
    delivery::{Acknowledgement, AcquireMode, Acquisition, SharePartition},
};
use ottla_share_state::{
    LeaderEpochHistory, RecordState, ShareKey, StateBatch, StoredState,
    errors::is_missing,
    state::{Command, Read},
};
use ottla_storage_core::AbortedBatches;
use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset, TopicPartitionId};

use super::{Broker, ReplyTo, share_states::StateResult};
use crate::{
    InjectedBug,
    env::{Env, Observation},
    message::{FetchPartition, Message, Reader},
    sharing::{
        AcknowledgeType, DEAD_LETTERS, GROUP, LOCK_MS, ShareAction, ShareEvent, ShareRequest, offered,
    },
};

/// Maximum number of reads for one fetch. The next fetch continues.
const READS: usize = 4;

/// A request whose acknowledgements are not stored yet.
struct PendingAcknowledge {
    client: ReplyTo,
    outcomes: Vec<(Offset, AcknowledgeType)>,
}

pub(super) struct Queue {
    id: u64,
    tp: TopicPartitionId,
    /// The leader epoch in which the state was read.
    loaded_in: LeaderEpoch,
    /// `None` while the state is being read.
    core: Option<SharePartition>,
    /// Requests that wait for the next write.
    unwritten: Vec<PendingAcknowledge>,
    /// Requests that wait for the write in flight.
    writing: Vec<PendingAcknowledge>,
    letters: Option<writes::DeadLettersInFlight>,
}

fn settings(env: &Env<'_>) -> DeliverySettings {
    let backs_off = env.variant.backs_off;
    DeliverySettings {
        lock_ms: LOCK_MS,
        delivery_limit: 4,
        max_locks: 40,
        dead_letters: Some(DeadLetterSettings { topic: DEAD_LETTERS.into(), copies_record: false }),
        backoff: if backs_off {
            ReleaseDelay::Exponential { first_ms: 20, max_ms: 60 }
        } else {
            ReleaseDelay::Off
        },
        orders_keys: env.variant.orders_keys,
        reads_committed: env.variant.shares_committed && !env.has_bug(InjectedBug::ShareUncommitted),
        ..DeliverySettings::default()
    }
}

fn history(env: &Env<'_>, partition: &Partition) -> LeaderEpochHistory {
    LeaderEpochHistory::from_epochs(if env.has_bug(InjectedBug::HideLogHistory) {
        &[]
    } else {
        partition.epochs().entries()
    })
}

impl Broker {
    /// Serves ShareFetch and ShareAcknowledge. The first request starts loading the share partition.
    pub(super) fn serve_share(&mut self, env: &mut Env<'_>, client: ReplyTo, request: ShareRequest) {
        let ShareRequest { member, tp, action } = request;
        let leader = self.replicas.get(&tp).and_then(|it| Some((it, it.partition.leads()?)));
        let (Some((replica, epoch)), false) = (leader, env.hangs) else {
            return answer(env, client, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        };
        let queue = self.queues.entry(tp).or_insert_with(|| {
            let queue = Queue::new(env.id(), tp, epoch);
            let history = history(env, &replica.partition);
            let read = Command::Read(Read { key: queue.key(), leader_epoch: epoch, history });
            self.state_store.ask(env, queue.id, queue.key(), read);
            queue
        });
        let Some(core) = &mut queue.core else {
            return answer(env, client, Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
        };
        match action {
            ShareAction::Fetch { max_records, is_exact } => {
                let mode =
                    if is_exact { AcquireMode::Records } else { AcquireMode::Batches { range_size: 10 } };
                let mut fetch = Acquisition::new(member.clone(), max_records.into(), mode, env.now);
                (0..READS).try_for_each(|_| self.offer_batches(env, tp, &mut fetch));
                let offsets: Vec<_> = fetch.finish().into_iter().flat_map(|it| it.offsets).collect();
                answer(env, client, Ok(offsets.clone()));
                self.queues[&tp].note(env, ShareEvent::Delivers { member, at: env.now, offsets });
            }
            ShareAction::Acknowledge(outcomes) => {
                queue.acknowledge(env, member, PendingAcknowledge { client, outcomes })
            }
            ShareAction::Close => {
                env.with_ctx(|ctx| core.release_all(ctx, &member));
                queue.note(env, ShareEvent::Closes { member });
            }
        }
    }

    /// Offers the batches of one read to a fetch. `None` if the fetch wants no more.
    fn offer_batches(
        &mut self,
        env: &mut Env<'_>,
        tp: TopicPartitionId,
        fetch: &mut Acquisition,
    ) -> Option<()> {
        let core = self.queues[&tp].core.as_ref()?;
        let from = core.next_batch_request(fetch)?.from.max(self.replicas[&tp].partition.log_start());
        let reader = if core.settings().reads_committed { Reader::Committed } else { Reader::Consumer };
        let found = self.read(env, reader, &FetchPartition::of_consumer(tp, from));
        let aborted = AbortedBatches::new(found.aborted);
        let core = self.queues.get_mut(&tp)?.core.as_mut()?;
        for batch in &found.batches {
            let wanted = core.next_batch_request(fetch)?;
            if wanted.from <= batch.info.last_offset {
                core.offer(fetch, wanted, &offered(env, batch, wanted, &aborted));
            }
        }
        Some(())
    }

    /// Drops the share partitions that this broker no longer leads, and starts the pending work of the
    /// others.
    pub(super) fn run_queues(&mut self, env: &mut Env<'_>) {
        self.queues.retain(|tp, queue| {
            let leader = self.replicas.get(tp).and_then(|it| Some((it.partition.leads()?, &it.partition)));
            let continues =
                |(epoch, _): &(_, _)| queue.core.as_mut().is_none_or(|core| core.continue_in(*epoch));
            let Some((_, partition)) = leader.filter(continues) else {
                queue.close(env);
                return false;
            };
            queue.follow_time_and_log(env, partition.log_start());
            queue.write_letters(env, &self.image);
            queue.write_state(env, &mut self.state_store, partition);
            true
        });
    }

    /// Handles the result of a state read or write for the share partition with this id.
    pub(super) fn queue_answered(&mut self, env: &mut Env<'_>, id: u64, result: StateResult) {
        let Some((&tp, queue)) = self.queues.iter_mut().find(|(_, queue)| queue.id == id) else { return };
        let stays = match (result, self.replicas.get(&tp)) {
            (result, _) if queue.core.is_some() => queue.written(env, result.map(|_| ())),
            (Ok(Some(stored)), Some(replica)) => {
                queue.load(env, stored, replica.partition.log_start());
                true
            }
            (Err(code), _) if is_missing(code) => {
                self.state_store.ask_group(env, &self.image, queue.key());
                false
            }
            _ => false,
        };
        if !stays {
            queue.close(env);
            self.queues.remove(&tp);
        }
    }
}

impl Queue {
    fn new(id: u64, tp: TopicPartitionId, epoch: LeaderEpoch) -> Self {
        Self { id, tp, loaded_in: epoch, core: None, unwritten: vec![], writing: vec![], letters: None }
    }

    fn key(&self) -> ShareKey {
        ShareKey { group: GROUP.into(), partition: self.tp }
    }

    fn note(&self, env: &mut Env<'_>, event: ShareEvent) {
        env.note(Observation::Shares { tp: self.tp, epoch: self.loaded_in, event });
    }

    pub(super) fn deadline(&self) -> Option<Millis> {
        let letters = self.letters.as_ref().map(|letters| letters.deadline);
        self.core.as_ref()?.deadline().into_iter().chain(letters).min()
    }

    fn load(&mut self, env: &mut Env<'_>, mut stored: StoredState, log_start: Offset) {
        if let Some(last) = stored.batches.last()
            && env.has_bug(InjectedBug::SkipHoles)
        {
            let offsets = stored.start..last.offsets.end;
            stored
                .batches
                .insert(0, StateBatch { offsets, state: RecordState::Acknowledged, delivery_count: 1 });
        }
        self.core = Some(SharePartition::load(&stored, log_start, self.loaded_in, Arc::new(settings(env))));
        self.note(env, ShareEvent::Loads { state_epoch: stored.state_epoch });
        self.note(env, ShareEvent::Stored { start: stored.start });
    }

    fn follow_time_and_log(&mut self, env: &mut Env<'_>, log_start: Offset) {
        let Some(core) = &mut self.core else { return };
        let now =
            env.now.plus(if env.has_bug(InjectedBug::EndLocksEarly) { i64::from(LOCK_MS / 2) } else { 0 });
        if core.deadline().is_some_and(|at| at <= now) {
            env.with_ctx(|ctx| {
                ctx.now = now;
                core.expire(ctx)
            });
        }
        core.follow_log_start(log_start);
    }

    fn acknowledge(&mut self, env: &mut Env<'_>, member: Arc<str>, request: PendingAcknowledge) {
        let Some(core) = &mut self.core else { return };
        let one = |&(offset, outcome): &(Offset, _)| Acknowledgement { offsets: offset..offset + 1, outcome };
        let all: Vec<_> = request.outcomes.iter().map(one).collect();
        let needs_write = match env.with_ctx(|ctx| core.acknowledge(ctx, &member, &all)) {
            Ok(needs_write) => needs_write,
            Err(error) => return answer(env, request.client, Err(error.code)),
        };
        let event = ShareEvent::AppliesAcks { member, at: env.now, outcomes: request.outcomes.clone() };
        self.note(env, event);
        if needs_write && !env.has_bug(InjectedBug::ConfirmBeforeStored) {
            self.unwritten.push(request);
        } else {
            self.confirm(env, request);
        }
    }

    fn confirm(&self, env: &mut Env<'_>, PendingAcknowledge { client, outcomes }: PendingAcknowledge) {
        self.note(env, ShareEvent::Confirms { outcomes });
        answer(env, client, Ok(Vec::new()));
    }

    fn close(&self, env: &mut Env<'_>) {
        for request in self.writing.iter().chain(&self.unwritten) {
            answer(env, request.client, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
    }
}

fn answer(env: &mut Env<'_>, (to, id): ReplyTo, result: Result<Vec<Offset>, ErrorCode>) {
    env.send(to, Message::ShareResponse { id, result });
}
