//! Collects the groups that this broker coordinates, with their committed offsets and lag. The result is
//! written as Prometheus metrics (Kafka's `group-coordinator-metrics` and `GroupMetadataManager`, and
//! kafka_exporter's group metrics), and also feeds the console and the diagnosis.
//!
//! The broker runs one coordinator, also called a shard, for each partition of `__consumer_offsets` that it
//! leads. [`GroupCache::describe`] works in these steps:
//!
//! 1. It asks all coordinators concurrently for their groups, and then for the offsets of those groups.
//! 2. For a coordinator that does not respond in time, it reuses the previous response, so that its groups do
//!    not vanish from the metrics. Such groups are called stale.
//! 3. It gets the high watermark and log start offset of each partition with a committed offset, from a local
//!    replica or from the leader.
//!
//! The resulting [`Groups`] computes two kinds of lag (see [`Lag`]).

mod assignments;
mod lags;
mod positions;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use ottla_coordinator_manager::{
    PendingResponse,
    groups::{FetchedTopic, GroupType, ListGroups, ListedGroup, OffsetFetch, OffsetFetchResult},
};
use ottla_metrics::MetricsWriter;
use ottla_net::blocking::block_in_place_if;
use ottla_report::GroupLag;
use ottla_types::{ErrorCode, Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    Broker, Detail,
    watermarks::{CommittedOffsets, PartitionOffsets},
};

/// Timeout for listing a coordinator's groups, and separately for fetching their offsets. Both can wait for
/// other replicas. When it expires, the metrics page shows the coordinator's last response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Number of offsets above which iterating over all of them runs as blocking work, off the async worker
/// thread.
const MANY_OFFSETS: usize = 10_000;

/// Largest lag of a partition, in offsets, for which the console's charts check whether only transaction
/// markers remain.
const MAX_MARKERS: i64 = 16;

/// The two meanings of lag.
#[derive(Clone, Copy)]
enum Lag {
    /// All offsets after the committed one, as kafka_exporter counts them.
    Offsets,
    /// Like `Offsets`, but without the offsets below the log start offset, and 0 if [`Groups::skip_markers`]
    /// has found that no record follows.
    Waiting,
}

/// States of classic groups, as in the names of Kafka's metrics.
const CLASSIC_STATES: &[&str] = &["PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty"];

/// States of each type of group. Dead groups are deleted at once, so their number is 0.
const STATES: [(GroupType, &[&str]); 4] = [
    (GroupType::Classic, CLASSIC_STATES),
    (GroupType::Consumer, &["Assigning", "Reconciling", "Stable", "Dead", "Empty"]),
    (GroupType::Streams, &["NotReady", "Assigning", "Reconciling", "Stable", "Dead", "Empty"]),
    (GroupType::Share, &["Stable", "Dead", "Empty"]),
];

/// The groups of this broker, and the high watermarks of the partitions that they read.
pub(crate) struct Groups {
    groups: Vec<Arc<Group>>,
    /// Number of groups whose values come from an earlier response of their coordinator.
    stale: usize,
    /// True if each coordinator has answered.
    pub(crate) is_complete: bool,
    ends: PartitionOffsets,
    /// The log start offsets. Unlike `ends`, they never come from a cache.
    starts: PartitionOffsets,
    /// The committed offsets after which only transaction markers and aborted records follow.
    finished: CommittedOffsets,
}

/// A group with its committed offsets.
struct Group {
    listed: ListedGroup,
    topics: Vec<Topic>,
}

/// The committed offsets of a group in one topic. They are cached until the next scrape, so this type is kept
/// small.
struct Topic {
    name: Arc<str>,
    offsets: Vec<(i32, Offset)>,
}

/// Extracts the offsets from a coordinator's response. `None` if the coordinator is not available.
fn topics(response: OffsetFetchResult) -> Option<Vec<Topic>> {
    let topic = |topic: &FetchedTopic| Topic {
        name: topic.name.clone(),
        offsets: topic.partitions.iter().map(|one| (one.partition, one.offset)).collect(),
    };
    (response.error != ErrorCode::COORDINATOR_NOT_AVAILABLE)
        .then(|| response.topics.iter().map(topic).collect())
}

impl Group {
    fn offset_count(&self) -> usize {
        self.topics.iter().map(|topic| topic.offsets.len()).sum()
    }
}

fn offset_count(groups: &[Arc<Group>]) -> usize {
    groups.iter().map(|group| group.offset_count()).sum()
}

/// The result of [`topics`], now or later.
type PendingTopics = PendingResponse<Option<Vec<Topic>>>;

/// The groups of one coordinator.
type Shard = Vec<Arc<Group>>;

/// The last response of each coordinator on this broker, by partition of `__consumer_offsets`.
#[derive(Default)]
pub(crate) struct GroupCache(Mutex<HashMap<i32, Shard>>);

