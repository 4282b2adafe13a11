//! A member of a consumer group (KIP-848) or a Streams group (KIP-1071), or a classic member among them.
//!
//! Members join, commit, leave, crash, stall, lose responses and are slow to release revoked partitions. They
//! read no records; `oracle/ownership.rs` checks which partitions they use.

mod classic;
mod commits;
mod heartbeats;
mod settings;

use std::{collections::BTreeSet, sync::Arc};

use ottla_groups::{Command, GroupResponse};
use ottla_types::{ErrorCode, Millis, OFFSETS_TOPIC};

use settings::{Protocol, Settings, Subscription};

use super::{MetadataCache, SimulationState};
use crate::{
    env::{Addr, Env, Observation},
    member_state::{Assignable, Confirmation, MemberState, TIMEOUT_MS},
    message::Message,
};

/// Timeout for the response to a heartbeat, in milliseconds. After a timeout, the member sends a full
/// heartbeat.
const RESPONSE_TIMEOUT_MS: i64 = 350;
/// Backoff before a request is retried, in milliseconds.
const RETRY_MS: i64 = 40;

/// The outstanding membership request.
#[derive(Debug)]
struct InFlightRequest {
    id: u64,
    deadline: Millis,
    confirmation: Confirmation,
}

#[derive(Debug)]
pub(crate) struct ModernMember {
    settings: Settings,
    cluster: MetadataCache,
    /// False before the first start, and after a leave or crash.
    is_running: bool,
    member_id: Arc<str>,
    subscription: Subscription,
    assignor: Option<&'static str>,
    holding: MemberState,
    asked: Option<InFlightRequest>,
    /// The last answered request. `None` after a failure or a change of the subscription.
    confirmed: Option<Confirmation>,
    classic: classic::Progress,
    next: Millis,
    /// When the member releases its revoked partitions.
    revoke_at: Millis,
    /// When the member releases all its partitions, unless it gets a response first.
    session_end: Millis,
    /// The time of the next leave, crash, stall or change of the subscription.
    next_upset: Millis,
}

