//! A share consumer (KIP-932). It fetches from its assigned partitions, and acknowledges each record.
//!
//! Workers accept, release, reject, renew and forget records. They are slow, repeat acknowledgements, leave
//! and crash. After the last fault, they accept everything. They treat markers like records.

use std::{collections::BTreeSet, sync::Arc};

use ottla_groups::{
    GroupResponse,
    modern::{JOIN_EPOCH, LEAVE_EPOCH, MemberHeartbeat},
    share::ShareHeartbeat,
};
use ottla_state_machine::CoreRequest as _;
use ottla_types::{ErrorCode, Millis, OFFSETS_TOPIC, Offset, TopicPartitionId};

use super::{MetadataCache, SimulationState};
use crate::{
    env::Env,
    message::Message,
    sharing::{AcknowledgeType, GROUP, LOCK_MS, QUEUES, ShareAction, ShareRequest},
};

/// Longest wait for a response, in milliseconds. The worker then refreshes its metadata.
const RESPONSE_TIMEOUT_MS: i64 = 250;
/// Pause after an error or an empty fetch, in milliseconds.
const RETRY_MS: i64 = 40;

/// Acknowledgements that the worker will send, or has sent.
#[derive(Debug)]
struct PendingAcknowledgements {
    tp: TopicPartitionId,
    outcomes: Vec<(Offset, AcknowledgeType)>,
}

#[derive(Debug)]
pub(crate) struct ShareConsumer {
    cluster: MetadataCache,
    /// Empty before the first start, and after a leave or crash.
    member_id: Arc<str>,
    epoch: i32,
    assigned: Vec<TopicPartitionId>,
    /// The id of the outstanding heartbeat.
    heartbeat: Option<u64>,
    next_heartbeat: Millis,
    /// The id and partition of the outstanding request to a leader.
    asked: Option<(u64, TopicPartitionId)>,
    decided: Option<PendingAcknowledgements>,
    /// After the last fault, the partition whose last fetch returned records. It is fetched again at once,
    /// because empty fetches from other partitions would slow down the catch-up.
    behind: Option<TopicPartitionId>,
    /// The time of the next request to a leader, or the deadline of the outstanding one.
    next: Millis,
}

impl ShareConsumer {
    pub(crate) fn new() -> Self {
        Self {
            cluster: MetadataCache::new(),
            member_id: "".into(),
            epoch: JOIN_EPOCH,
            assigned: Vec::new(),
            heartbeat: None,
            next_heartbeat: Millis(0),
            asked: None,
            decided: None,
            behind: None,
            next: Millis(0),
        }
    }

    pub(crate) fn on_message(&mut self, env: &mut Env<'_>, known: &SimulationState, message: Message) {
        match message {
            Message::MetadataResponse { id, image } => self.cluster.update(env, id, image),
            Message::GroupAnswer { id, answer } if self.heartbeat == Some(id) => {
                self.heartbeat_answered(env, answer.map(|answer| *answer));
            }
            Message::ShareResponse { id, result } => {
                if let Some((_, tp)) = self.asked.take_if(|(asked, _)| *asked == id) {
                    match result {
                        Ok(offsets) => self.work_on(env, known, tp, offsets),
                        Err(_) => self.failed(env),
                    }
                }
            }
            Message::Disconnected => self.cluster.disconnected(env.now),
            _ => {}
        }
        self.on_time(env, known);
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        self.cluster.on_time(env, known);
        if self.next_heartbeat <= env.now {
            self.beat(env);
        }
        if self.next > env.now {
            return;
        }
        self.next = env.now.plus(RETRY_MS);
        if self.asked.take().is_some() {
            self.failed(env);
        } else if !known.draining && env.rng.permille(10) {
            self.stop(env);
        } else if let Some(PendingAcknowledgements { tp, outcomes }) = &self.decided {
            let tp = *tp;
            let action = ShareAction::Acknowledge(outcomes.clone());
            self.ask(env, tp, action);
        } else if let Some(tp) = self.behind.take().or_else(|| env.rng.pick(&self.assigned)) {
            let max_records = env.rng.pick(&[1, 4, 20, 20]).expect("some");
            let is_exact = env.rng.permille(500);
            self.ask(env, tp, ShareAction::Fetch { max_records, is_exact });
        }
    }

