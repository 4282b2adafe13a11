//! Hands the partitions of a hung or full disk over to other brokers, if these can serve them (ADR 0027).
//!
//! The broker keeps sending heartbeats in both cases, so the controller would not move any leader by itself.
//! A replica therefore marks itself *ineligible*: the broker reports it to the controller as offline, which
//! removes it from the ISR and moves its leadership.
//!
//! While a disk hangs, the watchdog thread calls [`Failover::advance`] at each check:
//!
//! 1. It looks for a *witness*, an in-sync replica on another broker whose disk keeps working for a few
//!    seconds. Without one, storage that all brokers share may be pausing, and moving leaders would not help.
//! 2. It makes the replicas on the hung disk ineligible, if their partitions have other in-sync replicas.
//! 3. Once the controller has confirmed that, or the broker has fenced itself because it is isolated, it
//!    fails the writes that wait for these replicas, so that the producers retry at the new leaders.
//!
//! For a full disk, the directory's periodic space check calls [`follow_disk_space`].

use ottla_types::{ErrorCode, Millis, NodeId};

use crate::{
    Replica, components::Components, corruption::repair::RepairSources, log_dirs::Dir,
    partition::IneligibleReason,
};

/// Time in ms for which the disk of another broker must work while this one hangs. Each broker tests its disk
/// with a small write at intervals, so two brokers can notice the start and the end of a shared storage pause
/// up to one interval apart. This time is longer than that interval.
const WITNESS_MS: i64 = 4_000;

/// The progress of the failover from one hung disk.
#[derive(Default)]
pub(crate) struct Failover {
    /// Selects the replica on another broker whose disk is watched.
    witness_index: usize,
    /// Time since which that disk is known to work.
    works_since: Option<Millis>,
    pub(crate) has_marked_ineligible: bool,
}

impl Failover {
    /// Takes the next step for a directory whose disk hangs. May wait some seconds for another broker.
    pub(crate) fn advance(&mut self, components: &Components, dir: &Dir) {
        if !self.has_marked_ineligible && self.has_witness(components, dir) {
            mark_ineligible(components, dir);
            self.has_marked_ineligible = true;
        }
        // If the metadata log is on the hung disk, this broker never sees the new leaders, so the
        // controller's response has to serve as the proof that leadership has moved.
        if self.has_marked_ineligible
            && (components.assignments.are_confirmed() || components.connectivity.is_self_fenced())
        {
            components.registry.each_in(dir, |replica| fail_writes(replica, dir));
        }
    }

    /// True if the disk of another in-sync replica has worked for long enough. Without this check, a pause of
    /// shared storage, which affects all brokers at once, would move leaders and only cause duplicates.
    fn has_witness(&mut self, components: &Components, dir: &Dir) -> bool {
        let mut candidates = Vec::new();
        components.registry.each_in(dir, |replica| {
            candidates
                .extend(others_in_sync(components, replica).into_iter().map(|node| (replica.clone(), node)));
        });
        let Some((replica, node)) = candidates.iter().cycle().nth(self.witness_index) else { return false };
        // This single request is never canceled, so `is_stopped` always returns false.
        if !RepairSources::new(components, replica, &|| false).has_working_disk(*node) {
            self.witness_index += 1;
            self.works_since = None;
            return false;
        }
        let now = components.registry.clock.ticks();
        now.since(*self.works_since.get_or_insert(now)) >= WITNESS_MS
    }
}

fn others_in_sync(components: &Components, replica: &Replica) -> Vec<NodeId> {
    let image = components.registry.image();
    let partition = image.partition_by_id(replica.topic_id, replica.name.partition);
    let isr = partition.iter().flat_map(|it| &it.isr).copied();
    isr.filter(|node| *node != components.registry.node).collect()
}

/// Makes the replicas of a hung directory ineligible, if their partitions have other in-sync replicas.
fn mark_ineligible(components: &Components, dir: &Dir) {
    let mut count = 0;
    components.registry.each_in(dir, |replica| {
        if !others_in_sync(components, replica).is_empty() {
            components.assignments.set_ineligible(replica, IneligibleReason::Hang, true);
            count += 1;
        }
    });
    tracing::warn!("Replicas of log dir {} that leave the ISR: {count}", dir.path().display());
}

/// Fails the writes that wait for an ineligible replica, so that their clients retry at the new leader. The
/// clients of all other replicas keep waiting, because their records may still reach the log, and a retry
/// would duplicate them.
fn fail_writes(replica: &Replica, dir: &Dir) {
    if replica.is_ineligible() {
        dir.syncer.fail_waiting(&replica.location().reader);
        replica.release_writers(ErrorCode::KAFKA_STORAGE_ERROR);
    }
}

/// Makes the leaders on a full disk ineligible, or makes them eligible again once that no longer helps.
///
/// Replicas hold the same records, so their disks often fill up together. Therefore only a leader makes
/// itself ineligible, and only while the other replicas can accept writes without it. One replica always
/// remains for reads and deletions.
pub(crate) fn follow_disk_space(components: &Components, dir: &Dir) {
    let is_full = !dir.space().accepts_producer_appends();
    components.registry.each_in(dir, |replica| {
        let has_led = replica.view().is_leader || replica.is_ineligible_for(IneligibleReason::Full);
        let needed = replica.settings.load().min_insync_replicas.max(1);
        // An ineligible replica cannot complete its move to another log directory.
        let must_leave_isr = is_full
            && has_led
            && others_in_sync(components, replica).len() >= needed
            && replica.peek(|state| state.future.is_none());
        components.assignments.set_ineligible(replica, IneligibleReason::Full, must_leave_isr);
    });
}
