//! A property test of a share group whose requests to the share coordinators fail or arrive late.

use ottla_groups::share::{
    AlterShareOffsets, DeleteShareOffsets, DescribeShareGroup, DescribedShareGroup, InitializedPartitions,
    ShareHeartbeat, StartOffsets, StateChange, StateWork,
};
use ottla_types::{ApiError, TopicPartitionId};

use super::*;

/// The start offset of AlterShareGroupOffsets. The group itself never uses it.
const ALTERED: i64 = 7;

#[derive(Clone, Debug)]
enum Step {
    /// The member and a bit mask of its topics. Without topics, the member leaves.
    Join(u8, u8),
    Beats,
    Alter(usize),
    DeleteOffsets(usize),
    /// The share coordinators respond.
    Answer,
    /// The requests time out. They may still arrive.
    TimeOut,
    ArriveLate,
    Restart,
    Other(Move),
}

fn steps() -> impl Strategy<Value = Step> {
    let other = prop_oneof![
        2 => (0usize..2, 1..7).prop_map(|(topic, partitions)| Move::Grow { topic, partitions }),
        1 => (0usize..2).prop_map(Move::DropTopic),
        2 => Just(Move::Delete),
        3 => Just(Move::Refuse),
        6 => prop_oneof![3 => 0i64..3_000, 1 => Just(50_000i64)].prop_map(Move::Pass),
    ];
    prop_oneof![
        5 => (0u8..3, 0u8..4).prop_map(|(member, topics)| Step::Join(member, topics)),
        2 => Just(Step::Beats),
        1 => (0usize..2).prop_map(Step::Alter),
        1 => (0usize..2).prop_map(Step::DeleteOffsets),
        6 => Just(Step::Answer),
        2 => Just(Step::TimeOut),
        2 => Just(Step::ArriveLate),
        1 => Just(Step::Restart),
        7 => other.prop_map(Step::Other),
    ]
}

struct Shares {
    world: World,
    /// The state epoch of each partition that has state.
    stored: BTreeMap<TopicPartitionId, i32>,
    /// Partitions that have been assigned to a member, and whose offsets no client has deleted since.
    used: BTreeSet<TopicPartitionId>,
    late: Vec<(TopicPartitionId, StateChange)>,
}

fn heartbeat(id: Arc<str>, epoch: i32, topics: BTreeSet<Arc<str>>) -> Command {
    let member = MemberHeartbeat { rebalance_timeout_ms: None, ..member(id, epoch, None) };
    ShareHeartbeat { member, topics: Some(Arc::new(topics)) }.command()
}

fn describe(groups: &mut Groups) -> Option<DescribedShareGroup> {
    ask(groups, DescribeShareGroup("g".into())).ok()
}

impl Shares {
    fn assigned(&mut self) -> BTreeSet<TopicPartitionId> {
        let members = describe(&mut self.world.groups).map(|it| it.members).unwrap_or_default();
        members.iter().flat_map(|it| it.current.assigned.keys().copied()).collect()
    }

    /// Acts as Kafka's share coordinator.
    fn store(&mut self, tp: TopicPartitionId, change: StateChange) -> Result<(), ApiError> {
        match change {
            StateChange::Initialize { state_epoch, start } => {
                let stored = self.stored.get(&tp).copied();
                if stored.is_some_and(|stored| stored > state_epoch) {
                    return Err(ErrorCode::FENCED_STATE_EPOCH.into());
                }
                let is_used = self.used.contains(&tp);
                assert!(!is_used || (start == ALTERED && stored < Some(state_epoch)), "{tp:?} was reset");
                self.stored.insert(tp, state_epoch);
            }
            StateChange::Delete => {
                self.stored.remove(&tp);
            }
        }
        assert!(!self.assigned().contains(&tp), "{tp:?} was changed while a member had it");
        Ok(())
    }

    fn take_work(&mut self) -> Vec<StateWork> {
        let state =
            |work: Work| if let Work::State(work) = work { work } else { unreachable!("the group is small") };
        self.world.work.drain(..).map(state).collect()
    }

    fn delay(&mut self, work: &StateWork) {
        let creates =
            |it: &StateChange| matches!(it, StateChange::Initialize { start, .. } if *start != ALTERED);
        self.late.extend(work.changes.clone().into_iter().filter(|(_, change)| creates(change)));
    }

