//! The part of a group's page in the console that only share groups have.
//!
//! It adds up what the partition leaders report about the group's share partitions (the `queues` of their
//! reports):
//!
//! - *Open records* were delivered and are not finished, and *retries* are those whose first delivery has
//!   failed.
//! - With `ottla.share.key.order.enable`, a record *waits for its key* until the earlier records with the
//!   same key are finished.
//! - A record that the group has given up on *waits for a dead letter* until its entry in the group's dead
//!   letter topic is written.

use maud::{Html, html};
use ottla_report::SharePartitionReport;
use ottla_types::TopicPartition;

use super::GroupDetails;
use crate::{
    html::{self, count, number},
    records::PartitionSource,
    request::Request,
};

/// Returns the record counts of a share group, the key that holds back the most records, and a link to its
/// dead letters.
pub(super) async fn show(request: &Request, details: &GroupDetails) -> Html {
    let loaded = details.reports.all().flat_map(|it| &it.queues).filter(|it| it.load_error.is_none());
    let share_partitions: Vec<&SharePartitionReport> = loaded.collect();
    let sum = |of: fn(&SharePartitionReport) -> i64| {
        let bound = if details.diagnosis.is_lag_complete { "" } else { "≥ " };
        format!("{bound}{}", number(share_partitions.iter().map(|it| of(it)).sum::<i64>()))
    };
    html! {
        (html::tiles(&[
            ("Open records", sum(|it| it.open)),
            ("Retries", sum(|it| it.retries)),
            ("Waiting for their key", sum(|it| it.waiting_for_key)),
            ("Waiting for a dead letter", sum(|it| it.waiting_for_dead_letter)),
        ]))
        @if let Some(key) = blocking_key(request, details, &share_partitions).await { (key) }
        @if let Some(topic) = share_partitions.iter().find_map(|it| it.dead_letter_topic.as_deref()) {
            p { a href=(html::url("/topics/records", &[("topic", topic)])) { "Dead letters in " (topic) } }
        } @else if share_partitions.first().is_some_and(|it| !it.hides_dead_letters) {
            p.hint { "Rejected records are dropped. Set " code { "errors.deadletterqueue.topic.name" } " to keep them." }
        }
    }
}

/// Describes the key that holds back the most records, preferring keys whose record has failed. With
/// `ottla.share.key.order.enable`, a record waits until the earlier records with its key are finished.
/// Returns `None` if there is no such key, or if the user may not read it.
async fn blocking_key(
    request: &Request,
    details: &GroupDetails,
    share_partitions: &[&SharePartitionReport],
) -> Option<Html> {
    let blocked = share_partitions.iter().filter_map(|it| Some((it, it.blocking_key?)));
    let (SharePartitionReport { topic, partition, .. }, record) =
        blocked.max_by_key(|(_, it)| (it.has_failed, it.waiting))?;
    let at = TopicPartition::new(topic.as_str(), *partition);
    let leader = details.positions.iter().find(|it| it.partition == at)?.leader;
    // The report has only the offset of the blocking record, so the record is fetched to get its key.
    let source = PartitionSource { request, topic, partition: *partition, leader, decoder: None };
    let [key, _] = source.previews(record.offset).await.ok()?;
    Some(html! {
        p {
            "The key " (key) " holds back " (count(record.waiting, "record")) " behind "
            a href=(html::record_url(topic, *partition, record.offset)) { "offset " (record.offset) " of " (at) } "."
        }
    })
}
