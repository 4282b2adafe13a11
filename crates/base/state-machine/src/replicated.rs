//! Runs a state machine on the log of a quorum, in which every member keeps the committed state.

use std::collections::VecDeque;

use ottla_types::Millis;

use crate::{AuditLine, Core, Ctx, Decision, DecisionOf, RequestToken, leader::Leader};

/// A deterministic state machine that is replicated to every member of a quorum.
///
/// The functions take the state as an argument, because a leader has two states: one reflects only committed
/// records, and the other also includes uncommitted ones.
pub trait StateMachine {
    /// Replicated state: a pure function of the log.
    type State: Clone;
    /// State that exists only on the leader and is not replicated, such as sessions, timers and waiting
    /// requests.
    type SoftState;
    /// A client's request, or an event of a timer.
    type Command;
    /// One record of the log.
    type Record;
    /// The response to a command.
    type Response;

    /// Returns the soft state that a new leader starts with. `state` holds all committed records.
    fn lead(state: &Self::State, now: Millis) -> Self::SoftState;

    /// Decides on one command. This cannot fail, because a rejection is also a response.
    fn decide(
        state: &Self::State,
        soft: &mut Self::SoftState,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: Self::Command,
    ) -> Decision<Self::Record, Self::Response>;

    /// True if the command's records may be logged in several batches when they are too many for one. A new
    /// leader may then find only the first batches, so the command must tolerate that.
    fn is_divisible(_command: &Self::Command) -> bool {
        false
    }

    /// Takes the audit log's lines about the latest decision.
    fn take_audit(_soft: &mut Self::SoftState) -> Vec<AuditLine> {
        Vec::new()
    }

    /// Applies one record. Nothing else changes the state. This cannot fail, because the record is already in
    /// the log.
    fn apply(state: &mut Self::State, record: &Self::Record);

    /// Reports that the leader was paused for `ms` before `now`, and could not receive commands during that
    /// time.
    fn on_paused(_state: &Self::State, _soft: &mut Self::SoftState, _now: Millis, _ms: i64) {}

    /// Returns when [`due`](Self::due) must be called next.
    fn deadline(soft: &Self::SoftState) -> Option<Millis>;

    /// Returns the commands whose timers have expired.
    fn due(state: &Self::State, soft: &mut Self::SoftState, now: Millis) -> Vec<Self::Command>;
}

/// The leader's state, which includes records that the log has accepted but not committed.
struct LeaderState<M: StateMachine> {
    state: M::State,
    soft: M::SoftState,
    /// Lines of the audit log, each with the position up to which the log must be committed first.
    audit: VecDeque<(u64, AuditLine)>,
}

impl<M: StateMachine> Core for LeaderState<M> {
    type Command = M::Command;
    type Record = M::Record;
    type Response = M::Response;

    fn decide(&mut self, ctx: &mut Ctx<'_>, from: RequestToken, command: M::Command) -> DecisionOf<Self> {
        M::decide(&self.state, &mut self.soft, ctx, from, command)
    }

    fn accept(&mut self, records: &[M::Record]) {
        records.iter().for_each(|record| M::apply(&mut self.state, record));
    }

    fn deadline(&self) -> Option<Millis> {
        M::deadline(&self.soft)
    }

    fn due(&mut self, now: Millis) -> Vec<M::Command> {
        M::due(&self.state, &mut self.soft, now)
    }
}

/// A state machine on one member of the quorum.
///
/// For each command, the driver calls [`draft`](Self::draft), proposes the records, and calls
/// [`accept`](Self::accept) once the log has accepted them. It calls [`commit`](Self::commit) for each
/// committed record, and then [`poll_response`](Self::poll_response) until no response is left.
pub struct Replicated<M: StateMachine> {
    committed: M::State,
    applied: u64,
    leader: Option<Leader<LeaderState<M>>>,
}