    fn answer(&mut self, times_out: bool) {
        for work in self.take_work() {
            if times_out {
                self.delay(&work);
            }
            let mut errors = BTreeMap::new();
            for (&tp, &change) in &work.changes {
                let timeout = ApiError::from(ErrorCode::COORDINATOR_NOT_AVAILABLE);
                let result = if times_out { Err(timeout) } else { self.store(tp, change) };
                errors.extend(result.err().map(|error| (tp, error)));
            }
            self.world.submit([work.done(errors)]);
        }
    }

    fn play(&mut self, step: Step) {
        let image = self.world.cluster.image.clone();
        let commands = match step {
            Step::Join(number, bits) => {
                let topics = (0..2usize).filter(|bit| bits & (1 << bit) != 0).map(|bit| TOPICS[bit].into());
                vec![heartbeat(format!("m{number}").into(), if bits == 0 { -1 } else { 0 }, topics.collect())]
            }
            Step::Beats => {
                let members = describe(&mut self.world.groups).into_iter().flat_map(|it| it.members);
                members
                    .map(|it| heartbeat(it.id, it.current.epoch, BTreeSet::clone(&it.metadata.details)))
                    .collect()
            }
            Step::Alter(topic) => {
                let topics = image.topic(TOPICS[topic]).into_iter();
                let topics = topics.map(|it| {
                    (it.id, StartOffsets { name: it.name.clone(), partitions: [(0, ALTERED)].into() })
                });
                vec![AlterShareOffsets { group_id: "g".into(), topics: topics.collect() }.command()]
            }
            Step::DeleteOffsets(topic) => {
                let topics = image.topic(TOPICS[topic]).into_iter().map(|it| it.id).collect();
                vec![DeleteShareOffsets { group_id: "g".into(), topics }.command()]
            }
            Step::Answer => return self.answer(false),
            Step::TimeOut => return self.answer(true),
            Step::ArriveLate => {
                for (tp, change) in std::mem::take(&mut self.late) {
                    // The sender does not wait for the result.
                    let _ = self.store(tp, change);
                }
                return;
            }
            Step::Restart => {
                self.take_work().iter().for_each(|work| self.delay(work));
                return self.world.play(Move::Restart);
            }
            Step::Other(other) => return self.world.play(other),
        };
        self.world.submit(commands);
    }

    fn check(&mut self, point: prop::sample::Index, purges: bool) {
        let picture =
            |groups: &mut Groups| (describe(groups), ask(groups, InitializedPartitions("g".into())));
        let (group, initialized) = picture(&mut self.world.groups);
        if group.is_none() {
            // A deleted group has no epoch that could fence its late requests, so drop them.
            self.late.clear();
        }
        if group.as_ref().is_none_or(|it| it.members.is_empty()) {
            self.used.retain(|tp| initialized.contains_key(&tp.topic));
        }
        let assigned = self.assigned();
        assert!(assigned.iter().all(|tp| self.stored.contains_key(tp)), "a partition has no state");
        self.used.extend(assigned);
        let log = compacted(&self.world.log, point.index(self.world.log.len() + 1), purges);
        assert_eq!(picture(&mut World::load(&self.world.cluster, &log)), (group, initialized));
    }

    /// Repeats the step for long enough to outlast the backoff after several failed jobs.
    fn settle(&mut self, step: &Step) {
        self.world.refuses = false;
        for _ in 0..12 {
            for step in [step.clone(), Step::Answer, Step::Other(Move::Pass(30_000))] {
                self.play(step);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn keeps_used_state_when_requests_fail_or_come_late(
        steps in prop::collection::vec((steps(), any::<prop::sample::Index>(), any::<bool>()), 1..50),
    ) {
        let mut shares =
            Shares { world: World::new(), stored: BTreeMap::new(), used: BTreeSet::new(), late: Vec::new() };
        for (step, point, purges) in steps {
            shares.play(step);
            shares.check(point, purges);
        }
        shares.settle(&Step::Beats);
        let members = describe(&mut shares.world.groups).map(|it| it.members).unwrap_or_default();
        let image = shares.world.cluster.image.clone();
        let is_read = |name: &str| members.iter().any(|it| it.metadata.details.contains(name));
        let read = image.topics.iter().filter(|topic| is_read(&topic.name));
        prop_assert_eq!(shares.assigned().len(), read.map(|topic| topic.partitions.len()).sum::<usize>());
        // The members time out. Then the group can be deleted, and every key gets its tombstone.
        shares.used.clear();
        shares.settle(&Step::Other(Move::Delete));
        prop_assert!(shares.world.groups.is_empty() && shares.world.groups.deadline().is_none());
        prop_assert_eq!(compacted(&shares.world.log, shares.world.log.len(), true), []);
    }
}
