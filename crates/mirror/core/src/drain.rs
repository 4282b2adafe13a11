//! Decides when a planned cutover can proceed without losing or repeating records.
//!
//! A mirror copies topics and committed offsets from a *source* cluster, and a *cutover* stops the copying
//! and makes the topics writable here. Whatever the source receives after that is left behind, and the mirror
//! cannot block writes there. `kafka-cluster-mirrors --stop --drain` therefore first waits until the source
//! is idle and everything is copied, which is called the *drain*.
//!
//! The command polls this cluster's brokers in *rounds* ([`DrainRound`]). In each round, the brokers copy the
//! source's topics, then copy its committed offsets, and then compare their logs with its end offsets.
//! [`Drain::evaluate`] allows the cutover once a round finds nothing missing, and the end offsets and
//! committed offsets are the same as in an earlier round that ended at least `QUIET_MS` before this one
//! began.

use std::collections::BTreeSet;

use ottla_types::{Millis, MirrorState, NodeId, Offset};

use crate::{GroupState, GroupStatus, PartitionStatus, Status};

/// Milliseconds for which the source must not change. A producer that writes less often is only detected
/// after the cutover.
const QUIET_MS: i64 = 1_000;

/// The metadata on which all brokers of the source must agree before its end offsets are trusted.
///
/// A Kafka broker that is isolated from its controller keeps serving its stale metadata and its stale end
/// offsets. Leader epochs are not compared, because brokers of different versions may report different ones.
#[derive(Debug, PartialEq, Eq)]
pub struct SourceLeaders {
    /// The running brokers.
    pub brokers: BTreeSet<NodeId>,
    /// The leaders of each measured topic. `None` for a missing topic.
    pub topics: Vec<Option<Vec<NodeId>>>,
}

impl SourceLeaders {
    /// Checks that the metadata from one of the brokers agrees with this one.
    ///
    /// # Errors
    /// The reason why the cutover must wait.
    pub fn confirm(&self, other: &Self) -> Result<(), String> {
        let text = "the source's brokers disagree about its brokers or leaders. If this persists, stop the \
                    broker that is isolated from its controller";
        if self == other { Ok(()) } else { Err(text.to_owned()) }
    }
}

/// The responses of one round, in the order in which their queries are sent.
#[derive(Clone, Debug, Default)]
pub struct DrainRound {
    /// The response to `CopyTopics`.
    pub topics: Status,
    /// The merged responses to `CopyOffsets`.
    pub offsets: Status,
    /// The merged responses to `CompareEndOffsets`.
    pub logs: Status,
}

impl DrainRound {
    /// Checks that this round found all topics, records and offsets copied. The error is the first obstacle.
    fn check(&self) -> Result<(), String> {
        // Report failed partitions first, because their messages include a remedy, whereas the errors in
        // `notes` may only be their consequences.
        for (topic, _, index, partition) in self.logs.partitions() {
            if let Some(failure) = partition.and_then(|it| it.problem.as_ref()).filter(|it| it.is_failure()) {
                return Err(format!("{topic}-{index}: {failure}"));
            }
        }
        let mut notes = self.topics.notes.iter().chain(&self.offsets.notes).chain(&self.logs.notes);
        if let Some(note) = notes.find(|note| note.is_error) {
            return Err(note.text.clone());
        }
        // Check the partitions of both responses, because the broker that has just added a topic or a
        // partition may still be the only one that knows about it.
        for (topic, state, index, _) in self.topics.partitions().chain(self.logs.partitions()) {
            let checked = match state {
                MirrorState::Starting => Err("the topic is not mirrored yet. See --describe".to_owned()),
                MirrorState::Mirroring => check_partition(self.logs.partition(topic, index)),
                MirrorState::Paused => Err("the topic is paused. Use --resume".to_owned()),
                MirrorState::Stopping | MirrorState::Stopped => Ok(()),
            };
            checked.map_err(|reason| format!("{topic}-{index}: {reason}"))?;
        }
        if !self.offsets.covers_all_groups() {
            return Err("a group coordinator of this cluster has not answered".to_owned());
        }
        self.offsets.groups.iter().try_for_each(|GroupStatus { group, topic, state, .. }| match state {
            GroupState::Ready | GroupState::Local => Ok(()),
            GroupState::Active => {
                Err(format!("group {group} still reads {topic} at the source. Stop its members"))
            }
            GroupState::Behind => Err(format!("the offsets of group {group} in {topic} are not copied yet")),
        })
    }
}

