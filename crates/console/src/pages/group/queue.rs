//! The part of a group's page that only share groups have.

use maud::{Markup, html};
use ottla_report::SharePartitionReport;

use super::GroupDetails;
use crate::{
    html::{self, count, number},
    records::PartitionSource,
    request::Request,
};

/// Returns the record counts of a share group, its blocking key, and a link to its dead letters.
pub(super) async fn show(request: &Request, details: &GroupDetails) -> Markup {
    let loaded = details.reports.all().flat_map(|it| &it.queues).filter(|it| it.load_error.is_none());
    let queues: Vec<&SharePartitionReport> = loaded.collect();
    let sum = |of: fn(&SharePartitionReport) -> i64| {
        let bound = if details.diagnosis.is_lag_complete { "" } else { "≥ " };
        format!("{bound}{}", number(queues.iter().map(|it| of(it)).sum::<i64>()))
    };
    html! {
        (html::tiles(&[
            ("Open records", sum(|it| it.open)),
            ("Retries", sum(|it| it.retries)),
            ("Waiting for their key", sum(|it| it.waiting_for_key)),
            ("Waiting for a dead letter", sum(|it| it.waiting_for_dead_letter)),
        ]))
        @if let Some(key) = blocking_key(request, details, &queues).await { (key) }
        @if let Some(topic) = queues.iter().find_map(|it| it.dead_letter_topic.as_deref()) {
            p { a href=(html::url("/topics/records", &[("topic", topic)])) { "Dead letters in " (topic) } }
        } @else if queues.first().is_some_and(|it| !it.hides_dead_letters) {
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
    queues: &[&SharePartitionReport],
) -> Option<Markup> {
    let blocked = queues.iter().filter_map(|queue| Some((queue, queue.blocking_key?)));
    let (queue, head) = blocked.max_by_key(|(_, head)| (head.has_failed, head.waiting))?;
    let position = details
        .positions
        .iter()
        .find(|it| *it.at.topic == queue.topic && it.at.partition == queue.partition)?;
    let source = PartitionSource {
        request,
        topic: &queue.topic,
        partition: queue.partition,
        leader: position.leader,
        decoder: None,
    };
    let [key, _] = source.previews(head.offset).await.ok()?;
    Some(html! {
        p {
            "The key " (key) " holds back " (count(head.waiting, "record")) " behind "
            a href=(html::record_url(&queue.topic, queue.partition, head.offset)) { "offset " (head.offset) " of " (position.at) } "."
        }
    })
}
