//! The number of tasks of each member, sorted for the assignor's searches.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{modern::MemberView, streams::Streams};

/// A member with the number of its active and standby tasks. The lowest load gets the next task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Load {
    pub(super) tasks: usize,
    /// The member's position in its process. With equal loads, the processes take turns.
    position: usize,
    pub(super) member: usize,
}

/// A member that may get a further copy of a task. The lowest candidate is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    /// Number of tags in which another copy has the same value.
    pub(super) shared_tags: usize,
    pub(super) load: Load,
}

struct Process {
    zone: usize,
    members: BTreeSet<Load>,
}

/// The processes that have the same value for each rack-aware tag. A missing tag is one more value.
struct Zone {
    /// The number of each tag's value.
    values: Vec<usize>,
    /// The lowest load of each process.
    processes: BTreeSet<Load>,
}

/// The loads of all members. Members, processes and zones are indexes.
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

/// Returns the number of a key. A new key gets the next number.
fn number<K: Ord>(numbers: &mut BTreeMap<K, usize>, key: K) -> usize {
    let next = numbers.len();
    *numbers.entry(key).or_insert(next)
}

impl Loads {
    /// Returns members without tasks. A process has the tags of its first member.
    pub(super) fn new(members: &[MemberView<Streams>], tags: &[Arc<str>]) -> Self {
        let mut loads = Self::default();
        let mut processes = BTreeMap::new();
        let mut zones = BTreeMap::new();
        let mut known_values: Vec<BTreeMap<Option<&Arc<str>>, usize>> = vec![BTreeMap::new(); tags.len()];
        for (member, view) in members.iter().enumerate() {
            let details = &view.profile.details;
            let process = number(&mut processes, &details.process_id);
            if process == loads.processes.len() {
                let values = tags.iter().zip(&mut known_values);
                let values: Vec<usize> =
                    values.map(|(tag, known)| number(known, details.tags.get(tag))).collect();
                let zone = number(&mut zones, values.clone());
                if zone == loads.zones.len() {
                    loads.zones.push(Zone { values, processes: BTreeSet::new() });
                }
                loads.processes.push(Process { zone, members: BTreeSet::new() });
            }
            loads.members.push(Load { tasks: 0, position: loads.processes[process].members.len(), member });
            loads.process_of.push(process);
            loads.set(member, 0);
        }
        loads.value_counts = known_values.iter().map(BTreeMap::len).collect();
        loads
    }

    /// Returns the load of each member.
    pub(super) fn all(&self) -> &[Load] {
        &self.members
    }

    pub(super) fn of(&self, member: usize) -> Load {
        self.members[member]
    }

    pub(super) fn process_count(&self) -> usize {
        self.processes.len()
    }

    pub(super) fn add_task(&mut self, member: usize) {
        self.set(member, self.members[member].tasks + 1);
    }

    pub(super) fn remove_task(&mut self, member: usize) {
        self.set(member, self.members[member].tasks - 1);
    }

    fn set(&mut self, member: usize, tasks: usize) {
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
    pub(super) fn least_loaded_beside(&self, member: usize) -> usize {
        self.processes[self.process_of[member]].members.first().map_or(member, |load| load.member)
    }

    /// True if the process of `member` has none of the copies.
    pub(super) fn is_apart(&self, member: usize, copies: &[usize]) -> bool {
        copies.iter().all(|&copy| self.process_of[copy] != self.process_of[member])
    }

    fn zone(&self, member: usize) -> &Zone {
        &self.zones[self.processes[self.process_of[member]].zone]
    }

    /// Returns the number of tags in which one of the copies has the same value as `member`.
    pub(super) fn shared_tags(&self, member: usize, copies: &[usize]) -> usize {
        let values = self.zone(member).values.iter().enumerate();
        values.filter(|&(tag, &value)| self.has_value(copies, tag, value)).count()
    }

    fn has_value(&self, copies: &[usize], tag: usize, value: usize) -> bool {
        copies.iter().any(|&copy| self.zone(copy).values[tag] == value)
    }

    /// Returns the best member for a further copy. `None` if every process has one.
    ///
    /// The search visits each zone at most once. It ends early if no other zone can be better.
    pub(super) fn best_for_copy(&self, copies: &[usize]) -> Option<Candidate> {
        // Every member shares a tag if the copies have all its values.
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
            if let Some(&load) = processes.find(|load| self.is_apart(load.member, copies)) {
                let candidate = Candidate { shared_tags: self.shared_tags(load.member, copies), load };
                best = Some(best.map_or(candidate, |best| best.min(candidate)));
            }
        }
        best
    }
}
