//! The topics whose batches this broker checks, and their metrics.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use ottla_metrics::{Counter, Labels, MetricsSource, MetricsWriter};
use ottla_replica_manager::{Replica, ReplicaManager};
use ottla_schemas_core::{InvalidReason, ValidationResults};
use ottla_types::{Millis, TopicId, WarnEachMinute};
use parking_lot::RwLock;
use tokio::sync::Notify;

use super::Validator;

/// After a batch has waited for the node's copy of `_schemas`, a topic in `count` mode (which accepts invalid
/// records) trusts the copy for this many milliseconds instead of waiting again.
const WAIT_PAUSE_MS: i64 = 5000;

/// The checked topics. Each has a replica on this broker, or had one a moment ago.
#[derive(Default)]
pub(super) struct Topics {
    all: RwLock<BTreeMap<TopicId, Arc<Topic>>>,
    added: Notify,
}

#[derive(Default)]
pub(super) struct Topic {
    name: Arc<str>,
    checked: Counter,
    unchecked: Counter,
    invalid: [Counter; InvalidReason::NAMES.len()],
    /// The monotonic time in milliseconds from which a batch of this topic may wait again.
    next_wait: AtomicI64,
    pub(super) warning: WarnEachMinute,
}

impl Topics {
    /// Returns the topic of a replica. Adds it if it is new.
    pub(super) fn get(&self, replica: &Replica) -> Arc<Topic> {
        let id = replica.id().topic;
        if let Some(topic) = self.all.read().get(&id) {
            return topic.clone();
        }
        let mut all = self.all.write();
        if all.is_empty() {
            self.added.notify_one();
        }
        let new = || Arc::new(Topic { name: replica.name().topic.clone(), ..Topic::default() });
        all.entry(id).or_insert_with(new).clone()
    }

    /// Waits until a topic is added to the empty table.
    pub(super) async fn wait_for_first_topic(&self) {
        self.added.notified().await;
    }

    /// Removes the topics that are no longer validated or have no replica on this broker. Returns true if any
    /// topic remains.
    pub(super) fn retain_checked(&self, replicas: &ReplicaManager) -> bool {
        let is_checked = |id: TopicId, topic: &Topic| {
            let hosted = replicas.topic(&topic.name).filter(|hosted| hosted.id == id);
            hosted.is_some_and(|it| it.replicas().next().is_some_and(|it| it.schema_validation().is_some()))
        };
        let all = self.all.read();
        let gone: Vec<_> =
            all.iter().filter(|(id, topic)| !is_checked(**id, topic)).map(|it| *it.0).collect();
        drop(all);
        let mut all = self.all.write();
        for id in gone {
            all.remove(&id);
        }
        !all.is_empty()
    }
}

impl Topic {
    /// True if a batch of a topic in `count` mode may wait for the copy now.
    pub(super) fn may_wait(&self, now: Millis) -> bool {
        now.0 >= self.next_wait.load(Ordering::Relaxed)
    }

    /// Records that a batch is waiting for the copy.
    pub(super) fn record_wait(&self, now: Millis) {
        self.next_wait.store(now.plus(WAIT_PAUSE_MS).0, Ordering::Relaxed);
    }

    pub(super) fn count(&self, results: &ValidationResults) {
        let checked = results.valid + results.invalid.iter().sum::<usize>();
        let totals = [(&self.checked, checked), (&self.unchecked, results.unchecked)];
        for (counter, count) in totals.into_iter().chain(self.invalid.iter().zip(results.invalid)) {
            if count > 0 {
                counter.add(count as u64);
            }
        }
    }
}

impl MetricsSource for Validator {
    fn write(&self, text: &mut MetricsWriter) {
        let validator_state = &self.0.validator_state;
        text.counter("ottla_schema_validation_failed_waits_total", "Requests that could not get new schemas")
            .value(validator_state.failed_waits.get());
        // Deduplicate by name, because a recreated topic briefly has two entries.
        let all = validator_state.topics.all.read().clone();
        let topics: BTreeMap<_, _> = all.values().map(|topic| (&topic.name, topic)).collect();
        text.counter("ottla_schema_validation_checked_records_total", "Checked records")
            .by("topic", topics.iter().map(|(name, topic)| (name, topic.checked.get())));
        text.counter("ottla_schema_validation_unchecked_records_total", "Records accepted unchecked")
            .by("topic", topics.iter().map(|(name, topic)| (name, topic.unchecked.get())));
        let mut invalid = text.counter("ottla_schema_validation_invalid_records_total", "Invalid records");
        for topic in topics.values() {
            for (reason, count) in InvalidReason::NAMES.iter().zip(&topic.invalid) {
                invalid.sample(&Labels::new(&[("topic", &topic.name), ("reason", reason)]), count.get());
            }
        }
    }
}
