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

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{FirstFew, Millis, MirrorState, NodeId, Offset};

use crate::{GroupState, Note, PartitionStatus, Status};

/// Milliseconds for which the source must not change. A producer that writes less often is only detected
/// after the cutover.
const QUIET_MS: i64 = 1_000;
/// Milliseconds for which a topic or a group that has changed at the source is named as an obstacle.
const RECENT_MS: i64 = 5_000;
/// Maximum number of reasons in one message. Further ones appear when these are gone.
const MAX_REASONS: usize = 10;
const CHANGING: &str = "still changing at the source. Stop the producers and consumers there, or add the \
    topic to topics.exclude if you do not need it";
const HAS_MEMBERS: &str = "it still has members at the source. Stop them and wait for their session \
    timeout, or add --accept groups";
const OPEN_TRANSACTION: &str = "a transaction is open at the source. If it never ends, abort it there with \
                                kafka-transactions";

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
    /// Returns the notes of all responses.
    pub fn notes(&self) -> impl Iterator<Item = &Note> {
        self.topics.notes.iter().chain(&self.offsets.notes).chain(&self.logs.notes)
    }

    /// Returns everything that this round found missing, each as a reason and the affected object.
    fn obstacles(&self, accepts_members: bool) -> BTreeSet<(String, String)> {
        // The warnings about offsets say why a group stays behind.
        let is_behind = self.offsets.groups.iter().any(|group| group.state == GroupState::Behind);
        let is_cause = |note: &&Note| note.is_error || (is_behind && self.offsets.notes.contains(*note));
        let errors = self.notes().filter(is_cause).map(|note| {
            (
                note.message().to_owned(),
                note.topic.as_ref().map_or("the mirror".into(), |it| format!("topic {it}")),
            )
        });
        let mut obstacles = BTreeSet::from_iter(errors);
        // Check the partitions of both responses, because the broker that has just added a topic or a
        // partition may still be the only one that knows about it.
        for status in [&self.topics, &self.logs] {
            for (topic, index, _) in status.copied_partitions() {
                let checked = match status.topics[topic].state() {
                    MirrorState::Paused => Err("the topic is paused. Use --resume".to_owned()),
                    _ => check_partition(self.logs.partition(topic, index)),
                };
                obstacles.extend(checked.err().map(|reason| (reason, format!("{topic}-{index}"))));
            }
        }
        if !self.offsets.covers_all_groups() {
            obstacles.insert(("it has not answered".into(), "a group coordinator of this cluster".into()));
        }
        for group in &self.offsets.groups {
            let reason = match group.state {
                _ if group.has_members && !accepts_members => HAS_MEMBERS,
                GroupState::Behind => "its offsets are not copied yet",
                _ => continue,
            };
            obstacles.insert((reason.to_owned(), format!("group {}", group.group.escape_debug())));
        }
        obstacles
    }

    /// Returns the source's offsets by topic and by group.
    fn source_offsets(&self) -> BTreeMap<String, Vec<Offset>> {
        let mut offsets = BTreeMap::<_, Vec<_>>::new();
        for (name, topic) in self.logs.copied_topics() {
            let ends =
                topic.partitions.iter().flatten().map(|it| it.offset.max(it.source_offset.unwrap_or(0)));
            offsets.insert(format!("topic {name}"), ends.collect());
        }
        for group in &self.offsets.groups {
            offsets
                .entry(format!("group {}", group.group.escape_debug()))
                .or_default()
                .push(group.offset_sum);
        }
        offsets
    }
}

fn check_partition(partition: Option<&PartitionStatus>) -> Result<(), String> {
    let reason = match partition.ok_or("its leader in this cluster has not answered")? {
        PartitionStatus { problem: Some(problem), .. } => return Err(problem.to_string()),
        PartitionStatus { lag: Some(1..), .. } => "some records are not copied yet",
        PartitionStatus { has_open_transactions: true, .. } => OPEN_TRANSACTION,
        PartitionStatus { is_complete: false, .. } => {
            "the source or min.insync.replicas have not confirmed the end"
        }
        it if it.follows_start && it.source_start > Some(it.log_start) => {
            "its log start has not followed yet"
        }
        _ => return Ok(()),
    };
    Err(reason.to_owned())
}