impl GroupCache {
    /// Describes all groups or `only` one, sorted by id. A slow coordinator does not affect the others.
    pub(crate) async fn describe(&self, broker: &Broker, only: Option<&str>) -> Groups {
        let mut pending = Vec::new();
        for (partition, listing) in broker.groups.submit_by_partition(&ListGroups::default()) {
            let response = describe_shard(listing, only, |group, fetch| broker.groups.submit(group, fetch));
            pending.push(async move { (partition, response.await) });
        }
        let responses = join_all(pending).await;
        let is_complete = responses.iter().all(|(_, response)| response.is_some());
        let are_all = only.is_none() && is_complete;
        let (groups, stale) = self.update(responses);
        let partitions = block_in_place_if(offset_count(&groups) > MANY_OFFSETS, || partitions(&groups));
        let (ends, starts) = futures::join!(
            broker.leaders.ends(&broker.replicas, &partitions, are_all),
            broker.leaders.starts(&broker.replicas, &partitions),
        );
        Groups { groups, stale, is_complete, ends, starts, finished: HashSet::new() }
    }

    /// Caches the responses, and forgets the coordinators that have moved away. For a coordinator that has
    /// not responded, the previous groups are kept. Returns all groups, and the number of such stale ones.
    fn update(&self, responses: Vec<(i32, Option<Shard>)>) -> (Vec<Arc<Group>>, usize) {
        let mut cache = self.0.lock();
        let mut before = std::mem::take(&mut *cache);
        let mut groups = Vec::new();
        let mut stale = 0;
        for (partition, response) in responses {
            let shard = response.unwrap_or_else(|| {
                let kept = before.remove(&partition).unwrap_or_default();
                stale += kept.len();
                kept
            });
            groups.extend(shard.iter().cloned());
            cache.insert(partition, shard);
        }
        drop(cache);
        groups.sort_by(|one, other| one.listed.group_id.cmp(&other.listed.group_id));
        // After partitions are added to `__consumer_offsets`, a group can be in two shards, but the page must
        // list it only once.
        groups.dedup_by(|one, other| one.listed.group_id == other.listed.group_id);
        (groups, stale)
    }
}

/// Returns the groups of one coordinator. `None` if it cannot answer in time. `submit` asks for the offsets
/// of a group.
async fn describe_shard(
    listing: PendingResponse<Vec<ListedGroup>>,
    only: Option<&str>,
    submit: impl Fn(&str, OffsetFetch) -> PendingResponse<OffsetFetchResult>,
) -> Option<Shard> {
    let listed = timeout(TIMEOUT, listing.outcome()).await.ok()?.ok()?;
    // A coordinator responds only once its earlier writes are replicated. All requests are therefore
    // submitted before any is awaited, so that they share that wait.
    let mut pending = Vec::with_capacity(listed.len());
    for group in listed.into_iter().filter(|group| only.is_none_or(|id| *group.group_id == *id)) {
        let fetch = OffsetFetch {
            group_id: group.group_id.clone(),
            member_id: None,
            member_epoch: -1,
            topics: None,
            require_stable: false,
        };
        // The full responses are large, so each is reduced to its offsets as soon as possible.
        let offsets = match submit(&group.group_id, fetch) {
            PendingResponse::Now(outcome) => PendingResponse::Now(outcome.map(topics)),
            PendingResponse::Later(outcome) => {
                PendingResponse::Later(Box::pin(async { outcome.await.map(topics) }))
            }
        };
        pending.push((group, offsets));
    }
    timeout(TIMEOUT, with_offsets(pending)).await.ok()?
}

/// Waits for the offsets of groups. `None` if their coordinator is not available.
async fn with_offsets(pending: Vec<(ListedGroup, PendingTopics)>) -> Option<Shard> {
    let mut groups = Vec::with_capacity(pending.len());
    for (listed, offsets) in pending {
        // An error means that another broker coordinates the group now.
        if let Ok(topics) = offsets.outcome().await {
            groups.push(Arc::new(Group { listed, topics: topics? }));
        }
    }
    Some(groups)
}

/// Returns the partitions with committed offsets.
fn partitions(groups: &[Arc<Group>]) -> HashSet<TopicPartition> {
    let topics = groups.iter().flat_map(|group| &group.topics);
    let partition = |topic: &Topic, partition| TopicPartition { topic: topic.name.clone(), partition };
    topics.flat_map(|topic| topic.offsets.iter().map(move |(index, _)| partition(topic, *index))).collect()
}

impl Groups {
    pub(crate) fn write(&self, text: &mut MetricsWriter, detail: Detail, max_bytes: usize) {
        self.write_counts(text);
        text.gauge("ottla_stale_groups", "Groups with old values, because their coordinator does not answer")
            .value(self.stale);
        if detail >= Detail::Topic {
            self.write_lags(text, detail, max_bytes);
        }
    }