impl ModernMember {
    fn new(settings: Settings) -> Self {
        Self {
            settings,
            cluster: MetadataCache::new(),
            is_running: false,
            member_id: "".into(),
            subscription: Subscription::default(),
            assignor: None,
            holding: MemberState {
                group: settings.group,
                process: settings.process,
                ..MemberState::default()
            },
            asked: None,
            confirmed: None,
            classic: classic::Progress::default(),
            next: Millis(0),
            revoke_at: Millis(0),
            session_end: Millis(0),
            next_upset: Millis(0),
        }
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
            Message::GroupAnswer { .. } if !known.draining && env.rng.permille(30) => {
                env.trace_line(|| "loses this response".into());
            }
            Message::GroupAnswer { id, answer } => {
                if let Some(asked) = self.asked.take_if(|asked| asked.id == id) {
                    let result = answer.and_then(|answer| self.answered(env, asked.confirmation, *answer));
                    result.unwrap_or_else(|error| self.failed(env, error));
                } else if answer.is_ok_and(|answer| commits::is_accepted(&answer)) {
                    env.note(Observation::CommitAccepted { id, from });
                }
            }
            Message::Disconnected => {
                self.cluster.disconnected(env.now);
                self.confirmed = None;
                if let Some(asked) = &mut self.asked {
                    asked.deadline = env.now;
                }
            }
            _ => {}
        }
        self.on_time(env, known);
    }

    fn answered(
        &mut self,
        env: &mut Env<'_>,
        request: Confirmation,
        answer: GroupResponse,
    ) -> Result<(), ErrorCode> {
        match answer {
            GroupResponse::ConsumerHeartbeat(answer) => {
                self.heartbeat_answered(env, request, &answer.map_err(|error| error.code)?);
            }
            GroupResponse::StreamsHeartbeat(answer) => {
                self.heartbeat_answered(env, request, &answer.map_err(|error| error.code)?.member);
            }
            answer => self.classic_answered(env, request, answer)?,
        }
        Ok(())
    }

    fn failed(&mut self, env: &mut Env<'_>, error: ErrorCode) {
        self.confirmed = None;
        self.next = env.now.plus(RETRY_MS);
        match error {
            ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => self.cluster.mark_stale(),
            _ => {
                if error == ErrorCode::UNKNOWN_MEMBER_ID && self.settings.protocol == Protocol::Classic {
                    self.member_id = "".into();
                }
                self.abandon(env);
            }
        }
    }

    /// Starts using a new assignment immediately. Revoked partitions are released later, sometimes too late.
    fn apply_assignment(&mut self, env: &mut Env<'_>, assigned: BTreeSet<Assignable>) {
        if self.holding.revoking.is_empty() {
            let longest_ms = env.rng.pick(&[0, 0, 50, 400, 2 * TIMEOUT_MS]).expect("some");
            self.revoke_at = env.now.plus(env.rng.between(0, longest_ms.into()));
        }
        // A task that only changes its role is not revoked.
        let is_revoked = |item: &Assignable| !assigned.iter().any(|kept| kept.is_copy_of(item));
        self.holding.revoking = self.holding.used().into_iter().filter(is_revoked).collect();
        self.holding.assigned = assigned;
    }

    /// Records that the coordinator has responded to `request` without an error.
    fn confirm(&mut self, env: &mut Env<'_>, request: Confirmation) {
        self.session_end = request.sent.plus(TIMEOUT_MS.into());
        env.note(Observation::MemberState {
            holding: self.holding.clone(),
            confirmation: Some(request.clone()),
        });
        self.confirmed = Some(request);
    }

    fn note_holding(&self, env: &mut Env<'_>) {
        env.note(Observation::MemberState { holding: self.holding.clone(), confirmation: None });
    }

    /// Releases all partitions. The next request rejoins the group.
    fn abandon(&mut self, env: &mut Env<'_>) {
        self.holding.epoch = 0;
        self.holding.assigned.clear();
        self.holding.revoking.clear();
        self.confirmed = None;
        self.classic = classic::Progress::default();
        self.note_holding(env);
    }

    pub(crate) fn on_time(&mut self, env: &mut Env<'_>, known: &SimulationState) {
        self.cluster.on_time(env, known);
        if self.asked.take_if(|asked| asked.deadline <= env.now).is_some() {
            self.failed(env, ErrorCode::REQUEST_TIMED_OUT);
        }
        if !self.holding.revoking.is_empty() && self.revoke_at <= env.now {
            self.holding.revoking.clear();
            self.note_holding(env);
            self.next = env.now;
        }
        if self.asked.is_some() || self.next > env.now {
            return;
        }
        self.next = env.now.plus(RETRY_MS);
        if known.draining && self.settings.retires {
            self.holding.topics = &[];
            return self.stop(env, true);
        }
        if !self.is_running {
            self.start(env);
        } else if !known.draining && self.next_upset <= env.now {
            return self.disrupt(env);
        }
        self.work(env);
    }

    fn start(&mut self, env: &mut Env<'_>) {
        self.is_running = true;
        let is_classic = self.settings.protocol == Protocol::Classic;
        let incarnation = env.id();
        self.member_id = if is_classic { "".into() } else { format!("{}-{incarnation}", env.node).into() };
        self.next_upset = env.now.plus(env.rng.between(200, 3_000));
        self.subscribe(env);
    }

    fn subscribe(&mut self, env: &mut Env<'_>) {
        self.subscription = env.rng.pick(self.settings.subscriptions).expect("some");
        self.assignor = env.rng.pick(&[None, Some("uniform"), Some("range")]).flatten();
        self.holding.topics = self.subscription.topics;
        self.confirmed = None;
        self.note_holding(env);
    }

    fn disrupt(&mut self, env: &mut Env<'_>) {
        self.next_upset = env.now.plus(env.rng.between(200, 3_000));
        match env.rng.below(8) {
            0..3 => self.stop(env, true),
            3 | 4 => self.stop(env, false),
            5 => {
                env.trace_line(|| "stalls".into());
                self.next = env.now.plus(env.rng.between(500, 2_500));
                self.revoke_at = self.next;
                self.next_upset = self.next.plus(500);
            }
            _ => self.subscribe(env),
        }
    }

    /// Ends the member's process. A member that `leaves` tells the coordinator, but waits for no response.
    fn stop(&mut self, env: &mut Env<'_>, leaves: bool) {
        let was_member = self.holding.epoch > 0;
        self.abandon(env);
        if leaves && was_member {
            let command = match self.settings.protocol {
                Protocol::Classic => self.classic_leave(),
                _ => self.leave(env),
            };
            self.send(env, command);
        }
        self.is_running = false;
        self.next = env.now.plus(env.rng.between(20, self.settings.max_pause_ms));
    }

    fn work(&mut self, env: &mut Env<'_>) {
        if self.holding.epoch > 0 && self.session_end <= env.now {
            // A member that has stalled commits before it notices that its session has expired.
            self.commit(env);
            self.abandon(env);
        }
        if env.rng.permille(80) {
            self.cluster.mark_stale();
        }
        let command = match self.settings.protocol {
            Protocol::Classic => self.classic_request(env),
            _ => self.heartbeat(env),
        };
        self.ask(env, command);
        if env.rng.permille(150) {
            // The heartbeat may raise the epoch before this commit arrives (KIP-1251).
            self.commit(env);
        }
    }

    fn coordinator(&self) -> Option<Addr> {
        self.cluster.image.coordinator_of(OFFSETS_TOPIC, self.settings.group).map(|(_, leader)| leader)
    }

    /// Sends a request and waits for its response.
    fn ask(&mut self, env: &mut Env<'_>, command: Command) {
        let log_delay_ms = if classic::waits_for_others(&command) { i64::from(TIMEOUT_MS) } else { 0 };
        let (Some(from), Some(id)) = (self.coordinator(), self.send(env, command)) else { return };
        let confirmation = Confirmation { from, sent: env.now, used: self.holding.used() };
        self.asked = Some(InFlightRequest {
            id,
            deadline: env.now.plus(log_delay_ms + RESPONSE_TIMEOUT_MS),
            confirmation,
        });
    }

    /// Returns the id of the request, or `None` if the coordinator is unknown.
    fn send(&mut self, env: &mut Env<'_>, command: Command) -> Option<u64> {
        let Some((tp, to)) = self.cluster.image.coordinator_of(OFFSETS_TOPIC, self.settings.group) else {
            self.cluster.mark_stale();
            return None;
        };
        let id = env.id();
        env.send(to, Message::Group { id, partition: tp.partition, command: Box::new(command) });
        Some(id)
    }

    pub(crate) fn deadline(&self) -> Millis {
        let own = self.asked.as_ref().map_or(self.next, |asked| asked.deadline);
        let revoke_at = (!self.holding.revoking.is_empty()).then_some(self.revoke_at);
        self.cluster.deadline().into_iter().chain(revoke_at).fold(own, Millis::min)
    }
}