    /// Chooses an outcome for each fetched record, or for each record whose lock was renewed.
    fn work_on(
        &mut self,
        env: &mut Env<'_>,
        known: &SimulationState,
        tp: TopicPartitionId,
        mut offsets: Vec<Offset>,
    ) {
        let sent = self.decided.take();
        self.behind = (known.draining && sent.is_some()).then_some(tp);
        let pause_ms = if sent.is_none() && offsets.is_empty() { RETRY_MS } else { env.rng.between(0, 10) };
        let renewed = sent.iter().flat_map(|sent| &sent.outcomes).filter(|it| it.1 == AcknowledgeType::Renew);
        offsets.extend(renewed.map(|(offset, _)| *offset));
        let is_slow = !known.draining && !offsets.is_empty() && env.rng.permille(30);
        self.next = env.now.plus(if is_slow { env.rng.between(0, (2 * LOCK_MS).into()) } else { pause_ms });
        let decide = |offset: Offset| match env.rng.below(100) {
            _ if known.draining => Some((offset, AcknowledgeType::Accept)),
            0..3 => None,
            3..12 => Some((offset, AcknowledgeType::Release)),
            12..16 => Some((offset, AcknowledgeType::Reject)),
            16..19 => Some((offset, AcknowledgeType::Renew)),
            _ => Some((offset, AcknowledgeType::Accept)),
        };
        let outcomes: Vec<_> = offsets.into_iter().filter_map(decide).collect();
        self.decided = (!outcomes.is_empty()).then_some(PendingAcknowledgements { tp, outcomes });
    }

    /// Handles an error or a timeout. The acknowledgements are often sent again, perhaps to another leader.
    fn failed(&mut self, env: &mut Env<'_>) {
        self.cluster.mark_stale();
        self.next = env.now.plus(RETRY_MS);
        self.decided.take_if(|_| env.rng.permille(500));
    }

    /// Ends the worker's process. Half of the workers close their sessions and leave the group first.
    fn stop(&mut self, env: &mut Env<'_>) {
        if self.epoch > 0 && env.rng.permille(500) {
            for tp in self.assigned.clone() {
                self.ask(env, tp, ShareAction::Close);
            }
            self.epoch = LEAVE_EPOCH;
            self.beat(env);
        }
        let next = env.now.plus(env.rng.between(20, 500));
        let cluster = std::mem::replace(&mut self.cluster, MetadataCache::new());
        *self = Self { cluster, next, next_heartbeat: next, ..Self::new() };
    }

    fn ask(&mut self, env: &mut Env<'_>, tp: TopicPartitionId, action: ShareAction) {
        let Some(leader) = self.cluster.leader(tp) else { return self.failed(env) };
        let id = env.id();
        let request = ShareRequest { member: self.member_id.clone(), tp, action };
        env.send(leader, Message::Share { id, request });
        self.asked = Some((id, tp));
        self.next = env.now.plus(RESPONSE_TIMEOUT_MS);
    }

    /// Sends a heartbeat. If the previous one got no response, the worker rejoins to learn its assignment.
    fn beat(&mut self, env: &mut Env<'_>) {
        if self.member_id.is_empty() {
            let incarnation = env.id();
            self.member_id = format!("{}-{incarnation}", env.node).into();
        }
        if self.heartbeat.take().is_some() {
            self.cluster.mark_stale();
            self.epoch = self.epoch.min(JOIN_EPOCH);
        }
        self.next_heartbeat = env.now.plus(RESPONSE_TIMEOUT_MS);
        let Some((tp, to)) = self.cluster.image.coordinator_of(OFFSETS_TOPIC, GROUP) else {
            return self.cluster.mark_stale();
        };
        let member = MemberHeartbeat {
            group_id: GROUP.into(),
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            client_id: "worker".into(),
            client_host: "/simulated".into(),
            ..MemberHeartbeat::default()
        };
        let topics = (self.epoch == JOIN_EPOCH).then(|| Arc::new(BTreeSet::from(QUEUES.map(Arc::from))));
        let id = env.id();
        let command = Box::new(ShareHeartbeat { member, topics }.command());
        env.send(to, Message::Group { id, partition: tp.partition, command });
        self.heartbeat = Some(id);
    }

    fn heartbeat_answered(&mut self, env: &Env<'_>, answer: Result<GroupResponse, ErrorCode>) {
        self.heartbeat = None;
        let Ok(GroupResponse::ShareHeartbeat(Ok(answer))) = answer else {
            self.epoch = JOIN_EPOCH;
            self.next_heartbeat = env.now.plus(2 * RETRY_MS);
            return self.cluster.mark_stale();
        };
        self.epoch = answer.member_epoch;
        self.next_heartbeat = env.now.plus(answer.heartbeat_interval_ms.into());
        if let Some(current) = &answer.assignment {
            self.assigned = current.assigned.keys().copied().collect();
        }
    }

    pub(crate) fn deadline(&self) -> Millis {
        self.cluster.deadline().into_iter().fold(self.next.min(self.next_heartbeat), Millis::min)
    }
}
