//! Lets a feature on every broker keep an in-memory copy of an internal topic, whichever brokers lead its
//! partitions (ADR 0083).
//!
//! Tiered storage and the schema registry both store their state in a topic, and each broker that runs them
//! must read all of it. This module has the parts that they share:
//!
//! 1. [`create`] creates the topic if it is missing.
//! 2. [`follow`] watches the metadata for the topic's leaders. It asks the feature's [`Subscriber`] to group
//!    the partitions into *sources*, each of which is one leader with the partitions to read from it.
//! 3. One task for each source calls [`Subscriber::advance`] in a loop, which reads and applies the next
//!    records. When a leader changes, all tasks are stopped and step 2 is repeated.
//!
//! The subscriber does the reading itself, with two helpers: [`LeaderRead`] reads from a replica on this
//! broker, and [`VerifiedBatches`] checks the batches from any broker before they are applied.

mod batches;
mod local;

use std::{pin::pin, sync::Arc, time::Duration};

use ottla_codec::messages::create_topics_request::CreatableTopic;
use ottla_metadata::{Image, ImageCell};
use ottla_service::Task;
use ottla_types::{Clock, NodeId, TopicId, WarnEachMinute};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

pub use self::{
    batches::{ReadPosition, VerifiedBatches},
    local::{LeaderRead, check_position, wait_for_records},
};
use crate::controller::ActiveController;

/// Backoff after the first failed read. It grows with each failure.
const READ_BACKOFF: Duration = Duration::from_millis(50);
/// Number of consecutive failed reads that causes a warning. A few failures are normal after an election.
const MANY_FAILED_READS: u32 = 20;
/// Delay between attempts to create the topic.
const CREATION_BACKOFF: Duration = Duration::from_secs(1);
/// Number of failed creations that causes a warning. A few failures are normal while a cluster starts.
const MANY_FAILED_CREATIONS: u64 = 10;

/// A feature whose state consists of the records of an internal topic.
pub trait Subscriber: Send + Sync + 'static {
    /// The name of the topic.
    const TOPIC: &str;
    /// The name of the feature, as the subject of a sentence in the log.
    const FEATURE: &str;

    /// A leader and the partitions to read from it.
    type Source: Send + Sync;

    /// Returns the sources for the given leader of each partition, and discards the state of an earlier topic
    /// of the same name. No read is running during this call. A missing topic has the id zero and no leaders.
    fn assign(&self, topic: TopicId, leaders: &[NodeId]) -> Vec<Self::Source>;

    /// Waits for the next records of a source and applies them, or returns the reason why it cannot.
    /// The future is dropped when a leader changes.
    fn advance(&self, source: &Self::Source) -> impl Future<Output = Result<(), String>> + Send;
}

/// Returns Kafka's replication factor of three, or less for a smaller cluster.
///
/// The number of `brokers` alone may understate the cluster's size, because some may not have started yet.
/// The replication factor of `__consumer_offsets` (`offsets_replication_factor`) indicates the intended size.
pub fn default_replication_factor(offsets_replication_factor: i32, brokers: usize) -> i16 {
    offsets_replication_factor.max(brokers.min(3) as i32).clamp(1, 3) as i16
}

/// Creates a topic if it is missing, and returns when this broker's metadata has it.
///
/// `settings` receives the number of registered brokers. `remedy` is appended to the warning that is logged
/// if the creation keeps failing.
pub async fn create(
    controller: &ActiveController,
    image: &Arc<ImageCell>,
    clock: &dyn Clock,
    settings: impl Fn(usize) -> CreatableTopic,
    remedy: &str,
) {
    let warning = WarnEachMinute::default();
    for attempt in 1_u64.. {
        let topic = settings(image.get().brokers.len());
        let name = topic.name.to_string();
        let replicas = topic.replication_factor;
        let exists = |image: &Image| image.topic(&name).is_some();
        if exists(&image.get()) {
            return;
        }
        match controller.create_topic(topic).await {
            Ok(true) => info!("Created {name} with the replication factor {replicas}"),
            Err(reason) if attempt > MANY_FAILED_CREATIONS && warning.warns(clock.ticks()) => {
                warn!("{name} cannot be created: {reason}. {remedy}");
            }
            _ => {}
        }
        let _ = timeout(CREATION_BACKOFF, image.watch().until(exists)).await;
    }
}

/// Reads the subscriber's topic with one task for each source, and replaces the tasks when a leader changes.
///
/// Returns after `stop`, once no task can change the subscriber's state any more. Dropping the future also
/// stops the tasks, but does not wait for one that is blocked on a disk.
pub async fn follow<S: Subscriber>(
    subscriber: &Arc<S>,
    image: &Arc<ImageCell>,
    clock: &Arc<dyn Clock>,
    stop: impl Future<Output = ()>,
) {
    let leaders_in = |image: &Image| match image.topic(S::TOPIC) {
        Some(topic) => (topic.id, topic.partitions.iter().map(|partition| partition.leader).collect()),
        None => (TopicId::ZERO, Vec::new()),
    };
    let start = |source| Task::start(S::TOPIC, keep_reading(subscriber.clone(), source, clock.clone()));
    let mut images = image.watch();
    let mut stop = pin!(stop);
    let mut is_stopped = false;
    while !is_stopped {
        let id_and_leaders = leaders_in(&image.get());
        let tasks: Vec<Task> =
            subscriber.assign(id_and_leaders.0, &id_and_leaders.1).into_iter().map(start).collect();
        tokio::select! {
            _ = images.until(|image| leaders_in(image) != id_and_leaders) => {}
            () = &mut stop => is_stopped = true,
        }
        tasks.iter().for_each(Task::stop);
        for task in tasks {
            task.join().await;
        }
    }
}

/// Reads one source forever, and backs off after failures.
async fn keep_reading<S: Subscriber>(subscriber: Arc<S>, source: S::Source, clock: Arc<dyn Clock>) {
    let warning = WarnEachMinute::default();
    let mut failures = 0;
    loop {
        if let Err(reason) = subscriber.advance(&source).await {
            failures = MANY_FAILED_READS.min(failures + 1);
            if failures == MANY_FAILED_READS && warning.warns(clock.ticks()) {
                warn!("{} cannot read {}: {reason}", S::FEATURE, S::TOPIC);
            }
            sleep(READ_BACKOFF * failures).await;
        } else {
            failures = 0;
            if warning.resolve() {
                info!("{} can read {} again", S::FEATURE, S::TOPIC);
            }
            ottla_service::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_one_replica_only_when_cluster_has_one_node() {
        assert_eq!(default_replication_factor(1, 1), 1);
        assert_eq!(default_replication_factor(3, 1), 3);
        assert_eq!(default_replication_factor(1, 5), 3);
    }
}
