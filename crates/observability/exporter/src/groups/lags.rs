//! Writes the Prometheus metrics for the committed offsets and the lag of groups.
//!
//! With many groups and partitions, these lines would make the metrics page huge, so
//! `ottla.metrics.groups.max.bytes` limits their size. [`choose`] gives each group the highest [`Detail`]
//! that the scrape has requested and that still fits:
//!
//! - `Broker`: the group's total lag, which is always written.
//! - `Topic`: also its number of members, and the sums of its offsets and lag in each topic.
//! - `Partition`: also its offset and lag in each partition.
//!
//! The `kafka_consumergroup_*` metrics count all offsets after the committed one, as kafka_exporter does
//! (`Lag::Offsets`), whereas `ottla_group_lag` leaves out deleted records (`Lag::Waiting`).

use std::sync::Arc;

use ottla_metrics::{Labels, MetricsWriter};

use super::{Group, Groups, Lag, Topic};
use crate::Detail;

/// Maximum bytes of a line, without its group label and its topic's name.
const LINE: usize = 100;

/// A group with the level of detail at which the metrics page shows it.
struct GroupDetail<'a> {
    group: &'a Group,
    detail: Detail,
}

impl Group {
    fn labels(&self) -> Labels {
        Labels::new(&[("consumergroup", &self.listed.group_id)])
    }

    /// Returns the bytes that a level of detail adds. A group, a topic and a partition have two lines each.
    fn bytes_of(&self, level: Detail) -> usize {
        let line = LINE + self.labels().text_len();
        let is_topic = level == Detail::Topic;
        let of_topic =
            |topic: &Topic| (line + topic.name.len()) * if is_topic { 1 } else { topic.offsets.len() };
        2 * (usize::from(is_topic) * line + self.topics.iter().map(of_topic).sum::<usize>())
    }
}

/// Chooses the level of detail for each group, up to `max_detail` and within `bytes_left` bytes. Topic detail
/// has priority over partition detail, groups with members over empty ones, and small groups over large ones,
/// so that the choice rarely changes between two scrapes.
fn choose(groups: &[Arc<Group>], max_detail: Detail, mut bytes_left: usize) -> Vec<GroupDetail<'_>> {
    let mut details: Vec<_> =
        groups.iter().map(|group| GroupDetail { group, detail: Detail::Broker }).collect();
    let rank = |group: &Group| (group.listed.members == 0, group.offset_count());
    let mut order: Vec<_> = groups.iter().map(|group| rank(group)).zip(0..groups.len()).collect();
    order.sort_unstable();
    for (from, to) in [(Detail::Broker, Detail::Topic), (Detail::Topic, Detail::Partition)] {
        for &(_, at) in &order {
            let one = &mut details[at];
            if to <= max_detail
                && one.detail == from
                && let Some(rest) = bytes_left.checked_sub(one.group.bytes_of(to))
            {
                one.detail = to;
                bytes_left = rest;
            }
        }
    }
    details
}

/// Returns the groups that have at least this detail.
fn with_detail<'a>(details: &'a [GroupDetail<'_>], detail: Detail) -> impl Iterator<Item = &'a Group> {
    details.iter().filter(move |one| one.detail >= detail).map(|one| one.group)
}

/// Returns the topics of these groups, with their labels.
fn topics<'a>(details: &'a [GroupDetail<'_>], detail: Detail) -> impl Iterator<Item = (Labels, &'a Topic)> {
    let of_group =
        |group: &'a Group| group.topics.iter().map(move |it| (group.labels().with("topic", &it.name), it));
    with_detail(details, detail).flat_map(of_group)
}

impl Groups {
    /// Writes the total lag of all groups, and up to `max_bytes` of further lines.
    pub(super) fn write_lags(&self, text: &mut MetricsWriter, max_detail: Detail, max_bytes: usize) {
        let details = choose(&self.groups, max_detail, max_bytes);
        let help = "Groups without this detail, because of ottla.metrics.groups.max.bytes";
        let levels = [("topic", Detail::Topic), ("partition", Detail::Partition)];
        let levels = levels.into_iter().filter(|(_, level)| *level <= max_detail);
        let omitted =
            levels.map(|(name, level)| (name, details.len() - with_detail(&details, level).count()));
        text.gauge("ottla_metrics_omitted_groups", help).by("detail", omitted);
        self.write_groups(text, &details);
        self.write_topics(text, &details);
        self.write_partitions(text, &details);
    }

    fn write_groups(&self, text: &mut MetricsWriter, details: &[GroupDetail<'_>]) {
        let lags = self.groups.iter().filter_map(|group| {
            let topic_lags = group.topics.iter().filter_map(|topic| self.lag(topic, Lag::Waiting));
            Some((group.labels(), topic_lags.reduce(i64::saturating_add)?))
        });
        text.gauge("ottla_group_lag", "Records of all topics that the group can still read").samples(lags);
        text.gauge("kafka_consumergroup_members", "Members of a consumer group")
            .samples(with_detail(details, Detail::Topic).map(|group| (group.labels(), group.listed.members)));
        let mut rebalancing =
            text.gauge("ottla_group_rebalancing", "1 if a group has members and is not stable");
        for GroupDetail { group, detail } in details {
            let is_rebalancing = !matches!(group.listed.state, "Stable" | "Empty");
            // A value of 1 is written at any level of detail, because alerts depend on it.
            if is_rebalancing || *detail >= Detail::Topic {
                rebalancing.sample(&group.labels(), u8::from(is_rebalancing));
            }
        }
    }

    fn write_topics(&self, text: &mut MetricsWriter, details: &[GroupDetail<'_>]) {
        let all = || topics(details, Detail::Topic);
        let sum = |topic| self.offsets(topic, Lag::Offsets).map(|it| it.1).fold(0, i64::saturating_add);
        text.gauge("kafka_consumergroup_current_offset_sum", "Committed offsets of a topic, added up")
            .samples(all().map(|(labels, topic)| (labels, sum(topic))));
        text.gauge("kafka_consumergroup_lag_sum", "Records of a topic after the committed offsets")
            .samples(all().filter_map(|(labels, topic)| Some((labels, self.lag(topic, Lag::Offsets)?))));
    }

    fn write_partitions(&self, text: &mut MetricsWriter, details: &[GroupDetail<'_>]) {
        let all = || {
            topics(details, Detail::Partition).flat_map(|(labels, topic)| {
                let offsets = self.offsets(topic, Lag::Offsets);
                offsets
                    .map(move |(index, offset, lag)| (labels.clone().with("partition", index), offset, lag))
            })
        };
        text.gauge("kafka_consumergroup_current_offset", "Committed offset of a partition")
            .samples(all().map(|(labels, offset, _)| (labels, offset)));
        text.gauge("kafka_consumergroup_lag", "Records after the committed offset of a partition")
            .samples(all().filter_map(|(labels, _, lag)| Some((labels, lag?))));
    }
}
