//! Reports to the controller which log directories hold this broker's replicas (AssignReplicasToDirs,
//! KIP-858).
//!
//! Assignments are queued, and one task sends them, one request at a time, until the controller has accepted
//! them. Besides reporting where a log is, the request has two more uses:
//!
//! - A replica that moves to another directory (KIP-113) requests that directory before it switches to its
//!   copy there. The controller's confirmation allows the move to complete.
//! - A replica whose disk hangs or is full, or whose log is corrupt or incomplete, makes itself *ineligible*
//!   by reporting a special directory id that counts as offline. The controller then removes it from the ISR
//!   and does not elect it. It becomes eligible again by reporting its real directory.

use std::sync::{Arc, OnceLock, Weak, atomic::Ordering};

use ottla_codec::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};
use ottla_metadata::{directory, feature};
use ottla_replica_core::requests::{self, ReplicaDirs};
use ottla_service::Task;
use ottla_types::{Backoff, ErrorCode, TopicId, TopicPartitionId};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{Notify, watch},
};
use uuid::Uuid;

use crate::{ControllerClient, Replica, partition::IneligibleReason, registry::ReplicaRegistry};

/// Maximum number of replicas in a request, as in Kafka. More replicas wait for the next request.
const MAX_REPLICAS: usize = 2_250;
/// Wait before a retry.
const BACKOFF: Backoff = Backoff::from_millis(50, 10_000);

/// Assignments that the controller does not know yet.
#[derive(Default)]
struct AssignmentQueue {
    /// For later requests.
    queued: ReplicaDirs,
    /// In the current request.
    sent: ReplicaDirs,
}

impl AssignmentQueue {
    /// Queues an assignment. False if the same one is already queued or in the current request.
    fn add(&mut self, id: TopicPartitionId, dir: Uuid) -> bool {
        if self.queued.get(&id).or(self.sent.get(&id)) == Some(&dir) {
            return false;
        }
        self.queued.insert(id, dir);
        true
    }

    /// Queues an assignment even if the current request has it. False if the same one is already queued.
    ///
    /// Requests can reach the controller out of order: an older one that had timed out may be handled after
    /// the current one, and undo it. If this broker has already seen the metadata with that result, no later
    /// metadata change would trigger another report, so the assignment must be sent once more.
    fn add_again(&mut self, id: TopicPartitionId, dir: Uuid) -> bool {
        self.queued.insert(id, dir) != Some(dir)
    }

    /// Fills the next request. `assigned` returns the directory in the metadata, or `None` for a deleted
    /// partition. Returns the assignments that need no request, because the metadata already has them.
    fn fill_request(&mut self, assigned: impl Fn(TopicPartitionId) -> Option<Uuid>) -> ReplicaDirs {
        let mut already_assigned = ReplicaDirs::new();
        while self.sent.len() < MAX_REPLICAS
            && let Some((id, dir)) = self.queued.pop_first()
        {
            match assigned(id) {
                Some(assigned) if assigned == dir => already_assigned.insert(id, dir),
                Some(_) => self.sent.insert(id, dir),
                None => None,
            };
        }
        already_assigned
    }

    /// Ends the current request. Failed assignments are queued again, unless a newer one is queued for the
    /// same replica.
    fn finish_request(&mut self, failed: ReplicaDirs) {
        self.sent.clear();
        for (id, dir) in failed {
            self.queued.entry(id).or_insert(dir);
        }
    }
}

/// Sends assignments to the controller, one request at a time.
pub(crate) struct Assignments {
    registry: Arc<ReplicaRegistry>,
    pending: Mutex<AssignmentQueue>,
    /// Number of assignments that the controller does not know yet.
    unconfirmed_count: watch::Sender<usize>,
    /// Wakes the task when there is something to send.
    signal: Arc<Notify>,
    task: OnceLock<Task>,
}

impl Assignments {
    pub(crate) fn new(registry: Arc<ReplicaRegistry>) -> Self {
        let pending = Mutex::default();
        let unconfirmed_count = watch::Sender::new(0);
        Self { registry, pending, unconfirmed_count, signal: Arc::default(), task: OnceLock::new() }
    }

