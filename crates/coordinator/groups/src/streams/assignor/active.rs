//! Places the active copies of tasks.

use std::cmp::Reverse;

use ottla_types::SharedSort;

use super::{Loads, Placement, Source};

/// The loads that members have in the end. They differ by at most one.
struct Quota {
    /// Every member gets this number of tasks.
    base: usize,
    /// Number of members that may still get one more.
    extras: usize,
}

impl Quota {
    /// Returns the quota for further tasks. The present loads differ by at most one.
    fn new(loads: &Loads, tasks: usize) -> Self {
        let members = loads.all();
        let total = tasks + members.iter().map(|load| load.tasks).sum::<usize>();
        let base = total / members.len();
        debug_assert!(members.iter().all(|load| load.tasks <= base + 1), "no load exceeds the quota");
        Self { base, extras: total % members.len() - members.iter().filter(|load| load.tasks > base).count() }
    }

    /// Counts a task for the member, if the member has room. True if it has.
    fn take(&mut self, loads: &mut Loads, member: usize) -> bool {
        let tasks = loads.of(member).tasks;
        if tasks == self.base && self.extras > 0 {
            self.extras -= 1;
        } else if tasks >= self.base {
            return false;
        }
        loads.add_task(member);
        true
    }
}

/// Gives each task one owner, and moves as few tasks as even loads allow. The group has members.
pub(super) fn place(tasks: &mut [Placement<'_>], loads: &mut Loads) {
    let mut quota = Quota::new(loads, tasks.len());
    // The number of tasks that each member must give up. The later steps choose them.
    let mut surplus = vec![0_usize; loads.all().len()];
    for task in tasks.iter_mut() {
        if let Some(hint) = task.hints.first().filter(|hint| hint.source == Source::LastActive) {
            task.copies.push(hint.member);
            surplus[hint.member] += usize::from(!quota.take(loads, hint.member));
        }
    }
    // Tasks without an owner choose first. High partitions follow, so owners give up a part of each
    // subtopology.
    let mut order: Vec<usize> = (0..tasks.len()).collect();
    order.shared_sort_by_key(|&index| (tasks[index].copies.len(), Reverse(tasks[index].partition)));

    for &index in &order {
        let task = &mut tasks[index];
        if task.copies.first().is_none_or(|&owner| surplus[owner] > 0)
            && let Some(member) = take_near_state(task, &mut quota, loads)
        {
            if let Some(owner) = task.copies.pop() {
                surplus[owner] -= 1;
            }
            task.copies.push(member);
        }
    }
    for &index in &order {
        if let Some(owner) = tasks[index].copies.pop_if(|owner| surplus[*owner] > 0) {
            surplus[owner] -= 1;
        }
    }
    // The lowest load is within the quota while tasks are left.
    for task in tasks.iter_mut().filter(|task| task.copies.is_empty()) {
        let Some(member) = loads.least_loaded() else { return };
        loads.add_task(member);
        task.copies.push(member);
    }
}

/// Counts the task for a member with room whose process has the task's state. Returns that member.
fn take_near_state(task: &Placement<'_>, quota: &mut Quota, loads: &mut Loads) -> Option<usize> {
    task.hints.iter().find_map(|hint| {
        let members = [hint.member, loads.least_loaded_beside(hint.member)];
        members.into_iter().find(|&member| quota.take(loads, member))
    })
}
