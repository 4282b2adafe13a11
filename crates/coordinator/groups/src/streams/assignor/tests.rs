//! Tests of the sticky assignor.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use proptest::{collection::vec, prelude::*};

use super::assign;
use crate::{
    modern::{MemberMetadata, MemberView},
    streams::{
        AssignorSettings, ConfiguredSubtopology, ConfiguredTopology, OffsetsByTask, Process, Role, Streams,
        Subtopology, Task, TaskOffsets, TopicInfo,
    },
};

type Target = BTreeSet<Task>;

/// Subtopology ids. The first two are stateful, and the last one is not part of any topology.
const IDS: [&str; 5] = ["0", "1", "2", "3", "gone"];
const ROLES: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];

#[derive(Clone, Debug)]
struct Group {
    members: Vec<MemberView<Streams>>,
    topology: ConfiguredTopology,
    settings: AssignorSettings,
    offsets: BTreeMap<Arc<str>, TaskOffsets>,
}

fn task(role: Role, subtopology: usize, partition: i32) -> Task {
    Task { role, subtopology: IDS[subtopology].into(), partition }
}

fn active(partitions: &[i32]) -> Target {
    partitions.iter().map(|&partition| task(Role::Active, 0, partition)).collect()
}

fn is_stateful(task: &Task) -> bool {
    matches!(&*task.subtopology, "0" | "1")
}

fn is_stateful_active(task: &Task) -> bool {
    task.role == Role::Active && is_stateful(task)
}

fn member(number: usize, process: usize) -> MemberView<Streams> {
    let tag = |key: &str, value: usize| -> (Arc<str>, Arc<str>) { (key.into(), value.to_string().into()) };
    let tags = Arc::new(BTreeMap::from([tag("zone", process % 3), tag("site", process % 2)]));
    let details = Process { process_id: process.to_string().into(), tags, ..Process::default() };
    let metadata = Arc::new(MemberMetadata::<Streams> { details, ..MemberMetadata::default() });
    MemberView {
        id: format!("{number:04}").into(),
        metadata,
        current: Arc::default(),
        target: Arc::default(),
    }
}

impl Group {
    /// Returns a group of new members in these processes, whose subtopologies have these numbers of tasks.
    fn new(processes: &[usize], counts: &[i32]) -> Self {
        let mut topology = ConfiguredTopology::default();
        for (number, &tasks) in counts.iter().enumerate() {
            let changelog_topics = vec![TopicInfo::default(); usize::from(number < 2)];
            let topics = Subtopology { changelog_topics, ..Subtopology::default() };
            topology.subtopologies.insert(IDS[number].into(), ConfiguredSubtopology { tasks, topics });
        }
        let members =
            processes.iter().enumerate().map(|(number, &process)| member(number, process)).collect();
        Self { members, topology, settings: AssignorSettings::default(), offsets: BTreeMap::new() }
    }

    fn assign(&self) -> Vec<Target> {
        assign(&self.members, &self.topology, &self.settings, &self.offsets)
    }

    fn remember(&mut self, targets: &[Target]) {
        for (member, target) in self.members.iter_mut().zip(targets) {
            member.target = Arc::new(target.clone());
        }
    }

    /// Reports an offset for a task of the first subtopology.
    fn report(&mut self, member: usize, partition: i32, offset: i64) {
        let offsets = Arc::new(OffsetsByTask::from([((IDS[0].into(), partition), offset)]));
        self.offsets
            .insert(self.members[member].id.clone(), TaskOffsets { offsets, ..TaskOffsets::default() });
    }

    fn process(&self, member: usize) -> &str {
        &self.members[member].metadata.details.process_id
    }

    /// Returns the number of distinct values that these members have for a tag.
    fn spread(&self, members: &[usize], tag: &str) -> usize {
        let values = members.iter().map(|&member| self.members[member].metadata.details.tags.get(tag));
        values.collect::<BTreeSet<_>>().len()
    }