    /// Starts the task that sends the requests.
    pub(crate) fn start(self: &Arc<Self>, runtime: &Handle, controller: Arc<dyn ControllerClient>) {
        let work = run(Arc::downgrade(self), Arc::clone(&self.signal), controller);
        self.task.get_or_init(|| Task::start_on(runtime, "dir-assignments", work));
    }

    /// Ends the task.
    pub(crate) fn stop(&self) {
        self.task.get().inspect(|task| task.stop());
    }

    /// Wakes the task, because the broker has registered.
    pub(crate) fn wake(&self) {
        self.signal.notify_one();
    }

    /// True if the controller must know the directory of each replica. Old metadata versions do not record
    /// directories.
    pub(crate) fn are_required(&self) -> bool {
        self.task.get().is_some() && self.metadata_has_dirs()
    }

    fn metadata_has_dirs(&self) -> bool {
        self.registry.image().feature_level(feature::METADATA_VERSION) >= directory::LEVEL
    }

    fn update<T>(&self, f: impl FnOnce(&mut AssignmentQueue) -> T) -> T {
        let mut pending = self.pending.lock();
        let result = f(&mut pending);
        self.unconfirmed_count.send_replace(pending.queued.len() + pending.sent.len());
        result
    }

    /// Reports that this broker's replica is in `dir`.
    pub(crate) fn assign(&self, id: TopicPartitionId, dir: Uuid) {
        if self.metadata_has_dirs() && self.update(|pending| pending.add(id, dir)) {
            self.signal.notify_one();
        }
    }

    /// Queues the assignment of the directory to which a replica is moving. Does nothing for an ineligible
    /// replica, because reporting a real directory would make it eligible again.
    pub(crate) fn request_move(&self, replica: &Replica, dir: Uuid) {
        // The eligibility is read under the lock, so that the report of a concurrent change is queued later.
        if self.update(|pending| !replica.is_ineligible() && pending.add(replica.id(), dir)) {
            self.signal.notify_one();
        }
    }

    /// Reports the directory of a replica's log, or that the replica is ineligible.
    pub(crate) fn report(&self, replica: &Replica) {
        // The directory is read under the lock, so that the last report reflects the latest state.
        let add = |pending: &mut AssignmentQueue| {
            replica.reported_dir().is_some_and(|dir| pending.add_again(replica.id(), dir))
        };
        if self.metadata_has_dirs() && self.update(add) {
            self.signal.notify_one();
        }
    }

    /// Adds or removes a reason why a replica is ineligible, and reports any change.
    pub(crate) fn set_ineligible(&self, replica: &Replica, reason: IneligibleReason, applies: bool) {
        let before = match applies {
            true => replica.ineligible_reasons.fetch_or(reason as u8, Ordering::AcqRel),
            false => replica.ineligible_reasons.fetch_and(!(reason as u8), Ordering::AcqRel),
        };
        // Report only if this call has flipped the reason's bit.
        if (before & reason as u8 != 0) != applies {
            self.report(replica);
        }
    }

    /// True if the controller has accepted all reports, and therefore knows of all ineligible replicas.
    pub(crate) fn are_confirmed(&self) -> bool {
        self.are_required() && *self.unconfirmed_count.borrow() == 0
    }

    /// Waits until the controller knows the directories of all replicas.
    pub(crate) async fn wait_until_confirmed(&self) {
        // Fails only if the sender is dropped, and `self` holds it.
        let _ = self.unconfirmed_count.subscribe().wait_for(|left| *left == 0).await;
    }

    /// Returns the next request with its assignments. `None` if there are none, or the broker is not
    /// registered.
    fn next_request(&self) -> Option<(AssignReplicasToDirsRequest, ReplicaDirs)> {
        let broker_epoch = self.registry.broker_epoch()?;
        let (already_assigned, sent) = self.update(|pending| {
            // The metadata image is read under the queue's lock. If a newer image has a different directory,
            // applying it calls `assign` afterward, which queues this broker's directory again.
            let already_assigned = pending.fill_request(|id| self.registry.assigned_dir(id));
            (already_assigned, pending.sent.clone())
        });
        already_assigned.into_iter().for_each(|(id, dir)| self.confirm(id, dir));
        (!sent.is_empty()).then(|| (requests::assign_dirs(self.registry.node, broker_epoch, &sent), sent))
    }

