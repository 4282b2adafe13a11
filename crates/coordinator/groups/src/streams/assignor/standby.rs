//! Chooses the members of a Streams group that keep the standby copies of stateful tasks, after the active
//! copies have been placed.
//!
//! A process holds at most one copy of a task. The copies should also differ in their *rack-aware tags*
//! (client tags such as the availability zone), and the members' task counts should be even:
//!
//! 1. Copies go to members that already have the task's state: first to its previous standbys, then to its
//!    previous active owner, and then to other members with local state.
//! 2. Each remaining copy goes to the member that shares the fewest tag values with the task's other copies,
//!    and among those to the one with the fewest tasks.
//! 3. The result is improved in rounds, until no copy moves. A copy moves to a member that shares fewer tag
//!    values with the other copies or, if that number is equal, to one that has at least two tasks fewer.

use std::collections::BinaryHeap;

use super::{HolderKind, Loads, Placement};

/// Maximum number of rounds, each of which visits every standby copy. Loads may remain uneven if the limit is
/// reached.
const MAX_ROUNDS: usize = 32;

struct Standbys<'a, 'b> {
    tasks: &'a mut [Placement<'b>],
    loads: &'a mut Loads,
    /// The standby copies of each member, as indexes into `tasks`. The last one is the first to be moved.
    held: Vec<Vec<usize>>,
}

/// Adds `replicas` standby copies to each task, but at most one per other process. The active copies must
/// already be placed.
pub(super) fn place(tasks: &mut [Placement<'_>], loads: &mut Loads, replicas: usize) {
    let copies = loads.process_count().min(replicas + 1);
    let held = vec![Vec::new(); loads.all().len()];
    let mut standbys = Standbys { tasks, loads, held };
    for source in [HolderKind::LastStandby, HolderKind::LastActive, HolderKind::State] {
        standbys.place_on_previous_holders(source, copies);
    }
    standbys.place_missing_copies(copies);
    for _ in 0..MAX_ROUNDS {
        if !standbys.improve() {
            break;
        }
    }
}

impl Standbys<'_, '_> {
    fn add(&mut self, task: usize, member: usize) {
        self.tasks[task].copies.push(member);
        self.held[member].push(task);
        self.loads.add_task(member);
    }

    /// Gives copies to the previous holders of the kind `source`, until each task has `copies` copies.
    fn place_on_previous_holders(&mut self, source: HolderKind, copies: usize) {
        for task in 0..self.tasks.len() {
            for at in 0..self.tasks[task].previous_holders.len() {
                let holder = self.tasks[task].previous_holders[at];
                let placed = &self.tasks[task].copies;
                if holder.source == source
                    && placed.len() < copies
                    && self.loads.process_has_no_copy(holder.member, placed)
                {
                    self.add(task, holder.member);
                }
            }
        }
    }

    /// Gives the missing copies to the best members.
    fn place_missing_copies(&mut self, copies: usize) {
        for task in 0..self.tasks.len() {
            while self.tasks[task].copies.len() < copies
                && let Some(best) = self.loads.best_for_copy(&self.tasks[task].copies)
            {
                self.add(task, best.load.member);
            }
        }
    }

    /// Tries to move each copy once. True if a copy has moved.
    fn improve(&mut self) -> bool {
        let mut has_moved = false;
        let mut untried: Vec<usize> = self.held.iter().map(Vec::len).collect();
        // Start with the busiest member, because otherwise a member could give away copies and later have to
        // take some back.
        let mut givers: BinaryHeap<_> = self.loads.all().iter().copied().collect();
        while let Some(giver) = givers.pop() {
            let member = giver.member;
            while untried[member] > 0 {
                untried[member] -= 1;
                if self.try_move(member, untried[member]) {
                    has_moved = true;
                    givers.push(self.loads.load_of(member));
                    break;
                }
            }
        }
        has_moved
    }

    /// Moves the member's copy at this position, if another member is better. True if the copy has moved.
    fn try_move(&mut self, member: usize, position: usize) -> bool {
        let task = self.held[member][position];
        let others: Vec<usize> = self.tasks[task].copies.iter().copied().filter(|&it| it != member).collect();
        let Some(best) = self.loads.best_for_copy(&others) else { return false };
        let present = (self.loads.shared_tags(member, &others), self.loads.load_of(member).tasks);
        // Shared tags are compared first, and then the load that each member has with this copy.
        if (best.shared_tags, best.load.tasks + 1) >= present {
            return false;
        }
        self.tasks[task].copies = others;
        self.held[member].swap_remove(position);
        self.loads.remove_task(member);
        self.add(task, best.load.member);
        true
    }
}
