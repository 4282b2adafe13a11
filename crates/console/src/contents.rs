//! Counts the records of topics, and finds the groups that read them.

use std::{collections::BTreeMap, ops::Range};

use maud::{Markup, html};
use ottla_client::{Client, OffsetSpec, Topic};
use ottla_report::Report;
use ottla_types::{CollectTree as _, TopicPartition};

use crate::{
    cluster::{self, BrokerResponses, Leaders},
    html,
};

/// The offset ranges of a set of partitions. Record counts are derived from them, so they include offsets
/// removed by compaction and transaction markers.
pub(crate) struct OffsetRanges {
    leaders: Leaders,
    /// Only the partitions whose leaders have answered.
    pub ranges: BTreeMap<TopicPartition, Range<i64>>,
}

impl OffsetRanges {
    pub(crate) async fn of(client: &Client, topics: impl IntoIterator<Item = &Topic>) -> Self {
        let leaders = cluster::leaders(topics);
        Self { ranges: cluster::ranges(client, &leaders).await, leaders }
    }

    /// Returns the ranges that precede the first record at or after `time`, which is in milliseconds since
    /// 1970.
    pub(crate) async fn before(&self, client: &Client, time: i64) -> Self {
        let firsts = cluster::offsets(client, &self.leaders, OffsetSpec(time.max(0))).await;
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
    pub(crate) fn is_unused(&self) -> bool {
        self.is_complete() && self.ranges.values().all(|range| range.end == 0)
    }

    /// Returns the number of records, such as `1,200` or `at least 600`.
    pub(crate) fn number(&self) -> String {
        let sum = self.ranges.values().fold(0_u64, |sum, it| sum.saturating_add(it.end.abs_diff(it.start)));
        format!("{}{}", if self.is_complete() { "" } else { "at least " }, html::number(sum))
    }

    /// Same as [`number`](Self::number), but with the noun.
    pub(crate) fn records(&self) -> String {
        let number = self.number();
        format!("{number} record{}", if number.rsplit(' ').next() == Some("1") { "" } else { "s" })
    }
}

/// Returns the groups that consume a topic, each with its lag there. The lag of a share group is added up
/// from `queues`, in which each broker reports the share partitions that it leads.
pub(crate) fn group_lags<'a>(reports: &'a BrokerResponses<Report>, topic: &str) -> BTreeMap<&'a str, i64> {
    let mut lags = BTreeMap::new();
    for group in reports.all().flat_map(|report| &report.groups) {
        let of_topic = group.topics.iter().filter(|(name, _)| name == topic);
        lags.extend(of_topic.map(|(_, lag)| (group.id.as_str(), *lag)));
    }
    for share_partition in reports
        .all()
        .flat_map(|report| &report.queues)
        .filter(|share_partition| share_partition.topic == topic)
    {
        *lags.entry(share_partition.group.as_str()).or_default() += share_partition.lag;
    }
    lags
}

/// Returns a warning if the [`group_lags`] of a topic may be incomplete.
pub(crate) fn unknown_groups_warning(reports: &BrokerResponses<Report>, topic: &str) -> Markup {
    let lacks = |report: &Report| {
        report.lacks_groups || report.queues.iter().any(|it| it.topic == topic && it.load_error.is_some())
    };
    let text =
        html! { "The progress of some groups is unknown at the moment. They may have unread records." };
    html! { (reports.warning()) @if reports.all().any(lacks) { (html::alert(html::Tone::Warn, &text)) } }
}