    /// Allows a move to `dir` to complete, because the controller knows the new directory.
    fn confirm(&self, id: TopicPartitionId, dir: Uuid) {
        let future = self.registry.by_id(id).and_then(|replica| replica.future_log());
        if let Some(future) = future.filter(|future| future.dir.id() == Some(dir)) {
            future.assigned.store(true, Ordering::Release);
        }
    }

    /// Processes a response. Returns true if some assignments must be sent again.
    fn handle_response(
        &self,
        mut sent: ReplicaDirs,
        response: Result<AssignReplicasToDirsResponse, ErrorCode>,
    ) -> bool {
        let response = response.and_then(|response| match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response),
            error => Err(error),
        });
        let dirs = response.map(|response| response.directories).unwrap_or_else(|error| {
            tracing::debug!("AssignReplicasToDirs failed: {error}");
            Vec::new()
        });
        for (dir, topic) in dirs.iter().flat_map(|dir| dir.topics.iter().map(move |topic| (dir.id, topic))) {
            for partition in &topic.partitions {
                let id =
                    TopicPartitionId { topic: TopicId(topic.topic_id), partition: partition.partition_index };
                match ErrorCode(partition.error_code) {
                    // Ignore a result for an assignment that this request did not contain.
                    _ if sent.get(&id) != Some(&dir) => {}
                    ErrorCode::NONE => {
                        sent.remove(&id);
                        self.confirm(id, dir);
                    }
                    error => tracing::debug!("AssignReplicasToDirs for {id:?} failed: {error}"),
                }
            }
        }
        // Whatever remains in `sent` has failed and is retried. This ends for a deleted topic too, because
        // `fill_request` drops its assignments.
        let retry = !sent.is_empty();
        self.update(|pending| pending.finish_request(sent));
        retry
    }
}

/// Sends requests until stopped. Holds no strong reference while it waits, because that would keep the log
/// directories locked.
async fn run(assignments: Weak<Assignments>, signal: Arc<Notify>, controller: Arc<dyn ControllerClient>) {
    let mut backoff = BACKOFF;
    loop {
        let Some((request, sent)) = assignments.upgrade().and_then(|it| it.next_request()) else {
            signal.notified().await;
            continue;
        };
        let response = controller.assign_dirs(request).await;
        if assignments.upgrade().is_some_and(|it| it.handle_response(sent, response)) {
            tokio::time::sleep(backoff.next_wait()).await;
        } else {
            backoff.reset();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_dirs_that_are_already_in_a_request() {
        let id = |partition| TopicPartitionId { topic: TopicId::METADATA, partition };
        let mut pending = AssignmentQueue::default();
        let a = Uuid::from_u128(1);
        let b = Uuid::from_u128(2);
        assert!(pending.add(id(0), a) && pending.add(id(1), a));
        assert!(!pending.add(id(0), a));
        // The metadata already has the directory of partition 0.
        let already_assigned = pending.fill_request(|partition| Some(if partition == id(0) { a } else { b }));
        assert_eq!(
            (already_assigned, &pending.sent),
            (ReplicaDirs::from([(id(0), a)]), &ReplicaDirs::from([(id(1), a)]))
        );
        assert!(!pending.add(id(1), a));
        assert!(pending.add(id(0), a), "the next image has another dir");
        assert!(pending.add(id(1), b));
        // The request fails, and partition 1 has a newer assignment.
        pending.finish_request(ReplicaDirs::from([(id(1), a)]));
        assert_eq!(pending.fill_request(|_| Some(Uuid::nil())), ReplicaDirs::new());
        assert_eq!(pending.sent, ReplicaDirs::from([(id(0), a), (id(1), b)]));
    }
}
