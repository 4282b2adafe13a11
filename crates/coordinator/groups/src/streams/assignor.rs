//! The sticky assignor of Streams groups.
//!
//! A task has one active copy and, if it is stateful, possibly standby copies. Moving a stateful task means
//! restoring its state, so the assignor prefers members that held the task before, as far as an even load
//! allows. It places the active copies of stateful tasks first, then those of stateless tasks, and finally
//! the standby copies.

mod active;
mod loads;
mod standby;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use self::loads::Loads;
use super::{AssignorSettings, ConfiguredTopology, Role, Streams, Task, TaskOffsets};
use crate::modern::MemberView;

/// One task and the members that get its copies. Members are identified by their index.
struct Placement<'a> {
    subtopology: &'a Arc<str>,
    partition: i32,
    is_stateful: bool,
    /// The members that held the task before, best candidate first.
    previous_holders: Vec<PreviousHolder>,
    /// The member with the active copy, and then those with standby copies.
    copies: Vec<usize>,
}

/// A member that held a task before, so that its process probably still has the task's state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PreviousHolder {
    source: HolderKind,
    /// The changelog offset that the member has reported for the task.
    offset: Reverse<Option<i64>>,
    member: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum HolderKind {
    /// The member had the active copy in the previous target assignment.
    LastActive,
    /// The member had a standby or warm-up copy in the previous target assignment.
    LastStandby,
    /// The member still holds a copy from an older target assignment, or has reported an offset for the task.
    State,
}

/// Returns the tasks of each member. `topology` must be ready, and `members` must be sorted by id. Their
/// previous target assignments may overlap or contain tasks that no longer exist. `offsets` has the task
/// offsets that the members have reported, by member id.
pub(crate) fn assign(
    members: &[MemberView<Streams>],
    topology: &ConfiguredTopology,
    settings: &AssignorSettings,
    offsets: &BTreeMap<Arc<str>, TaskOffsets>,
) -> Vec<BTreeSet<Task>> {
    debug_assert!(members.is_sorted_by_key(|member| &member.id), "the members are sorted by id");
    if members.is_empty() {
        return Vec::new();
    }
    let mut tasks = list_tasks(topology);
    add_previous_holders(&mut tasks, members, offsets);
    let mut loads = Loads::new(members, &settings.rack_aware_tags);
    let (mut stateful, mut stateless): (Vec<_>, Vec<_>) =
        tasks.into_iter().partition(|task| task.is_stateful);
    active::place(&mut stateful, &mut loads);
    active::place(&mut stateless, &mut loads);
    standby::place(&mut stateful, &mut loads, usize::try_from(settings.standby_replicas).unwrap_or(0));

    let mut targets = vec![BTreeSet::new(); members.len()];
    for task in stateful.iter().chain(&stateless) {
        for (copy, &member) in task.copies.iter().enumerate() {
            let role = if copy == 0 { Role::Active } else { Role::Standby };
            targets[member].insert(Task::new(role, task.subtopology, task.partition));
        }
    }
    targets
}

/// Returns all tasks, sorted by subtopology and partition.
fn list_tasks(topology: &ConfiguredTopology) -> Vec<Placement<'_>> {
    let mut tasks = Vec::new();
    for (subtopology, configured) in &topology.subtopologies {
        let is_stateful = !configured.topics.changelog_topics.is_empty();
        for partition in 0..configured.tasks {
            tasks.push(Placement {
                subtopology,
                partition,
                is_stateful,
                previous_holders: Vec::new(),
                copies: Vec::new(),
            });
        }
    }
    tasks
}

/// Records for each task the members that held it before. `tasks` must be sorted.
fn add_previous_holders(
    tasks: &mut [Placement<'_>],
    members: &[MemberView<Streams>],
    offsets: &BTreeMap<Arc<str>, TaskOffsets>,
) {
    debug_assert!(tasks.is_sorted_by_key(|task| (task.subtopology, task.partition)), "the tasks are sorted");
    for (member, view) in members.iter().enumerate() {
        let reported = offsets.get(&view.id).map(|it| &*it.offsets);
        let mut add = |source: HolderKind, subtopology: &Arc<str>, partition: i32| {
            let found =
                tasks.binary_search_by(|it| (it.subtopology, it.partition).cmp(&(subtopology, partition)));
            if let Ok(at) = found {
                let offset = reported.and_then(|it| it.get(&(subtopology.clone(), partition))).copied();
                tasks[at].previous_holders.push(PreviousHolder { source, offset: Reverse(offset), member });
            }
        };
        for task in view.target.iter() {
            let source =
                if task.role == Role::Active { HolderKind::LastActive } else { HolderKind::LastStandby };
            add(source, &task.subtopology, task.partition);
        }
        let held = view.current.assigned.keys().chain(view.current.revoking.keys());
        for task in held.filter(|task| !view.target.contains(*task)) {
            add(HolderKind::State, &task.subtopology, task.partition);
        }
        for (subtopology, partition) in reported.into_iter().flat_map(|it| it.keys()) {
            add(HolderKind::State, subtopology, *partition);
        }
    }
    for task in tasks {
        task.previous_holders.sort_unstable();
    }
}

#[cfg(test)]
mod tests;
