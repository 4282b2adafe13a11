//! Simulates `kafka-cluster-mirrors`, using the real [`Drain`] logic. All requests go to the standby cluster.

use ottla_controller_core::CommandResponse;
use ottla_mirror_core::{
    Action, GroupState, MirrorProblem, Status,
    drain::{Drain, DrainRound},
};
use ottla_mirror_state::{MirrorChange, to_json};
use ottla_types::NodeId;

use super::{Attempt, Pair, checks::CutoverBaseline};
use crate::{
    InjectedBug,
    message::Message,
    mirroring::{OUTSIDE, TOPICS, alteration, merged, query},
    oracle::Violation,
    skew::Skew,
};

/// The tool's request timeout in microseconds. A response that arrives later counts as missing.
const TIMEOUT_US: u64 = 1_500_000;

pub(super) fn names() -> Vec<String> {
    TOPICS.iter().map(|(name, _)| (*name).to_owned()).collect()
}

/// Checks that `status` shows all topics as mirror topics.
fn check_copies(status: &Status) -> Result<(), String> {
    let is_copy = |name: &str| status.topics.get(name).is_some_and(|topic| topic.state().follows_source());
    names().iter().find(|name| !is_copy(name)).map_or(Ok(()), |name| Err(format!("{name} is no copy")))
}

impl Pair<'_> {
    fn call(
        &mut self,
        nodes: &[NodeId],
        request: &dyn Fn(u64) -> Message,
    ) -> Result<Vec<Message>, Violation> {
        for &to in nodes {
            let id = self.standby().id();
            self.standby().post(OUTSIDE, to, request(id));
            self.awaited.add(id, to);
        }
        self.run_for(if nodes.is_empty() { 0 } else { TIMEOUT_US })?;
        Ok(self.awaited.take())
    }

    fn ask(&mut self, action: &Action) -> Result<Status, Violation> {
        let most = if matches!(action, Action::CopyTopics) { 1 } else { usize::MAX };
        let brokers: Vec<_> =
            self.standby().oracle.image.alive_brokers().map(|it| it.id).take(most).collect();
        let answers = self.call(&brokers, &|id| query(id, action))?;
        Ok(merged(Status::default(), if answers.is_empty() { vec![Message::Disconnected] } else { answers }))
    }

    /// Sends a change to the controller that was active last.
    pub(super) fn alter(&mut self, change: MirrorChange) -> Attempt {
        self.say(&String::from_utf8_lossy(&to_json(&change)));
        let command = alteration(change);
        let controller = self.standby().oracle.last_controller();
        let response =
            self.call(controller.as_slice(), &|id| Message::Command { id, command: command.clone() })?.pop();
        let Some(Message::Answer { answer: Ok(answer), .. }) = response else {
            return Ok(Err("the controller has not answered".to_owned()));
        };
        Ok(match *answer {
            CommandResponse::AlterMirror(response) if response.error_code == 0 => Ok(()),
            refusal => Err(format!("{refusal:?}")),
        })
    }

    /// Succeeds if all partitions are being mirrored without a problem.
    pub(super) fn watch(&mut self) -> Attempt {
        self.ask(&Action::CopyTopics)?;
        let status = self.ask(&Action::Describe)?;
        self.recover(&status)?;
        let waiting = status.partitions().find(|(.., it)| it.is_none_or(|it| it.problem.is_some()));
        Ok(waiting.map_or_else(|| check_copies(&status), |partition| Err(format!("{partition:?}"))))
    }

    /// Sets aside each topic whose logs differ according to `status`, like `--recover`.
    fn recover(&mut self, status: &Status) -> Result<(), Violation> {
        for (name, topic) in &status.topics {
            let mut problems = topic.partitions.iter().flatten().filter_map(|it| it.problem.as_ref());
            if problems.any(MirrorProblem::needs_new_copy) {
                let id = self.standby().oracle.id_of(name, 0).topic.to_string();
                self.checks.set_aside();
                // If this fails, the next status shows the problem again.
                let _ = self.alter(MirrorChange::SetAside(vec![(name.clone(), id)]))?;
            }
        }
        Ok(())
    }

    /// Repeats the rounds of `--stop --drain` until they allow the cutover. Returns what it must preserve.
    pub(super) fn drain(&mut self) -> Result<CutoverBaseline, Violation> {
        let mut drain = Drain::default();
        let mut promise = CutoverBaseline::of(self.worlds, self.standby);
        if self.bug == Some(InjectedBug::SkipDrain) {
            return Ok(promise);
        }
        self.until("drain-ends", |pair| {
            promise = CutoverBaseline::of(pair.worlds, pair.standby);
            let began = Skew::TRUE.local(pair.now());
            let round = DrainRound {
                topics: pair.ask(&Action::CopyTopics)?,
                offsets: pair.ask(&Action::CopyOffsets)?,
                logs: pair.ask(&Action::CompareEndOffsets)?,
            };
            // The tool tells the operator that a group that is active in the standby keeps its own offsets.
            promise.has_offsets = round.offsets.groups.iter().all(|it| it.state != GroupState::Local);
            let verdict = drain.evaluate(&round, began, Skew::TRUE.local(pair.now()));
            pair.recover(&round.logs)?;
            Ok(verdict.and_then(|()| check_copies(&round.logs)))
        })?;
        Ok(promise)
    }
}
