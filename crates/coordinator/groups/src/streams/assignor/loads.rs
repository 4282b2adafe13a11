//! Tracks the *load* of each member of a Streams group, which is its number of tasks, while the assignor
//! places the tasks one by one.
//!
//! For each task, the assignor needs the least loaded member. For a standby copy, it needs one in a process
//! that has no other copy of the task, and preferably with different values of the *rack-aware tags*, the
//! client tags that `streams.rack.aware.assignment.tags` names. To find that member without scanning all
//! members, [`Loads`] keeps three levels of sets that are sorted by load:
//!
//! 1. Each process (an instance of the application) has the loads of its members.
//! 2. Each *zone* (the processes with equal values for all rack-aware tags) has the lowest load of each of
//!    its processes.
//! 3. `lowest` has the lowest load of each zone.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{modern::MemberView, streams::Streams};

/// A member with the number of its active and standby tasks. The lowest load gets the next task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Load {
    pub(super) tasks: usize,
    /// The member's position within its process. It breaks ties so that the processes take turns.
    position: usize,
    pub(super) member: usize,
}

/// A member that could take another copy of a task. The candidate that sorts lowest is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    /// Number of rack-aware tags for which the member has the same value as the holder of another copy.
    pub(super) shared_tags: usize,
    pub(super) load: Load,
}

struct Process {
    zone: usize,
    members: BTreeSet<Load>,
}

/// The processes that agree on the values of all rack-aware tags. A missing tag counts as a value of its own.
struct Zone {
    /// The value of each tag, as an index among that tag's distinct values.
    values: Vec<usize>,
    /// The lowest load of each process.
    processes: BTreeSet<Load>,
}

/// The loads of all members. Members, processes and zones are identified by their index.
#[derive(Default)]
pub(super) struct Loads {
    members: Vec<Load>,
    process_of: Vec<usize>,
    processes: Vec<Process>,
    zones: Vec<Zone>,
    /// The lowest load of each zone.
    lowest: BTreeSet<Load>,
    /// The number of distinct values of each tag.
    value_counts: Vec<usize>,
}

/// Returns the index of a key, assigning the next free index to a new key.
fn index_of_key<K: Ord>(numbers: &mut BTreeMap<K, usize>, key: K) -> usize {
    let next = numbers.len();
    *numbers.entry(key).or_insert(next)
}

impl Loads {
    /// Returns the loads of members that have no tasks yet. A process takes the tags of its first member.
    pub(super) fn new(members: &[MemberView<Streams>], tags: &[Arc<str>]) -> Self {
        let mut loads = Self::default();
        let mut processes = BTreeMap::new();
        let mut zones = BTreeMap::new();
        let mut known_values: Vec<BTreeMap<Option<&Arc<str>>, usize>> = vec![BTreeMap::new(); tags.len()];
        for (member, view) in members.iter().enumerate() {
            let details = &view.metadata.details;
            let process = index_of_key(&mut processes, &details.process_id);
            if process == loads.processes.len() {
                let values = tags.iter().zip(&mut known_values);
                let values: Vec<usize> =
                    values.map(|(tag, known)| index_of_key(known, details.tags.get(tag))).collect();
                let zone = index_of_key(&mut zones, values.clone());
                if zone == loads.zones.len() {
                    loads.zones.push(Zone { values, processes: BTreeSet::new() });
                }
                loads.processes.push(Process { zone, members: BTreeSet::new() });
            }
            loads.members.push(Load { tasks: 0, position: loads.processes[process].members.len(), member });
            loads.process_of.push(process);
            loads.set_task_count(member, 0);
        }
        loads.value_counts = known_values.iter().map(BTreeMap::len).collect();
        loads
    }

    /// Returns the load of each member.
    pub(super) fn all(&self) -> &[Load] {
        &self.members
    }

    pub(super) fn load_of(&self, member: usize) -> Load {
        self.members[member]
    }

    pub(super) fn process_count(&self) -> usize {
        self.processes.len()
    }

    pub(super) fn add_task(&mut self, member: usize) {
        self.set_task_count(member, self.members[member].tasks + 1);
    }

    pub(super) fn remove_task(&mut self, member: usize) {
        self.set_task_count(member, self.members[member].tasks - 1);
    }

    /// Changes a member's load. This may change the lowest load of its process and of its zone, so their
    /// entries are removed from the levels above first, and inserted again afterwards.
    fn set_task_count(&mut self, member: usize, tasks: usize) {
        let process = &mut self.processes[self.process_of[member]];
        let zone = &mut self.zones[process.zone];
        if let Some(first) = zone.processes.first() {
            self.lowest.remove(first);
        }
        if let Some(first) = process.members.first() {
            zone.processes.remove(first);
        }
        process.members.remove(&self.members[member]);
        self.members[member].tasks = tasks;
        process.members.insert(self.members[member]);
        zone.processes.extend(process.members.first().copied());
        self.lowest.extend(zone.processes.first().copied());
    }

    /// Returns the member with the lowest load.
    pub(super) fn least_loaded(&self) -> Option<usize> {
        self.lowest.first().map(|load| load.member)
    }

    /// Returns the member with the lowest load in the process of `member`.
    pub(super) fn least_loaded_in_process_of(&self, member: usize) -> usize {
        self.processes[self.process_of[member]].members.first().map_or(member, |load| load.member)
    }

    /// True if none of the members in `copies` runs in the same process as `member`.
    pub(super) fn process_has_no_copy(&self, member: usize, copies: &[usize]) -> bool {
        copies.iter().all(|&copy| self.process_of[copy] != self.process_of[member])
    }

    fn zone(&self, member: usize) -> &Zone {
        &self.zones[self.processes[self.process_of[member]].zone]
    }

    /// Returns the number of tags for which `member` has the same value as one of the members in `copies`.
    pub(super) fn shared_tags(&self, member: usize, copies: &[usize]) -> usize {
        let values = self.zone(member).values.iter().enumerate();
        values.filter(|&(tag, &value)| self.has_value(copies, tag, value)).count()
    }

    fn has_value(&self, copies: &[usize], tag: usize, value: usize) -> bool {
        copies.iter().any(|&copy| self.zone(copy).values[tag] == value)
    }

    /// Returns the best member for another copy of a task, or `None` if every process already has one.
    ///
    /// The search visits each zone at most once. It ends early if no other zone can be better.
    pub(super) fn best_for_copy(&self, copies: &[usize]) -> Option<Candidate> {
        // If the copies already cover all values of a tag, every candidate shares that tag. This gives a
        // lower bound for the search.
        let counts = self.value_counts.iter().enumerate();
        let fewest_shared = counts
            .filter(|&(tag, &count)| (0..count).all(|value| self.has_value(copies, tag, value)))
            .count();
        let mut best: Option<Candidate> = None;
        for &lowest in &self.lowest {
            if best.is_some_and(|best| best.shared_tags == fewest_shared && best.load < lowest) {
                break;
            }
            let mut processes = self.zone(lowest.member).processes.iter();
            if let Some(&load) = processes.find(|load| self.process_has_no_copy(load.member, copies)) {
                let candidate = Candidate { shared_tags: self.shared_tags(load.member, copies), load };
                best = Some(best.map_or(candidate, |best| best.min(candidate)));
            }
        }
        best
    }
}