fn check_partition(partition: Option<&PartitionStatus>) -> Result<(), String> {
    Err(match partition.ok_or("its leader in this cluster has not answered")? {
        PartitionStatus { problem: Some(problem), .. } => problem.to_string(),
        PartitionStatus { lag: Some(lag @ 1..), .. } => format!("{lag} records are not copied yet"),
        PartitionStatus { has_open_transactions: true, .. } => {
            "a transaction is open at the source".to_owned()
        }
        PartitionStatus { is_complete: false, .. } => {
            "the source or a replica has not confirmed the end".to_owned()
        }
        _ => return Ok(()),
    })
}

/// Tracks across the rounds of one planned cutover for how long the source has been unchanged.
#[derive(Debug, Default)]
pub struct Drain {
    /// The end offsets and the groups of the last round, and the time at which the first round with these
    /// values ended. `None` if the last round found something missing.
    quiet: Option<(Vec<Offset>, Vec<GroupStatus>, Millis)>,
}

impl Drain {
    /// Evaluates a round that ran from `began` to `ended`.
    ///
    /// # Errors
    /// The first reason why the cutover must wait.
    pub fn evaluate(&mut self, round: &DrainRound, began: Millis, ended: Millis) -> Result<(), String> {
        let before = self.quiet.take();
        round.check()?;
        let mirrored = round.logs.partitions().filter(|(_, state, ..)| state.follows_source());
        let ends: Vec<Offset> = mirrored.filter_map(|(.., partition)| Some(partition?.offset)).collect();
        let groups = round.offsets.groups.clone();
        // If the end offsets and the groups equal those of the last round, the source has been idle since the
        // stored time. Otherwise the idle period starts at the end of this round.
        let since = before.filter(|it| it.0 == ends && it.1 == groups).map_or(ended, |it| it.2);
        self.quiet = Some((ends, groups, since));
        if began.since(since) < QUIET_MS {
            return Err(
                "the source must stay unchanged for a second. Stop its producers and consumers".to_owned()
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MirrorProblem, Note, TopicStatus};

    fn ready() -> DrainRound {
        let mut round = DrainRound::default();
        let partitions = vec![Some(PartitionStatus { is_complete: true, ..PartitionStatus::default() })];
        round.logs.topics.insert("t".into(), TopicStatus { state: "MIRRORING".into(), partitions });
        let group =
            GroupStatus { group: "g".into(), topic: "t".into(), state: GroupState::Ready, offset_sum: 0 };
        round.offsets.groups.push(group);
        round
    }

    fn partition(round: &mut DrainRound) -> &mut PartitionStatus {
        round.logs.topics.get_mut("t").and_then(|it| it.partitions[0].as_mut()).expect("reported")
    }

    fn cuts_over(first: &DrainRound, second: &DrainRound, pause_ms: i64) -> bool {
        let mut drain = Drain::default();
        assert!(drain.evaluate(first, Millis(0), Millis(5000)).is_err());
        drain.evaluate(second, Millis(5000 + pause_ms), Millis(9000)).is_ok()
    }

    #[test]
    fn cuts_over_only_when_the_source_has_been_quiet() {
        assert!(cuts_over(&ready(), &ready(), QUIET_MS) && !cuts_over(&ready(), &ready(), QUIET_MS - 1));
        let changes: [fn(&mut DrainRound); 2] =
            [|it| partition(it).offset += 1, |it| it.offsets.groups[0].offset_sum += 1];
        for change in changes {
            let mut later = ready();
            change(&mut later);
            assert!(!cuts_over(&ready(), &later, QUIET_MS));
        }
    }

    #[test]
    fn waits_when_anything_is_missing() {
        let obstacles: [fn(&mut DrainRound); 8] = [
            |it| partition(it).is_complete = false,
            |it| partition(it).has_open_transactions = true,
            |it| partition(it).problem = Some(MirrorProblem::Recreated),
            |it| it.offsets.groups[0].state = GroupState::Active,
            |it| it.offsets.groups[0].state = GroupState::Behind,
            |it| it.offsets.group_partitions.extend([(0, false)]),
            |it| it.topics.notes.extend([Note::of_topic("u", "exists")]),
            |it| it.topics.topics.extend([("new".into(), it.logs.topics["t"].clone())]),
        ];
        for (number, obstacle) in obstacles.into_iter().enumerate() {
            let mut round = ready();
            obstacle(&mut round);
            assert!(!cuts_over(&round, &round, QUIET_MS), "obstacle {number}");
        }
    }
}