impl<M: StateMachine> Replicated<M> {
    /// Returns a follower with the state of the log's committed records.
    pub fn new(committed: M::State) -> Self {
        Self { committed, applied: 0, leader: None }
    }

    /// Returns the state of the committed records.
    pub fn committed(&self) -> &M::State {
        &self.committed
    }

    /// True if this member leads and decides on commands.
    pub fn is_active(&self) -> bool {
        self.leader.is_some()
    }

    /// Makes this member the leader.
    ///
    /// Call this only after this member has applied a record of its own term. Before that, its committed
    /// state may be incomplete.
    pub fn lead(&mut self, now: Millis) {
        let soft = M::lead(&self.committed, now);
        let leader_state = LeaderState { soft, state: self.committed.clone(), audit: VecDeque::new() };
        self.leader = Some(Leader::new(leader_state, self.applied));
    }

    /// Stops leading and drops all uncommitted records. The driver answers all waiting clients with an error.
    pub fn stop_leading(&mut self) {
        self.leader = None;
    }

    /// Replaces the committed state by a snapshot of the leader.
    ///
    /// # Panics
    /// If this member leads.
    pub fn install(&mut self, committed: M::State) {
        assert!(self.leader.is_none(), "only followers install snapshots");
        self.committed = committed;
    }

    /// Decides on one command, and returns the decision as a *draft*, which takes effect only with
    /// [`accept`](Self::accept). Changes soft state only. Returns `None` if this member does not lead.
    pub fn draft(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: M::Command,
    ) -> Option<Decision<M::Record, M::Response>> {
        Some(self.leader.as_mut()?.core.decide(ctx, from, command))
    }

    /// Applies the latest draft, whose records the log accepted.
    ///
    /// # Panics
    /// If this member does not lead.
    pub fn accept(&mut self, decision: Decision<M::Record, M::Response>) {
        let leader = self.leader.as_mut().expect("accept follows a draft of the same term");
        // Responses need no deadline, because the driver fails them when leadership is lost.
        leader.accept(decision, Millis(i64::MAX));
    }

    /// Keeps the audit log's lines about the latest draft until its records are committed. Call this after
    /// all records of the draft were accepted.
    pub fn hold_audit(&mut self) {
        let Some(leader) = &mut self.leader else { return };
        let position = leader.accepted();
        let lines = M::take_audit(&mut leader.core.soft);
        leader.core.audit.extend(lines.into_iter().map(|line| (position, line)));
    }

    /// Takes the next line of the audit log whose decision is committed. Only the member that decided has it.
    pub fn poll_audit(&mut self) -> Option<AuditLine> {
        let leader = self.leader.as_mut()?;
        let committed = leader.committed();
        leader.core.audit.pop_front_if(|(position, _)| *position <= committed).map(|(_, line)| line)
    }

    /// Applies one more committed record.
    pub fn commit(&mut self, record: &M::Record) {
        M::apply(&mut self.committed, record);
        self.applied += 1;
        if let Some(leader) = &mut self.leader {
            leader.commit(self.applied);
        }
    }

    /// Takes the next response whose records are committed, in the order of the decisions.
    pub fn poll_response(&mut self) -> Option<(RequestToken, M::Response)> {
        self.leader.as_mut()?.poll_response()
    }

    /// Returns when [`due`](Self::due) must be called next. `None` if this member does not lead.
    pub fn deadline(&self) -> Option<Millis> {
        self.leader.as_ref()?.core.deadline()
    }

    /// If this member leads, tells the state machine that it was paused for `ms` before `now`.
    pub fn on_paused(&mut self, now: Millis, ms: i64) {
        if let Some(leader) = &mut self.leader {
            M::on_paused(&leader.core.state, &mut leader.core.soft, now, ms);
        }
    }

    /// Returns the commands whose timers have expired. The driver passes each one to `draft`.
    pub fn due(&mut self, now: Millis) -> Vec<M::Command> {
        self.leader.as_mut().map(|leader| leader.core.due(now)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