    /// Asserts that each task has one owner and all possible standby copies, each in another process.
    fn assert_complete(&self, targets: &[Target]) {
        let copies = copies(targets);
        let mut owned: Vec<&Task> = targets.iter().flatten().filter(|it| it.role == Role::Active).collect();
        owned.sort();
        let mut wanted = Vec::new();
        for (number, subtopology) in self.topology.subtopologies.values().enumerate() {
            wanted.extend((0..subtopology.tasks).map(|partition| task(Role::Active, number, partition)));
        }
        assert!(owned.into_iter().eq(&wanted), "each task has one owner");
        assert!(copies.keys().eq(&wanted), "only existing tasks have copies");
        assert!(targets.iter().flatten().all(|it| it.role != Role::Warmup));
        let processes: BTreeSet<&str> = (0..targets.len()).map(|member| self.process(member)).collect();
        let possible = processes.len().min(self.settings.standby_replicas as usize + 1);
        for (task, members) in &copies {
            let distinct: BTreeSet<&str> = members.iter().map(|&member| self.process(member)).collect();
            assert_eq!(members.len(), if is_stateful(task) { possible } else { 1 }, "copies of {task:?}");
            assert_eq!(distinct.len(), members.len(), "processes of {task:?}");
        }
    }

    /// Asserts that no standby copy could move to a member with at least two tasks fewer.
    fn assert_standbys_even(&self, targets: &[Target]) {
        let copies = copies(targets);
        for (giver, target) in targets.iter().enumerate() {
            for standby in target.iter().filter(|it| it.role == Role::Standby) {
                let members = &copies[&Task { role: Role::Active, ..standby.clone() }];
                for (taker, other) in targets.iter().enumerate() {
                    let is_taken =
                        members.iter().any(|&it| it != giver && self.process(it) == self.process(taker));
                    assert!(is_taken || target.len() <= other.len() + 1, "{standby:?} could move");
                }
            }
        }
    }
}

/// Returns the members that have a copy, by active task.
fn copies(targets: &[Target]) -> BTreeMap<Task, Vec<usize>> {
    let mut copies: BTreeMap<Task, Vec<usize>> = BTreeMap::new();
    for (member, target) in targets.iter().enumerate() {
        for task in target {
            copies.entry(Task { role: Role::Active, ..task.clone() }).or_default().push(member);
        }
    }
    copies
}

fn assert_actives_even(targets: &[Target]) {
    let assert_even = |counts: BTreeSet<usize>| {
        assert!(counts.first().zip(counts.last()).is_some_and(|(low, high)| high - low <= 1), "{counts:?}");
    };
    assert_even(
        targets.iter().map(|tasks| tasks.iter().filter(|it| it.role == Role::Active).count()).collect(),
    );
    assert_even(
        targets.iter().map(|tasks| tasks.iter().filter(|it| is_stateful_active(it)).count()).collect(),
    );
}

