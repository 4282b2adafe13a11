//! Describes for the log which replicas a metadata change assigns to this broker or removes from it.

use ottla_metadata::{Topic, TopicsDelta};
use ottla_types::{FirstFew, NodeId};

/// Returns one line that lists the replicas added to or removed from `node`. `None` if there are none.
pub(super) fn describe(node: NodeId, delta: &TopicsDelta) -> Option<String> {
    let mut got = FirstFew::default();
    let mut removed = FirstFew::default();
    for topic in &delta.created {
        only_in(node, topic, None, &mut got);
    }
    for topic in &delta.deleted {
        only_in(node, topic, None, &mut removed);
    }
    for (old, new) in &delta.changed {
        only_in(node, new, Some(&**old), &mut got);
        only_in(node, old, Some(&**new), &mut removed);
    }
    let part = |verb: &str, list: &FirstFew| match list.count() {
        0 => None,
        1 => Some(format!("{verb} 1 replica ({list})")),
        count => Some(format!("{verb} {count} replicas ({list})")),
    };
    let parts: Vec<String> =
        [part("got", &got), part("no longer hosts", &removed)].into_iter().flatten().collect();
    (!parts.is_empty()).then(|| format!("Broker {node} {}", parts.join(" and ")))
}

/// Lists the replicas that `node` has in `topic`, but not in the `other` version of the topic.
fn only_in(node: NodeId, topic: &Topic, other: Option<&Topic>, list: &mut FirstFew) {
    for (index, _) in topic.iter().filter(|(_, partition)| partition.is_replica(node)) {
        if other.and_then(|other| other.partition(index)).is_none_or(|other| !other.is_replica(node)) {
            list.push(format_args!("{}-{index}", topic.name));
        }
    }
}
