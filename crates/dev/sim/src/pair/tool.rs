//! Simulates `kafka-cluster-mirrors`, using the real [`Drain`] logic. All requests go to the standby cluster.

use ottla_controller_core::CommandResponse;
use ottla_mirror_core::{
    Action, GroupState, MirrorProblem, Status, TopicStatus,
    drain::{Drain, DrainRound},
};
use ottla_mirror_state::{Consent, MirrorChange, stored::MirroredTopic, to_json};
use ottla_types::NodeId;

use super::{Attempt, Pair, checks::CutoverBaseline};
use crate::{
    InjectedBug,
    message::Message,
    mirroring::{MIRROR, OUTSIDE, TOPICS, alteration, merged, query},
    oracle::Violation,
    skew::Skew,
};

/// The tool's request timeout in microseconds. A response that arrives later counts as missing.
const TIMEOUT_US: u64 = 1_500_000;

pub(super) fn names() -> Vec<String> {
    TOPICS.iter().map(|(name, _)| (*name).to_owned()).collect()
}

/// Checks that `status` shows these topics as mirror topics.
fn check_copies(status: &Status, names: &[String]) -> Result<(), String> {
    let is_copy = |name: &str| status.topics.get(name).is_some_and(|topic| topic.state().follows_source());
    names.iter().find(|name| !is_copy(name)).map_or(Ok(()), |name| Err(format!("{name} is no copy")))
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

    /// Returns the topics that are mirror topics according to the committed metadata.
    pub(super) fn copies(&mut self) -> Vec<String> {
        let topics = MirroredTopic::all(&self.standby().oracle.image, MIRROR);
        topics.iter().filter(|it| it.state.follows_source()).map(|it| it.topic.name.to_string()).collect()
    }

    /// Succeeds if all partitions are being mirrored without a problem.
    pub(super) fn watch(&mut self) -> Attempt {
        self.ask(&Action::CopyTopics)?;
        let status = self.ask(&Action::Describe)?;
        self.recover(&status)?;
        let waiting = status.partitions().find(|(.., it)| it.is_none_or(|it| it.problem.is_some()));
        Ok(waiting.map_or_else(|| check_copies(&status, &names()), |partition| Err(format!("{partition:?}"))))
    }

    /// Approves each truncation that `status` asks for, like `--recover --truncate`.
    fn recover(&mut self, status: &Status) -> Result<(), Violation> {
        let mut ends = Vec::new();
        let mut consents = Vec::new();
        for (topic, _, index, partition) in status.partitions() {
            let problem = partition.and_then(|it| it.problem.as_ref());
            let consent = problem.and_then(MirrorProblem::consent_to_truncate);
            if let Some(consent @ Consent::Truncate { offset, epoch }) = consent {
                ends.push((topic.to_owned(), index, offset));
                consents.push((topic.to_owned(), index, consent));
                let oracle = &mut self.standby().oracle;
                oracle.consents(oracle.id_of(topic, index), offset, epoch);
            }
        }
        if !ends.is_empty() {
            let lowered = self.ask(&Action::LowerOffsets(ends))?;
            if !lowered.topics.is_empty() && lowered.covers_all_groups() {
                // If this fails, the next status asks for the truncation again.
                let _ = self.alter(MirrorChange::Recover(consents))?;
            }
        }
        Ok(())
    }

    /// Repeats the rounds of `--stop --drain` until they allow the cutover. Returns what the cutover must
    /// preserve, and the last status of the logs.
    pub(super) fn drain(&mut self) -> Result<(CutoverBaseline, Status), Violation> {
        let mut logs = Status::default();
        let mut drain = Drain::default();
        let mut promise = CutoverBaseline::of(self.worlds, self.standby);
        if self.bug == Some(InjectedBug::SkipDrain) {
            logs.topics.extend(names().into_iter().map(|name| (name, TopicStatus::default())));
            return Ok((promise, logs));
        }
        self.until("drain-ends", |pair| {
            promise = CutoverBaseline::of(pair.worlds, pair.standby);
            let began = Skew::TRUE.local(pair.now());
            let round = DrainRound {
                topics: pair.ask(&Action::CopyTopics)?,
                offsets: pair.ask(&Action::CopyOffsets)?,
                logs: pair.ask(&Action::CompareEndOffsets)?,
            };
            // The tool warns the operator that a group that is active in the standby keeps its own offsets.
            promise.has_offsets = round.offsets.groups.iter().all(|it| it.state != GroupState::Local);
            let verdict = drain.evaluate(&round, began, Skew::TRUE.local(pair.now()));
            pair.recover(&round.logs)?;
            logs = round.logs;
            // A delayed request from a canceled cutover may have stopped the mirroring of a topic again.
            let copies = pair.copies();
            Ok(verdict.and_then(|()| check_copies(&logs, &copies)))
        })?;
        Ok((promise, logs))
    }
}
