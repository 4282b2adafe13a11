//! The sticky assignor of Streams groups.
//!
//! It places the active copies of stateful tasks, then those of stateless tasks, then the standby copies.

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

/// One task, and the members that get its copies. Members are indexes.
struct Placement<'a> {
    subtopology: &'a Arc<str>,
    partition: i32,
    is_stateful: bool,
    /// The members that have had the task, best first.
    hints: Vec<Hint>,
    /// The member with the active copy, and then those with standby copies.
    copies: Vec<usize>,
}

/// A member that has had a task. Its process probably still has the state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Hint {
    source: Source,
    /// The position that the member has reported.
    offset: Reverse<Option<i64>>,
    member: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// The last target has the active copy.
    LastActive,
    /// The last target has another copy.
    LastStandby,
    /// The member still has a copy of an older target, or has reported an offset.
    State,
}

/// Returns the tasks of each member. `topology` is ready, and `members` are sorted by id. Their last targets
/// may overlap, or have tasks that are gone. `offsets` has the reports of members, by member id.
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
    add_hints(&mut tasks, members, offsets);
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
            targets[member].insert(Task {
                role,
                subtopology: task.subtopology.clone(),
                partition: task.partition,
            });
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
                hints: Vec::new(),
                copies: Vec::new(),
            });
        }
    }
    tasks
}

/// Notes at each task the members that have had it. `tasks` are sorted.
fn add_hints(
    tasks: &mut [Placement<'_>],
    members: &[MemberView<Streams>],
    offsets: &BTreeMap<Arc<str>, TaskOffsets>,
) {
    debug_assert!(tasks.is_sorted_by_key(|task| (task.subtopology, task.partition)), "the tasks are sorted");
    for (member, view) in members.iter().enumerate() {
        let reported = offsets.get(&view.id).map(|it| &*it.offsets);
        let mut add = |source: Source, subtopology: &Arc<str>, partition: i32| {
            let found =
                tasks.binary_search_by(|it| (it.subtopology, it.partition).cmp(&(subtopology, partition)));
            if let Ok(at) = found {
                let offset = reported.and_then(|it| it.get(&(subtopology.clone(), partition))).copied();
                tasks[at].hints.push(Hint { source, offset: Reverse(offset), member });
            }
        };
        for task in view.target.iter() {
            let source = if task.role == Role::Active { Source::LastActive } else { Source::LastStandby };
            add(source, &task.subtopology, task.partition);
        }
        let held = view.current.assigned.keys().chain(view.current.revoking.keys());
        for task in held.filter(|task| !view.target.contains(*task)) {
            add(Source::State, &task.subtopology, task.partition);
        }
        for (subtopology, partition) in reported.into_iter().flat_map(|it| it.keys()) {
            add(Source::State, subtopology, *partition);
        }
    }
    for task in tasks {
        task.hints.sort_unstable();
    }
}

#[cfg(test)]
mod tests;
