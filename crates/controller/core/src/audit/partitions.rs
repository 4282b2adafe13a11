//! Describes new partitions, elections, ISR changes, reassignments and moves between log directories.

use ottla_types::show_id;

use super::{AuditCause, ChangesByEvent, Event, QuotedIfNeeded};
use crate::{
    directories::is_reserved,
    leadership::ElectionConfig,
    prelude::*,
    reassign::{is_moving, without},
};

/// Describes new topics, and partitions that were added to existing topics.
pub(super) fn describe_new(image: &Image, records: &[MetadataEntry], changes: &mut ChangesByEvent) {
    // The number of new partitions of each topic, and their replication factor.
    let mut added: BTreeMap<Uuid, (usize, usize)> = BTreeMap::new();
    for record in records.iter().filter_map(MetadataEntry::record) {
        if let MetadataRecord::Partition(partition) = record
            && image.partition_by_id(TopicId(partition.topic_id), partition.partition_id).is_none()
        {
            added.entry(partition.topic_id).or_insert((0, partition.replicas.len())).0 += 1;
        }
    }
    for record in records.iter().filter_map(MetadataEntry::record) {
        if let MetadataRecord::Topic(topic) = record {
            let name = QuotedIfNeeded(&topic.name);
            let (count, factor) = added.remove(&topic.topic_id).unwrap_or((0, 0));
            let text = format_args!("{name} (partitions {count}, replication factor {factor})");
            changes.add(Event::TopicCreated, text);
        }
    }
    for (id, (count, _)) in added {
        let Some(topic) = image.topic_by_id(TopicId(id)) else { continue };
        let name = QuotedIfNeeded(&topic.name);
        let before = topic.partitions.len();
        changes.add(Event::TopicGrown, format_args!("{name} ({before} -> {})", before + count));
    }
}

/// Describes changed partitions. A decision can have several records for one partition, in which case only
/// their net effect is described.
pub(super) fn describe_changed(
    state: &State,
    cause: &AuditCause,
    records: &[MetadataEntry],
    changes: &mut ChangesByEvent,
) {
    let image = &state.image;
    let recovery_defaults = cause.is_recovery().then(|| state.default_election_config());
    let mut changed: BTreeMap<(&str, i32), (&Partition, Partition)> = BTreeMap::new();
    for record in records.iter().filter_map(MetadataEntry::record) {
        if let MetadataRecord::PartitionChange(change) = record
            && let Some(topic) = image.topic_by_id(TopicId(change.topic_id))
            && let Some(old) = topic.partition(change.partition_id)
        {
            let entry = changed.entry((&*topic.name, change.partition_id));
            entry.or_insert_with(|| (&**old, Partition::clone(old))).1.apply(change);
        }
    }
    for ((topic, index), (old, new)) in &changed {
        let is_proven =
            recovery_defaults.is_some_and(|defaults| is_proven_winner(state, defaults, topic, new.leader));
        let topic = QuotedIfNeeded(topic);
        if old.is_reassignment_canceled() && new.replicas.len() < old.replicas.len() {
            // The cancellation was logged when it was requested.
        } else if let Some(event) = reassignment_event(old, new) {
            // A cancellation is shown as starting from the reassignment's target, and the other events as
            // starting from the original replicas.
            let from = match event {
                Event::MoveCancelled => without(&old.replicas, &old.removing_replicas),
                _ => without(&old.replicas, &old.adding_replicas),
            };
            let to = without(&new.replicas, &new.removing_replicas);
            changes.add(event, format_args!("{topic}-{index} ({from:?} -> {to:?})"));
        } else if let Some(event) = isr_event(old, new) {
            changes.add(event, format_args!("{topic}-{index} ({:?} -> {:?})", old.isr, new.isr));
        }
        for (node, from, to) in dir_moves(old, new) {
            let from = show_id(from);
            let to = show_id(to);
            changes.add(Event::DirChanged, format_args!("{topic}-{index} (broker {node}, {from} -> {to})"));
        }
        let from = old.leader;
        let to = new.leader;
        let election = match election_event(cause, old, new) {
            Some(Event::UncleanElection) if is_proven => Some(Event::RecoveryElection),
            other => other,
        };
        match election {
            None => {}
            Some(event) if !new.has_leader() => {
                changes.add(event, format_args!("{topic}-{index} (last leader {from})"));
            }
            Some(event) if !old.has_leader() => {
                changes.add(event, format_args!("{topic}-{index} (leader {to})"));
            }
            Some(event) => changes.add(event, format_args!("{topic}-{index} ({from} -> {to})")),
        }
    }
}

/// True if the reports prove that the leader that a recovery has elected has the most complete log. They need
/// not if the topic allows unclean elections, and cannot if the leader runs Kafka, which sends no reports.
fn is_proven_winner(state: &State, defaults: ElectionConfig, topic: &str, leader: NodeId) -> bool {
    let image = &state.image;
    image.broker(leader).is_some_and(|broker| broker.runs_ottla())
        && image.topic(topic).is_some_and(|topic| !state.election_config(defaults, topic).unclean_election)
}

/// Returns the replicas that moved to another log directory, with the old and the new directory. Neither the
/// first assignment of a directory nor its loss counts as a move.
fn dir_moves(old: &Partition, new: &Partition) -> impl Iterator<Item = (NodeId, Uuid, Uuid)> {
    let dirs = |node: &NodeId| Some((*node, old.directory_of(*node)?, new.directory_of(*node)?));
    let is_move =
        |(_, from, to): &(NodeId, Uuid, Uuid)| from != to && !is_reserved(*from) && !is_reserved(*to);
    old.replicas.iter().filter_map(dirs).filter(is_move)
}

/// Returns the event for a change of the leader, or `None` if the leader is the same.
fn election_event(cause: &AuditCause, old: &Partition, new: &Partition) -> Option<Event> {
    if old.leader == new.leader {
        return None;
    }
    // The last step of a reassignment can elect a replica that the same request adds to the ISR.
    let is_clean = old.is_in_sync(new.leader) || old.elr.contains(&new.leader) || cause.is_from_leader();
    Some(if !new.has_leader() {
        Event::Offline
    } else if !is_clean && old.replicas != [new.leader] {
        Event::UncleanElection
    } else if old.has_leader() {
        Event::Election
    } else {
        Event::Online
    })
}

/// Returns the event for an ISR change. Partitions that go offline or come back online have their own events.
fn isr_event(old: &Partition, new: &Partition) -> Option<Event> {
    if !old.has_leader() || !new.has_leader() {
        return None;
    }
    let has_joined = new.isr.iter().any(|node| !old.is_in_sync(*node));
    let has_left = old.isr.iter().any(|node| !new.is_in_sync(*node));
    match (has_joined, has_left) {
        (true, true) => Some(Event::IsrReplaced),
        (true, false) => Some(Event::IsrExpanded),
        (false, true) => Some(Event::IsrShrunk),
        (false, false) => None,
    }
}

/// Returns the event if the change starts, cancels or completes a reassignment.
fn reassignment_event(old: &Partition, new: &Partition) -> Option<Event> {
    let is_same = old.replicas == new.replicas
        && old.adding_replicas == new.adding_replicas
        && old.removing_replicas == new.removing_replicas;
    if is_same {
        return None;
    }
    if is_moving(new) {
        return Some(if new.is_reassignment_canceled() { Event::MoveCancelled } else { Event::MoveStarted });
    }
    let is_undone = is_moving(old) && new.replicas == without(&old.replicas, &old.adding_replicas);
    Some(if is_undone { Event::MoveCancelled } else { Event::MoveCompleted })
}