    fn write_counts(&self, text: &mut MetricsWriter) {
        let of_type =
            |kind: GroupType| self.groups.iter().filter(move |group| group.listed.group_type == kind);
        let in_state =
            |kind: GroupType, state: &str| of_type(kind).filter(|group| group.listed.state == state).count();
        let offsets = offset_count(&self.groups);
        let prefix = "kafka_server_group_coordinator_metrics";
        text.gauge(&format!("{prefix}_group_count"), "Groups by protocol")
            .by("protocol", STATES.map(|(kind, _)| (kind.name(), of_type(kind).count())));
        for (kind, states) in STATES {
            text.gauge(&format!("{prefix}_{}_group_count", kind.name()), "Groups of this protocol by state")
                .by("state", states.iter().map(|&state| (state, in_state(kind, state))));
        }
        text.gauge(&format!("{prefix}_offset_count"), "Committed offsets").value(offsets);
        // Kafka also has older names without labels. They count only classic groups, but all offsets.
        let prefix = "kafka_coordinator_group_groupmetadatamanager";
        text.gauge(&format!("{prefix}_numgroups"), "Classic groups")
            .value(of_type(GroupType::Classic).count());
        for &state in CLASSIC_STATES {
            let name = format!("{prefix}_numgroups{}", state.to_lowercase());
            text.gauge(&name, "Classic groups in this state").value(in_state(GroupType::Classic, state));
        }
        text.gauge(&format!("{prefix}_numoffsets"), "Committed offsets").value(offsets);
    }

    /// Returns each group with its lag in each topic.
    pub(crate) fn lags(&self) -> Vec<GroupLag> {
        let lag = |topic: &Topic| (topic.name.to_string(), self.lag(topic, Lag::Waiting).unwrap_or(0));
        let groups = self.groups.iter().map(|group| GroupLag {
            id: group.listed.group_id.to_string(),
            kind: group.listed.group_type.name().to_owned(),
            state: group.listed.state.to_owned(),
            members: group.listed.members,
            topics: group.topics.iter().map(lag).collect(),
            ..GroupLag::default()
        });
        groups.collect()
    }

    /// Finds the groups that only seem to be behind, because nothing but transaction markers and aborted
    /// records follows their committed offset.
    pub(crate) async fn skip_markers(&mut self, broker: &Broker) {
        let topics = self.groups.iter().flat_map(|group| &group.topics);
        let near_end = topics.flat_map(|topic| {
            let near = self.offsets(topic, Lag::Waiting).filter(|it| matches!(it.2, Some(1..=MAX_MARKERS)));
            near.map(|(index, offset, _)| (TopicPartition::new(topic.name.clone(), index), offset))
        });
        let near_end = block_in_place_if(offset_count(&self.groups) > MANY_OFFSETS, || near_end.collect());
        self.finished = broker.leaders.finished(&broker.replicas.image(), near_end).await;
    }

    /// Returns each partition with its committed offset, and its lag if that is known.
    fn offsets(&self, topic: &Topic, kind: Lag) -> impl Iterator<Item = (i32, i64, Option<i64>)> {
        topic.offsets.iter().filter(|(_, offset)| *offset >= 0).map(move |&(partition, offset)| {
            let committed = (TopicPartition::new(topic.name.clone(), partition), offset);
            let first = match kind {
                Lag::Offsets => offset,
                Lag::Waiting if self.finished.contains(&committed) => Offset::MAX,
                Lag::Waiting => self.starts.get(&committed.0).map_or(offset, |start| offset.max(*start)),
            };
            (partition, offset, self.ends.get(&committed.0).map(|end| end.saturating_sub(first).max(0)))
        })
    }

    /// Returns the lag in a topic. A partition whose end was never known does not hide the lag of the others.
    fn lag(&self, topic: &Topic, kind: Lag) -> Option<i64> {
        self.offsets(topic, kind).filter_map(|(.., lag)| lag).reduce(i64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an answer that comes `ms` from now.
    fn after<A: Send + 'static>(ms: u64, response: A) -> PendingResponse<A> {
        let wait = tokio::time::sleep(Duration::from_millis(ms));
        PendingResponse::Later(Box::pin(async move {
            wait.await;
            Ok(response)
        }))
    }

    #[tokio::test(start_paused = true)]
    async fn describes_groups_when_each_step_is_in_time() {
        for (listing_ms, offsets_ms, expected) in [(600, 600, Some(1)), (1100, 0, None), (0, 1100, None)] {
            let group = ListedGroup {
                group_id: "g".into(),
                protocol_type: "".into(),
                state: "Empty",
                group_type: GroupType::Classic,
                members: 0,
            };
            let offsets = || OffsetFetchResult { error: ErrorCode::NONE, topics: Vec::new() };
            let shard =
                describe_shard(after(listing_ms, vec![group]), None, |_, _| after(offsets_ms, offsets()));
            assert_eq!(shard.await.map(|groups| groups.len()), expected);
        }
    }
}