/// Generates groups whose previous target assignments overlap and contain tasks that no longer exist.
fn any_group() -> impl Strategy<Value = Group> {
    let previous = vec((0..3_usize, 0..5_usize, -1..8_i32), 0..25);
    let members = vec((0..7_usize, previous, 0..8_i32), 1..9);
    (members, vec(0..8_i32, 4), 0..4_i32).prop_map(|(members, counts, standby_replicas)| {
        let processes: Vec<usize> = members.iter().map(|it| it.0).collect();
        let mut group = Group::new(&processes, &counts);
        group.settings.standby_replicas = standby_replicas;
        for (number, (_, previous, reported)) in members.into_iter().enumerate() {
            let tasks = previous.into_iter().map(|(role, id, partition)| task(ROLES[role], id, partition));
            group.members[number].target = Arc::new(tasks.collect());
            group.report(number, reported, 1);
        }
        group
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn is_complete_even_and_stable_for_any_group(mut group in any_group()) {
        let targets = group.assign();
        group.assert_complete(&targets);
        assert_actives_even(&targets);
        group.assert_standbys_even(&targets);
        group.remember(&targets);
        prop_assert_eq!(group.assign(), targets);
    }

    #[test]
    fn spreads_copies_over_zones_when_a_tag_is_set(mut group in any_group()) {
        group.settings.rack_aware_tags = vec!["zone".into(), "unknown".into()];
        let targets = group.assign();
        group.assert_complete(&targets);
        let zones = group.spread(&(0..targets.len()).collect::<Vec<_>>(), "zone");
        for members in copies(&targets).values() {
            prop_assert_eq!(group.spread(members, "zone"), zones.min(members.len()));
        }
        group.remember(&targets);
        prop_assert_eq!(group.assign(), targets);
    }

    #[test]
    fn moves_fewest_stateful_tasks_for_any_last_owners(
        processes in vec(0..4_usize, 1..7),
        owners in vec((0..8_usize, 0..8_usize), 1..25),
    ) {
        let mut group = Group::new(&processes, &[owners.len() as i32, 0, 3]);
        let mut before = vec![Target::new(); processes.len()];
        for (partition, &(one, other)) in owners.iter().enumerate() {
            // Taking the minimum skews the previous assignment towards the first members.
            if let Some(target) = before.get_mut(one.min(other)) {
                target.insert(task(Role::Active, 0, partition as i32));
            }
        }
        group.remember(&before);
        let targets = group.assign();
        let kept: usize = targets.iter().zip(&before).map(|(new, old)| new.intersection(old).count()).sum();
        let share = owners.len() / before.len();
        let extras = owners.len() % before.len();
        let within_share: usize = before.iter().map(|old| old.len().min(share)).sum();
        let above_share = before.iter().filter(|old| old.len() > share).count();
        prop_assert_eq!(kept, within_share + above_share.min(extras));
    }
}

#[test]
fn promotes_standby_when_the_owner_is_gone() {
    let mut group = Group::new(&[0, 1], &[2]);
    group.remember(&[Target::from([task(Role::Standby, 0, 1)]), Target::from([task(Role::Standby, 0, 0)])]);
    assert_eq!(group.assign(), [active(&[1]), active(&[0])]);
}

#[test]
fn prefers_highest_offset_when_members_report_state() {
    let mut group = Group::new(&[0, 1], &[2]);
    group.report(0, 0, 10);
    group.report(1, 0, 20);
    assert_eq!(group.assign(), [active(&[1]), active(&[0])]);
}

#[test]
fn gives_up_the_task_whose_state_a_new_member_has() {
    let mut group = Group::new(&[0, 1], &[3]);
    group.remember(&[active(&[0, 1, 2])]);
    group.report(1, 0, 10);
    assert_eq!(group.assign(), [active(&[1, 2]), active(&[0])]);
}

#[test]
fn keeps_task_in_its_process_when_a_thread_has_room() {
    // The second member has capacity, but it is another member of its process that reported the state.
    let mut group = Group::new(&[0, 1, 1], &[3]);
    group.remember(&[Target::new(), Target::new(), active(&[2])]);
    group.report(2, 0, 10);
    assert_eq!(group.assign(), [active(&[1]), active(&[0]), active(&[2])]);
}

#[test]
fn uses_all_processes_when_members_outnumber_tasks() {
    let targets = Group::new(&[0, 0, 1, 1], &[2]).assign();
    assert_eq!(targets, [active(&[0]), Target::new(), active(&[1]), Target::new()]);
}

#[test]
fn only_takes_copies_away_when_a_member_joins() {
    let mut group = Group::new(&[0, 1, 2], &[12]);
    group.settings.standby_replicas = 1;
    let before = group.assign();
    group.remember(&before);
    group.members.push(member(3, 3));
    let targets = group.assign();
    assert!(targets.iter().all(|target| target.len() == 6), "{targets:?}");
    assert!(targets.iter().zip(&before).all(|(new, old)| new.is_subset(old)), "{targets:?}");
}

#[test]
fn spreads_over_both_tags_when_the_group_is_large() {
    let processes: Vec<usize> = (0..600).map(|member| member / 2).collect();
    let mut group = Group::new(&processes, &[1000, 1000, 500]);
    group.settings =
        AssignorSettings { standby_replicas: 1, rack_aware_tags: vec!["zone".into(), "site".into()] };
    let targets = group.assign();
    group.assert_complete(&targets);
    assert_actives_even(&targets);
    for members in copies(&targets).values() {
        assert_eq!([group.spread(members, "zone"), group.spread(members, "site")], [members.len(); 2]);
    }
}
