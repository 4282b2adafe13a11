//! Provides the per-partition data with which the diagnosis explains why a group is behind.
//!
//! When the console or `ottla cluster status` runs a diagnosis, it requests a status report from each broker.
//! `add_positions` then adds the positions of the groups that this broker coordinates. A position describes
//! one partition: the group's committed offset, the leader, and whether a member is assigned to it.
//! Partitions without a committed offset are included if the group reads their topic, so that the diagnosis
//! also sees those that were never consumed.
//!
//! `with_unknown_lag` and `record_offsets` serve the periodic sampling in `history.rs`.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use ottla_diagnosis::OffsetTracker;
use ottla_metadata::Image;
use ottla_net::blocking::block_in_place_if;
use ottla_report::{Report, progress::GroupPosition};
use ottla_types::{OFFSETS_TOPIC, TopicPartition};
use tokio::time::timeout;

use super::{
    Group, Groups, Lag, MANY_OFFSETS, TIMEOUT,
    assignments::{self, Assignment},
    offset_count,
};
use crate::{Broker, report::is_below_minimum};

/// Maximum number of positions in the reports of a cluster with up to four brokers. Each broker may report an
/// equal share, but at least a quarter, or all of them if it reports a single group. Groups that do not fit
/// are marked with `lacks_assignment`.
const MAX_POSITIONS: usize = 100_000;

impl Groups {
    /// Adds the per-partition offsets and assignments to the groups of a report, which must come from
    /// [`lags`](Self::lags). If they exceed this broker's share of [`MAX_POSITIONS`], groups with members
    /// have priority.
    pub(crate) async fn add_positions(&self, report: &mut Report, broker: &Broker) {
        let image = broker.replicas.image();
        let mut pending = Vec::with_capacity(self.groups.len());
        for group in &self.groups {
            pending.push(timeout(TIMEOUT, assignments::fetch(broker, &image, &group.listed)));
        }
        let responses = join_all(pending).await.into_iter().map(|response| response.ok().flatten());
        let all = self.groups.iter().zip(&mut report.groups).zip(responses);
        let (active, idle): (Vec<_>, Vec<_>) = all.partition(|((group, _), _)| group.listed.members > 0);
        let brokers = if self.groups.len() > 1 { image.alive_brokers().count() } else { 1 };
        let mut positions_left = MAX_POSITIONS / brokers.clamp(1, 4);
        block_in_place_if(offset_count(&self.groups) + image.topics.partition_count() > MANY_OFFSETS, || {
            for ((group, reported), assignment) in active.into_iter().chain(idle) {
                let offsets_partition =
                    TopicPartition::new(OFFSETS_TOPIC, broker.groups.partition_of(&reported.id));
                let replica = broker.replicas.by_name(&offsets_partition);
                reported.cannot_commit = replica.is_some_and(|it| is_below_minimum(&image, &it));
                reported.is_opaque = assignments::is_opaque(&group.listed);
                reported.lacks_assignment = assignment.is_none();
                let assignment = assignment.unwrap_or_default();
                // The members have no partitions yet, although their topics exist. The group can still call
                // itself stable, because it notices a new topic only at the next heartbeat, and a share group
                // always does. Reporting it as assigning prevents a false warning about members without
                // partitions.
                if assignment.is_due && reported.state == "Stable" {
                    reported.state = "Assigning".to_owned();
                }
                match positions_left.checked_sub(position_count(group, &assignment, &image)) {
                    Some(rest) => {
                        positions_left = rest;
                        reported.positions = positions(group, &assignment, &image);
                    }
                    None => reported.lacks_assignment = true,
                }
            }
        });
        let offsets_topic = image.topic(OFFSETS_TOPIC);
        report.lacks_coordinator =
            offsets_topic.is_some_and(|topic| topic.iter().any(|(_, it)| !it.has_leader()));
    }

    /// Returns the groups with an offset in a partition for which no leader has answered.
    pub(crate) fn with_unknown_lag(&self) -> Vec<String> {
        let is_unknown = |topic: &super::Topic| {
            // An end offset may be cached from an earlier poll, but a start offset is always fresh, so it
            // proves that a leader has responded.
            let has_answered =
                |index| self.starts.contains_key(&TopicPartition::new(topic.name.clone(), index));
            self.offsets(topic, Lag::Waiting).any(|(index, _, lag)| lag.is_none() || !has_answered(index))
        };
        let groups = self.groups.iter().filter(|group| group.topics.iter().any(is_unknown));
        block_in_place_if(offset_count(&self.groups) > MANY_OFFSETS, || {
            groups.map(|group| group.listed.group_id.to_string()).collect()
        })
    }

    /// Records the offsets of all groups that have members in `tracker`.
    pub(crate) fn record_offsets(&self, tracker: &mut OffsetTracker, now: Duration) {
        block_in_place_if(offset_count(&self.groups) > MANY_OFFSETS, || {
            for group in self.groups.iter().filter(|group| group.listed.members > 0) {
                for topic in &group.topics {
                    for (partition, offset, lag) in self.offsets(topic, Lag::Waiting) {
                        let key = (&*group.listed.group_id, &*topic.name, partition);
                        tracker.record(key, offset, lag > Some(0), now);
                    }
                }
            }
        });
    }
}

/// Returns an upper bound on the number of positions that [`positions`] returns for a group.
fn position_count(group: &Group, assignment: &Assignment, image: &Image) -> usize {
    let read =
        assignment.topics.keys().filter_map(|name| image.topic(name)).map(|topic| topic.partitions.len());
    let others = group.topics.iter().filter(|topic| !assignment.topics.contains_key(&topic.name));
    read.chain(others.map(|topic| topic.offsets.len())).sum()
}

/// Joins the offsets and the assignment of a group. Omits partitions that do not exist.
fn positions(group: &Group, assignment: &Assignment, image: &Image) -> Vec<(String, Vec<GroupPosition>)> {
    let mut topics: BTreeMap<&str, BTreeMap<i32, GroupPosition>> = BTreeMap::new();
    for (topic, partitions) in &assignment.topics {
        let positions = topics.entry(topic).or_default();
        for partition in 0..image.topic(topic).map_or(0, |topic| topic.partition_count()) {
            let is_assigned = partitions.contains(&partition);
            positions
                .insert(partition, GroupPosition { offset: -1, is_assigned, ..GroupPosition::default() });
        }
    }
    for topic in &group.topics {
        let positions = topics.entry(&topic.name).or_default();
        for &(partition, offset) in topic.offsets.iter().filter(|(_, offset)| *offset >= 0) {
            positions.entry(partition).or_default().offset = offset;
        }
    }
    let of_topic = |(name, positions): (&str, BTreeMap<i32, GroupPosition>)| {
        let topic = image.topic(name)?;
        let led = |(partition, position)| {
            Some(GroupPosition { partition, leader: topic.partition(partition)?.leader, ..position })
        };
        Some((name.to_owned(), positions.into_iter().filter_map(led).collect()))
    };
    topics.into_iter().filter_map(of_topic).collect()
}
