//! Chooses the member that runs each task of a Streams group as its active copy.
//!
//! The assignor calls [`place`] for the stateful tasks and then for the stateless ones. The members' task
//! counts (their *loads*) must end up differing by at most one, which gives each member a [`Quota`]. Within
//! that limit, tasks should stay where their state is:
//!
//! 1. Each task provisionally stays with its owner in the previous target assignment. The number of tasks by
//!    which a member exceeds its quota is its *surplus*.
//! 2. A task that has no owner, or whose owner has a surplus, moves to a member below its quota whose process
//!    already has the task's state, for example from a standby copy.
//! 3. Members that still have a surplus give up that many tasks.
//! 4. Each task without an owner goes to the least loaded member.
//!
//! Members are identified by their index, and a task's owner is the first entry of its `copies`.

use std::cmp::Reverse;

use ottla_types::SharedSort;

use super::{HolderKind, Loads, Placement};

/// The number of tasks that members end up with, which differs by at most one between any two members.
struct Quota {
    /// Every member gets this number of tasks.
    base: usize,
    /// Number of members that may still get one more.
    extras: usize,
}

impl Quota {
    /// Returns the quota for placing `tasks` more tasks. The current loads must differ by at most one.
    fn new(loads: &Loads, tasks: usize) -> Self {
        let members = loads.all();
        let total = tasks + members.iter().map(|load| load.tasks).sum::<usize>();
        let base = total / members.len();
        debug_assert!(members.iter().all(|load| load.tasks <= base + 1), "no load exceeds the quota");
        Self { base, extras: total % members.len() - members.iter().filter(|load| load.tasks > base).count() }
    }

    /// Adds a task to the member's load if the quota allows it, and returns whether it did.
    fn try_add_task(&mut self, loads: &mut Loads, member: usize) -> bool {
        let tasks = loads.load_of(member).tasks;
        if tasks == self.base && self.extras > 0 {
            self.extras -= 1;
        } else if tasks >= self.base {
            return false;
        }
        loads.add_task(member);
        true
    }
}

/// Gives each task one owner, moving as few tasks as an even load allows. The group must not be empty.
pub(super) fn place(tasks: &mut [Placement<'_>], loads: &mut Loads) {
    let mut quota = Quota::new(loads, tasks.len());
    // The number of tasks that each member has above its quota. The steps below choose which ones move.
    let mut surplus = vec![0_usize; loads.all().len()];
    for task in tasks.iter_mut() {
        // Step 1. The task stays with its previous owner, and counts as surplus if the owner's quota is used
        // up.
        if let Some(holder) =
            task.previous_holders.first().filter(|holder| holder.source == HolderKind::LastActive)
        {
            task.copies.push(holder.member);
            surplus[holder.member] += usize::from(!quota.try_add_task(loads, holder.member));
        }
    }
    // Step 2. Tasks without an owner come first. The others follow by descending partition number, so that an
    // owner loses some tasks of each subtopology instead of all tasks of one.
    let mut order: Vec<usize> = (0..tasks.len()).collect();
    order.shared_sort_by_key(|&index| (tasks[index].copies.len(), Reverse(tasks[index].partition)));

    for &index in &order {
        let task = &mut tasks[index];
        if task.copies.first().is_none_or(|&owner| surplus[owner] > 0)
            && let Some(member) = assign_to_process_with_state(task, &mut quota, loads)
        {
            if let Some(owner) = task.copies.pop() {
                surplus[owner] -= 1;
            }
            task.copies.push(member);
        }
    }
    for &index in &order {
        // Step 3. An owner that still has a surplus gives up the task.
        if let Some(owner) = tasks[index].copies.pop_if(|owner| surplus[*owner] > 0) {
            surplus[owner] -= 1;
        }
    }
    // Step 4. The quota needs no check, because the least loaded member is below it while tasks are left.
    for task in tasks.iter_mut().filter(|task| task.copies.is_empty()) {
        let Some(member) = loads.least_loaded() else { return };
        loads.add_task(member);
        task.copies.push(member);
    }
}

/// Finds a member that is below its quota and whose process has the task's state, adds the task to its load,
/// and returns it.
fn assign_to_process_with_state(task: &Placement<'_>, quota: &mut Quota, loads: &mut Loads) -> Option<usize> {
    task.previous_holders.iter().find_map(|holder| {
        let members = [holder.member, loads.least_loaded_in_process_of(holder.member)];
        members.into_iter().find(|&member| quota.try_add_task(loads, member))
    })
}
