//! Group coordinators, on `__consumer_offsets`.

use std::{convert::Infallible, sync::Arc};

use ottla_groups::{Answer, Command, DeletedTopic, Groups, GroupsConfig, ListGroups, ListedGroup, Record};
use ottla_metadata::{Image, TopicsDelta};
use ottla_metrics::Counter;
use ottla_types::{ErrorCode, OFFSETS_TOPIC};

use crate::{Coordinators, Kind, driver::Driver};

impl Kind for Groups {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    type Parts = Arc<GroupsConfig>;
    type Counts = GroupCounts;

    fn count(counts: &GroupCounts, records: &[Record], asked: bool) {
        for record in records {
            match record {
                Record::Offset { .. } | Record::Pending { .. } => counts.commits.add(1),
                Record::OffsetTombstone { .. } if asked => counts.deletions.add(1),
                Record::Group { value, .. } if !value.members.is_empty() => counts.rebalances.add(1),
                _ => {}
            }
        }
    }

    fn new(config: &Arc<GroupsConfig>, _: &Image) -> Self {
        Self::new(config.clone())
    }

    /// Returns the command that deletes the offsets of deleted topics.
    fn on_change(before: &Image, image: &Image) -> Option<Command> {
        let deleted = TopicsDelta::between(before, image).deleted;
        let deleted: Vec<DeletedTopic> =
            deleted.iter().map(|topic| DeletedTopic { name: topic.name.clone(), id: topic.id }).collect();
        (!deleted.is_empty()).then_some(Command::TopicsDeleted(deleted))
    }

    fn start_work(_: &Arc<GroupsConfig>, _: &Arc<Driver<Self>>, work: Infallible) {
        match work {}
    }
}

/// Counters of the group coordinators.
#[derive(Debug, Default)]
pub struct GroupCounts {
    /// Committed offsets.
    pub commits: Counter,
    /// Offsets that clients have deleted.
    pub deletions: Counter,
    /// Rebalances after which each member had its assignment.
    pub rebalances: Counter,
}

/// The groups of this broker that pass a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// `NONE`, or `COORDINATOR_LOAD_IN_PROGRESS` if some partitions are still loading.
    pub error: ErrorCode,
    /// The groups of all loaded partitions.
    pub groups: Vec<ListedGroup>,
}

impl Coordinators<Groups> {
    /// Lists the groups of all shards, sorted by id. The shards decide before this function returns, so later
    /// requests of the client have no effect on the list.
    pub fn list(&self, filter: ListGroups) -> impl Future<Output = Listing> + use<> {
        let shards = self.submit_to_all(&Command::ListGroups(filter));
        async move {
            let mut listing = Listing { error: ErrorCode::NONE, groups: Vec::new() };
            for pending in shards {
                match pending.outcome().await {
                    Ok(Answer::List(groups)) => listing.groups.extend(groups),
                    Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => {
                        listing.error = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
                    }
                    // Another broker leads the partition by now and lists its groups, or the partition cannot
                    // be read.
                    _ => {}
                }
            }
            listing.groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
            listing
        }
    }
}