/// Tracks across the rounds of one planned cutover for how long the source has been unchanged.
#[derive(Debug, Default)]
pub struct Drain {
    accepts_members: bool,
    /// The source's offsets in the last round.
    offsets: BTreeMap<String, Vec<Offset>>,
    /// When each topic and group was last seen to change.
    changed_at: BTreeMap<String, Millis>,
    /// The time at which the first complete round with these offsets ended. `None` if the last round found
    /// something missing.
    quiet_since: Option<Millis>,
}

impl Drain {
    /// Begins a drain. With `accepts_members`, it does not wait for the source's groups to become empty.
    pub fn new(accepts_members: bool) -> Self {
        Self { accepts_members, ..Self::default() }
    }

    /// Evaluates a round that ran from `began` to `ended`.
    ///
    /// # Errors
    /// The reasons why the cutover must wait, one per line, each with the topics or groups that it concerns.
    pub fn evaluate(&mut self, round: &DrainRound, began: Millis, ended: Millis) -> Result<(), String> {
        let mut obstacles = round.obstacles(self.accepts_members);
        let before = std::mem::replace(&mut self.offsets, round.source_offsets());
        let since = if before == self.offsets { self.quiet_since.unwrap_or(ended) } else { ended };
        self.quiet_since = obstacles.is_empty().then_some(since);
        if obstacles.is_empty() && began.since(since) >= QUIET_MS {
            return Ok(());
        }
        // A slow producer changes nothing in most rounds, so earlier changes are named too.
        self.changed_at.retain(|_, at| began.since(*at) < RECENT_MS);
        let changed =
            before.into_iter().filter(|(name, old)| self.offsets.get(name).is_some_and(|new| new != old));
        self.changed_at.extend(changed.map(|(name, _)| (name, ended)));
        obstacles.extend(self.changed_at.keys().map(|name| (CHANGING.to_owned(), name.clone())));
        if obstacles.is_empty() {
            return Err("the source must stay unchanged for a second".to_owned());
        }
        let mut objects = BTreeMap::<_, FirstFew>::new();
        obstacles.into_iter().for_each(|(reason, object)| objects.entry(reason).or_default().push(object));
        let lines = objects.iter().take(MAX_REASONS).map(|(reason, objects)| format!("{objects}: {reason}"));
        Err(Vec::from_iter(lines).join("\n  "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GroupStatus, MirrorProblem, TopicStatus};

    fn ready() -> DrainRound {
        let mut round = DrainRound::default();
        let partitions = vec![Some(PartitionStatus { is_complete: true, ..PartitionStatus::default() })];
        let topic = TopicStatus { state: "MIRRORING".into(), partitions, ..TopicStatus::default() };
        round.logs.topics.insert("t".into(), topic);
        round.offsets.groups.push(GroupStatus {
            group: "g".into(),
            topic: "t".into(),
            ..GroupStatus::default()
        });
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
    fn names_a_topic_when_it_has_changed_in_an_earlier_round() {
        let mut drain = Drain::default();
        let mut later = ready();
        partition(&mut later).offset += 1;
        let rounds = [(ready(), 0), (later.clone(), 400), (later, 800)];
        let reasons =
            rounds.map(|(round, at)| drain.evaluate(&round, Millis(at), Millis(at)).expect_err("early"));
        assert_eq!(reasons.map(|it| it.starts_with("topic t: still changing")), [false, true, true]);
    }

    #[test]
    fn waits_when_anything_is_missing() {
        let obstacles: [fn(&mut DrainRound); 9] = [
            |it| {
                *partition(it) =
                    PartitionStatus { follows_start: true, source_start: Some(1), ..partition(it).clone() }
            },
            |it| partition(it).is_complete = false,
            |it| partition(it).has_open_transactions = true,
            |it| partition(it).problem = Some(MirrorProblem::Recreated),
            |it| it.offsets.groups[0].has_members = true,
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
