//! Counts the records of topics, and finds the groups that read them.

use std::{collections::BTreeMap, ops::Range};

use ottla_client::{Client, OffsetSpec, Topic};
use ottla_diagnosis::text::{list, number};
use ottla_report::Report;
use ottla_types::{CollectTree as _, NodeId, TopicPartition};

/// The offset ranges of a set of partitions. Record counts are derived from them, so they include offsets
/// removed by compaction and transaction markers.
pub struct OffsetRanges {
    leaders: Leaders,
    /// Only the partitions whose leaders have answered.
    pub ranges: BTreeMap<TopicPartition, Range<i64>>,
}

impl OffsetRanges {
    /// Requests the ranges of all partitions of these topics.
    pub async fn of(client: &Client, topics: impl IntoIterator<Item = &Topic>) -> Self {
        let leaders = leaders(topics);
        Self { ranges: ranges(client, &leaders).await, leaders }
    }

    /// Returns the ranges that precede the first record at or after `time`, which is in milliseconds since
    /// 1970.
    pub async fn before(&self, client: &Client, time: i64) -> Self {
        let firsts = offsets(client, &self.leaders, OffsetSpec(time.max(0))).await;
        let older = |(at, all): (&TopicPartition, &Range<i64>)| match *firsts.get(at)? {
            // ListOffsets returns -1 if all records are older than `time`.
            -1 => Some((at.clone(), all.clone())),
            first => Some((at.clone(), all.start..first.clamp(all.start, all.end))),
        };
        Self { ranges: self.ranges.iter().filter_map(older).collect_tree(), leaders: self.leaders.clone() }
    }

    fn is_complete(&self) -> bool {
        self.ranges.len() == self.leaders.len()
    }

    /// True if it is certain that no partition ever had a record.
    pub fn is_unused(&self) -> bool {
        self.is_complete() && self.ranges.values().all(|range| range.end == 0)
    }

    /// Describes what happens to the order of the records if the partitions grow to the number `new`.
    pub fn reordering(&self, new: usize) -> [String; 2] {
        let old = self.leaders.len();
        // With `common` as the greatest common divisor, `common` of every `new` hashes keep their partition.
        let common = (1..=old).rfind(|it| old.is_multiple_of(*it) && new.is_multiple_of(*it)).unwrap_or(1);
        let percent = 100 - 100 * common / new.max(1);
        [
            format!("About {percent} % of the keys go to another partition, and lose their order."),
            format!(
                "Consumers can get a key's new records before its old ones, and compaction keeps its old value. \
                 The topic has {}.",
                self.records()
            ),
        ]
    }

    /// Returns the number of records, such as `1,200` or `at least 600`.
    pub fn number(&self) -> String {
        let sum = self.ranges.values().fold(0_u64, |sum, it| sum.saturating_add(it.end.abs_diff(it.start)));
        format!("{}{}", if self.is_complete() { "" } else { "at least " }, number(sum))
    }

    /// Same as [`number`](Self::number), but with the noun.
    pub fn records(&self) -> String {
        let number = self.number();
        format!("{number} record{}", if number.rsplit(' ').next() == Some("1") { "" } else { "s" })
    }
}

/// Returns the groups that consume a topic, each with its lag there. The lag of a share group is added up
/// from `queues`, in which each broker reports the share partitions that it leads.
pub fn group_lags<'a>(
    reports: impl Iterator<Item = &'a Report> + Clone,
    topic: &str,
) -> BTreeMap<&'a str, i64> {
    let mut lags = BTreeMap::new();
    for group in reports.clone().flat_map(|report| &report.groups) {
        let of_topic = group.topics.iter().filter(|(name, _)| name == topic);
        lags.extend(of_topic.map(|(_, lag)| (group.id.as_str(), *lag)));
    }
    for share_partition in reports.flat_map(|report| &report.queues).filter(|it| it.topic == topic) {
        *lags.entry(share_partition.group.as_str()).or_default() += share_partition.lag;
    }
    lags
}

/// Partitions with their leaders. The leader of an offline partition is -1.
pub type Leaders = BTreeMap<TopicPartition, NodeId>;

/// Returns the partitions of these topics with their leaders.
pub fn leaders<'a>(topics: impl IntoIterator<Item = &'a Topic>) -> Leaders {
    let of_topic = |topic: &'a Topic| {
        topic.partitions.iter().map(|one| (TopicPartition::new(topic.name.as_str(), one.index), one.leader))
    };
    topics.into_iter().flat_map(of_topic).collect_tree()
}

/// Requests offsets from the leaders. Partitions whose lookup fails are omitted.
pub async fn offsets(client: &Client, leaders: &Leaders, spec: OffsetSpec) -> BTreeMap<TopicPartition, i64> {
    let offsets = client.offsets_at(Vec::from_iter(leaders.clone()), spec).await;
    offsets.into_iter().filter_map(|(at, offset)| Some((at, offset.ok()?))).collect_tree()
}

/// Returns the offset range of each partition. Partitions whose lookup fails are omitted.
pub async fn ranges(client: &Client, leaders: &Leaders) -> BTreeMap<TopicPartition, Range<i64>> {
    let (starts, ends) = futures::join!(
        offsets(client, leaders, OffsetSpec::EARLIEST),
        offsets(client, leaders, OffsetSpec::LATEST)
    );
    starts
        .into_iter()
        .filter_map(|(at, start)| ends.get(&at).map(|end| (at, start..start.max(*end))))
        .collect_tree()
}

/// Returns a sentence that names the groups with unread records in a topic, if there are any.
pub fn unfinished_groups<'a>(
    reports: impl Iterator<Item = &'a Report> + Clone,
    topic: &str,
) -> Option<String> {
    let mut unread = group_lags(reports, topic);
    unread.retain(|_, lag| *lag > 0);
    let groups = list(unread.iter().map(|(id, lag)| format!("{id} ({})", number(lag))));
    (!unread.is_empty())
        .then(|| format!("Of the groups that you may see, these have not finished some of them: {groups}."))
}
