//! Soft state: what the active controller keeps only in memory, such as broker sessions, timers and the usage
//! of client quotas. It is not replicated, so a new controller starts without it.

use ottla_security_core::quotas::MutationQuotas;
use ottla_state_machine::{AuditLine, TimerQueue};
use ottla_types::Offset;

use crate::{Command, prelude::*, reachability::Reachability, recovery::Recovery};

/// State of one broker's session.
#[derive(Clone, Copy, Debug)]
struct Session {
    epoch: i64,
    /// Time of the last heartbeat; `None` before the first one.
    heartbeat: Option<Millis>,
    metadata_offset: Offset,
    /// During a controlled shutdown, the offset that all active brokers must reach before this one may stop.
    shutdown_offset: Option<Offset>,
}

/// Periodic work and timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Timer {
    /// Session timeout of a broker.
    SessionTimeout(NodeId),
    /// Next check of preferred leaders.
    Balance,
    /// Next check of leaderless partitions.
    Leaderless,
    /// Next unclean recovery, which elects the most complete logs.
    Recover,
    /// Next removal of expired delegation tokens.
    ExpiredTokens,
    /// Next `NoOpRecord`.
    NoOp,
}

/// The unreplicated state of the active controller, such as broker sessions, timers and quota usage.
#[derive(Debug)]
pub struct SoftState {
    activated: bool,
    now: Millis,
    sessions: BTreeMap<NodeId, Session>,
    pub(crate) timers: TimerQueue<Timer>,
    /// The brokers' reports about their logs of leaderless partitions.
    pub(crate) recovery: Recovery,
    /// The brokers' reports about which other brokers they cannot reach.
    pub(crate) reachability: Reachability,
    /// Each client's usage of its quota for creating and deleting partitions (KIP-599).
    pub(crate) mutations: MutationQuotas,
    /// Ids of delegation tokens, by the index key of their HMAC. Built at the first lookup.
    pub(crate) tokens: Option<BTreeMap<Vec<u8>, String>>,
    /// The lowest producer id that this controller allocates. Chosen at its first allocation.
    pub(crate) first_producer_id: Option<i64>,
    /// The audit log's lines about the latest decision.
    pub(crate) audit: Vec<AuditLine>,
}

impl SoftState {
    pub(crate) fn new(state: &State, now: Millis) -> Self {
        let mut soft = Self {
            activated: false,
            now,
            sessions: BTreeMap::new(),
            timers: TimerQueue::default(),
            recovery: Recovery::new(&state.image),
            reachability: Reachability::default(),
            mutations: MutationQuotas::default(),
            tokens: None,
            first_producer_id: None,
            audit: Vec::new(),
        };
        for broker in state.image.alive_brokers() {
            // Brokers could not reach this controller before it became active, so each gets a full session
            // timeout.
            soft.renew(broker.id, now, state);
        }
        soft
    }

    /// Returns the time of the next timer. A new controller has work at once: [`Command::Activate`].
    pub(crate) fn deadline(&self) -> Option<Millis> {
        if self.activated { self.timers.deadline() } else { Some(self.now) }
    }

    /// Returns the commands that are due. Sessions of fenced brokers have no effect when they time out.
    pub(crate) fn take_due_commands(&mut self, state: &State, now: Millis) -> Vec<Command> {
        let mut commands = Vec::new();
        if !std::mem::replace(&mut self.activated, true) {
            commands.push(Command::Activate);
        }
        while let Some(timer) = self.timers.pop_due(now) {
            match timer {
                Timer::SessionTimeout(id) if state.image.broker(id).is_some_and(|broker| !broker.fenced) => {
                    commands.push(Command::FenceStale(id));
                }
                Timer::SessionTimeout(_) => {}
                Timer::Balance => commands.push(Command::ElectPreferredLeaders),
                Timer::Leaderless => commands.push(Command::ElectLeaderless),
                Timer::Recover => commands.push(Command::UncleanRecovery),
                Timer::ExpiredTokens => commands.push(Command::RemoveExpiredTokens),
                Timer::NoOp => commands.push(Command::WriteNoOp),
            }
        }
        commands
    }

    /// True if the broker sent a heartbeat with this epoch to this controller within the session timeout.
    pub(crate) fn has_session(&self, id: NodeId, epoch: i64) -> bool {
        self.timers.get(&Timer::SessionTimeout(id)).is_some()
            && self
                .sessions
                .get(&id)
                .is_some_and(|session| session.epoch == epoch && session.heartbeat.is_some())
    }

    /// True if the broker sent a heartbeat with this epoch after `since`.
    pub(crate) fn has_heartbeat_after(&self, id: NodeId, epoch: i64, since: Millis) -> bool {
        let session = self.sessions.get(&id).filter(|session| session.epoch == epoch);
        session.and_then(|session| session.heartbeat).is_some_and(|at| at > since)
    }

    /// Starts the session of a broker that registered.
    pub(crate) fn start_session(&mut self, id: NodeId, epoch: i64, now: Millis, state: &State) {
        let session = Session { epoch, heartbeat: None, metadata_offset: -1, shutdown_offset: None };
        match self.sessions.get_mut(&id) {
            // A retry of the same registration keeps the session's state.
            Some(known) if known.epoch == epoch => {}
            _ => {
                self.sessions.insert(id, session);
                self.recovery.forget(id);
            }
        }
        self.renew(id, now, state);
    }

    /// Renews a session on a heartbeat.
    pub(crate) fn record_heartbeat(
        &mut self,
        id: NodeId,
        epoch: i64,
        offset: Offset,
        now: Millis,
        state: &State,
    ) {
        let shutdown_offset = self
            .sessions
            .get(&id)
            .filter(|known| known.epoch == epoch)
            .and_then(|known| known.shutdown_offset);
        let session = Session { epoch, heartbeat: Some(now), metadata_offset: offset, shutdown_offset };
        self.sessions.insert(id, session);
        self.renew(id, now, state);
    }

    /// Extends all sessions by a pause of `ms`, in which this controller could receive no heartbeats.
    pub(crate) fn extend_sessions(&mut self, state: &State, now: Millis, ms: i64) {
        let latest = now.plus(state.settings.broker_session_timeout_ms);
        for timer in state.image.alive_brokers().map(|broker| Timer::SessionTimeout(broker.id)) {
            if let Some(end) = self.timers.get(&timer) {
                self.timers.set(timer, end.plus(ms).min(latest));
            }
        }
    }

    fn renew(&mut self, id: NodeId, now: Millis, state: &State) {
        self.timers.set(Timer::SessionTimeout(id), now.plus(state.settings.broker_session_timeout_ms));
    }

    /// Returns the offset that active brokers must reach before this broker may stop.
    pub(crate) fn shutdown_offset(&self, id: NodeId) -> Option<Offset> {
        self.sessions.get(&id).and_then(|session| session.shutdown_offset)
    }

    pub(crate) fn set_shutdown_offset(&mut self, id: NodeId, at: Option<Offset>) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.shutdown_offset = at;
        }
    }

    /// Returns the metadata offset that a broker reported last; -1 if it has reported none.
    pub(crate) fn metadata_offset(&self, id: NodeId) -> Offset {
        self.sessions.get(&id).map_or(-1, |session| session.metadata_offset)
    }

    /// Ends a broker's session, so that its next process can register at once.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.timers.cancel(&Timer::SessionTimeout(id));
        self.sessions.remove(&id);
        self.reachability.forget(id);
        self.recovery.forget(id);
    }
}
