//! Creates a replica when a metadata image assigns its partition to this broker.
//!
//! `Hosting::create` takes these steps:
//!
//! 1. It finds the log. That is the one that was loaded at startup, if its topic id matches. If there is
//!    none, it is a *future log*, the copy that an interrupted move between log directories has left.
//!    Otherwise an empty log is created.
//! 2. It determines whether the replica has a *loss*, that is, lacks records that it had synced to disk.
//!    Storage detects missing segments itself. This module adds the cases in which a whole log or log
//!    directory has disappeared, so that the empty replacement is not mistaken for a complete log.
//! 3. It builds the `Replica`. Depending on its loss, the replica starts as *ineligible*: it is reported to
//!    the controller with the placeholder directory `INELIGIBLE`, which keeps it out of the ISR and prevents
//!    its election.
//! 4. It continues an unfinished move to another log directory.
//!
//! Logs that turn out not to belong on this broker may have the only copy of their records, so they are not
//! deleted. They are renamed to *stray* directories, which are left to the operator.

use std::sync::{Arc, atomic::Ordering};

use ottla_config::TopicConfig;
use ottla_metadata::{Image, Partition as Assigned, Topic, directory};
use ottla_metrics::Traffic;
use ottla_replica_core::{Partition, hosting::FutureLogAction};
use ottla_storage::Log;
use ottla_storage_core::{LeaderEpochs, recovery::LogLoss};
use ottla_types::{ErrorCode, REMOTE_METADATA_TOPIC, TopicId, TopicPartition, TopicPartitionId};
use uuid::Uuid;

use super::Hosting;
use crate::{
    Replica,
    components::Components,
    log_dirs::{
        Dir,
        future_log::{self, FutureLog},
        startup::{self, LoadedLog},
    },
    partition::IneligibleReason,
    producer_state,
    settings::log_config,
};

impl Hosting {
    /// Creates a replica. `None` if its log is corrupt or offline, or the disk fails.
    pub(super) fn create(
        &mut self,
        topic: &Topic,
        traffic: &Arc<Traffic>,
        number: i32,
        assigned: &Assigned,
        settings: &Arc<TopicConfig>,
    ) -> Option<Arc<Replica>> {
        let Components { registry, assignments, moves, losses, .. } = self.components.clone();
        let name = TopicPartition { topic: Arc::clone(&topic.name), partition: number };
        let assigned_dir = assigned.directory_of(registry.node).unwrap_or_default();
        if self.logs.corrupt.contains(&name) {
            if assigned_dir != directory::LOST {
                assignments.assign(TopicPartitionId { topic: topic.id, partition: number }, directory::LOST);
            }
            return None;
        }
        let loaded = match self.logs.found.remove(&name) {
            // `?` returns if the disk fails. The log of another topic gives `None`, so a new log is created.
            Some((dir, loaded)) => claim_log(&dir, loaded, topic)?.map(|loaded| (dir, loaded)),
            None => self.claim_future(&name, topic.id, assigned_dir),
        };
        // `loss_of` suspects a loss if the metadata assigns a directory that this broker does not have. For
        // an ineligible replica, however, that directory is only the placeholder. It is then no sign of a
        // loss, unless the log is missing at startup, because it may have been on a disk that is gone.
        let ignores_assigned_dir =
            assigned_dir == directory::INELIGIBLE && (loaded.is_some() || !self.is_first_image);
        let (dir, LoadedLog { mut log, producers }) = match loaded {
            Some(loaded) => loaded,
            None => self.create_log(name.clone(), topic.id, assigned, settings)?,
        };
        log.update_config(log_config(settings, number));
        let assigned_dir = if ignores_assigned_dir { directory::UNASSIGNED } else { assigned_dir };
        let loss = self.loss_of(&name, &log, assigned_dir);
        dir.fail_on_error(log.set_loss(loss));
        // Count the loss for the metric, unless the replica is being recreated after `salvage_if_elected`, in
        // which case it was counted at startup.
        losses.add(loss.is_some_and(|loss| self.is_first_image || loss == LogLoss::End).into());
        let future = self.take_future(&dir, &log);
        let partition = Partition::new(
            registry.node,
            self.partition_settings(settings, number),
            (log.log_start(), log.log_end()),
            log.checkpointed_high_watermark().unwrap_or(log.log_start()),
            LeaderEpochs::new(log.epochs()),
            producers,
        )
        .with_remote_start(log.remote_start())
        .after_restart(self.is_first_image && !dir.storage.was_clean(), loss);
        // Segments that were deleted by hand from a log without a checkpoint look like remote ones. A topic
        // can also seem untiered because the metadata is outdated, so skipping them needs more evidence.
        let never_tiers =
            registry.remote.get().is_none() && registry.image().topic(REMOTE_METADATA_TOPIC).is_none();
        let has_no_remote_records = !settings.wants_tiering && (log.is_from_kafka() || never_tiers);
        let settings = Arc::clone(settings);
        let clock = Arc::clone(&registry.clock);
        let remote = Arc::clone(&registry.remote);
        let replica =
            Replica::new(topic.id, Arc::clone(traffic), (dir, log), partition, settings, clock, remote);
        if loss.is_some_and(|loss| loss.must_be_ineligible(assigned.replicas.len())) {
            replica.ineligible_reasons.store(IneligibleReason::Loss as u8, Ordering::Release);
        }
        self.changes.incomplete.extend(loss.map(|_| Arc::clone(&replica)));
        replica.store_aborted();
        if replica.syncs_at_once() || assigned.adding_replicas_catching_up().any(|node| node == registry.node)
        {
            // The last process may have been killed between a write and its sync. These replicas must not
            // report records that are not on disk, so sync them now.
            replica.with(|state| state.log.as_mut().and_then(|log| replica.on_disk(|| log.flush())));
        }
        // `false`: a new replica has no previous settings in which it was tiered.
        replica.drop_remote_if_switched_off(false);
        if has_no_remote_records {
            replica.start_at_first_segment();
        }
        if let Some(future) = future {
            moves.begin(&replica, future);
        }
        Some(replica)
    }

    /// Salvages the log of an elected replica if that log is closed, and retires the replica so that it is
    /// created again from the result. Returns false if the replica stays.
    ///
    /// A log is *closed* if its files contradict its checkpoint, and a *salvage* opens it without the missing
    /// records. The replica has marked itself ineligible, so only an unclean election can have chosen it,
    /// which counts as the operator's consent to losing records.
    pub(super) fn salvage_if_elected(&mut self, replica: &Replica, assigned: &Assigned) -> bool {
        let node = self.components.registry.node;
        let is_elected =
            assigned.leader == node && assigned.directory_of(node) == Some(directory::INELIGIBLE);
        if !is_elected || replica.is_stuck() || replica.location().dir.is_offline() {
            return false;
        }
        let dir = Arc::clone(&replica.location().dir);
        let salvaged = replica.with(|state| match state.log.as_ref().filter(|log| log.is_closed()) {
            Some(closed) => dir.activity.run_long(|| startup::salvage(closed, &dir)),
            None => Ok(None),
        });
        let salvaged = salvaged.inspect_err(|error| {
            dir.salvage_retry.retry_unless(!error.is_temporary());
            tracing::error!("{} stays closed: {error}", replica.name);
        });
        let Ok(Some(loaded)) = salvaged else { return false };
        replica.retire(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        self.logs.found.insert(replica.name.clone(), (dir, loaded));
        true
    }

    /// Returns the loss of a replica's log. An empty log has one if it replaces a log that has disappeared.
    fn loss_of(&mut self, name: &TopicPartition, log: &Log, assigned_dir: Uuid) -> Option<LogLoss> {
        // True if startup found a log with synced records missing, and `log` lacks some of those records.
        let was_missing = self.logs.missing.remove(name).is_some_and(|(dir, missing)| {
            dir.fail_on_error(dir.storage.forget_missing(name));
            let is_same_topic = missing.topic_id.is_zero() || missing.topic_id == log.topic_id();
            is_same_topic && log.log_end() < missing.synced
        });
        // A directory without an id may be the assigned one.
        let is_known =
            |id| self.components.dirs.opened().iter().any(|dir| dir.id().is_none_or(|own| own == id));
        let has_dir =
            [directory::UNASSIGNED, directory::MIGRATING].contains(&assigned_dir) || is_known(assigned_dir);
        let what = match log.loss() {
            Some(loss) => return Some(loss),
            None if was_missing => "its directory is gone, or was moved only in part",
            None if !has_dir && log.log_end() == 0 => "its log was corrupt, or in a log dir that is gone",
            None => return None,
        };
        tracing::error!(
            "{name} has lost records: {what}. The broker fetches them from another replica if it can"
        );
        Some(LogLoss::End)
    }

    /// Creates an empty log. If a disk hangs or the error is transient, the creation is retried later.
    fn create_log(
        &mut self,
        name: TopicPartition,
        topic: TopicId,
        assigned: &Assigned,
        settings: &TopicConfig,
    ) -> Option<(Arc<Dir>, LoadedLog)> {
        let node = self.components.registry.node;
        let Some(dir) = self.choose_dir(&name, assigned.directory_of(node).unwrap_or_default()) else {
            if self.components.dirs.online().any(|dir| dir.hangs()) {
                // Leave the ISR until the log exists, provided that another replica is in sync.
                if assigned.has_other_isr_member(node) {
                    let id = TopicPartitionId { topic, partition: name.partition };
                    self.components.assignments.assign(id, directory::INELIGIBLE);
                }
                self.pending_creations.insert(name);
            }
            return None;
        };
        match dir.create(&name, topic, log_config(settings, name.partition)) {
            Ok(log) => {
                self.preferred_dirs.remove(&name);
                Some((dir, LoadedLog { log, producers: Default::default() }))
            }
            Err(error) => {
                self.uncount_log(&dir);
                if error.is_temporary() {
                    self.pending_creations.insert(name);
                }
                None
            }
        }
    }

    /// Chooses the log directory of a new log, and counts the log there. Call
    /// [`uncount_log`](Self::uncount_log) if the log is not created.
    pub(super) fn choose_dir(&mut self, name: &TopicPartition, assigned_dir: Uuid) -> Option<Arc<Dir>> {
        if self.pending_removals.iter().any(|(replica, _)| replica.name == *name) {
            // The previous log with this name is not removed yet, and the next startup could mistake it for
            // the new one.
            return None;
        }
        let config = self.components.registry.config();
        let preferred = self.preferred_dirs.get(name).copied();
        self.count_logs();
        let dir = self.components.dirs.choose(&config, name, assigned_dir, preferred, &self.log_counts)?;
        self.log_counts[dir.number] += 1;
        Some(Arc::clone(dir))
    }

    /// Undoes the counting of a log by [`choose_dir`](Self::choose_dir).
    pub(super) fn uncount_log(&mut self, dir: &Dir) {
        self.log_counts[dir.number] -= 1;
    }

    /// Uses a future log for the replica, because the replica's own log is gone. This happens after a crash
    /// during a move.
    fn claim_future(
        &mut self,
        name: &TopicPartition,
        topic: TopicId,
        assigned_dir: Uuid,
    ) -> Option<(Arc<Dir>, LoadedLog)> {
        let (dir, log) = self.logs.futures.get(name)?;
        // The replica's own log may be in an offline directory. The future log then replaces it only if the
        // controller has already assigned the future log's directory.
        let is_expected = dir.id() == Some(assigned_dir) || self.components.dirs.offline_count() == 0;
        if !is_expected || dir.is_offline() || log.topic_id() != topic {
            return None;
        }
        let (dir, log) = self.logs.futures.remove(name)?;
        tracing::warn!(
            "{name}: its log is missing, so the future log in log dir {} replaces it",
            dir.path().display()
        );
        dir.ok_or_fail(dir.storage.promote(&log))?;
        let (producers, error) = producer_state::replay(&log, &dir.producer_memory);
        if let Some(error) = error {
            dir.fail(&error);
        }
        Some((dir, LoadedLog { log, producers }))
    }

    /// Finds the future log of a move that began before the restart. Truncates it to the part that equals the
    /// log.
    fn take_future(&mut self, dir: &Arc<Dir>, log: &Log) -> Option<Arc<FutureLog>> {
        let (destination, mut copy) = self.logs.futures.remove(log.partition())?;
        let has_same_topic_id = copy.topic_id() == log.topic_id();
        let is_in_other_dir = !Arc::ptr_eq(dir, &destination);
        let has_loss = log.loss().is_some();
        match FutureLogAction::of(has_loss, copy.loss().is_some(), has_same_topic_id, is_in_other_dir) {
            FutureLogAction::KeepAsStray => {
                keep_as_stray(&destination, copy, "it is an unfinished copy of a log that has lost records")
            }
            FutureLogAction::Delete => destination.remove(copy),
            FutureLogAction::Continue => {
                destination.ok_or_fail(future_log::truncate_to_match(&mut copy, log))?;
                return Some(FutureLog::new(destination, copy));
            }
        }
        None
    }

    /// Keeps one log of each partition, and turns the others into stray directories.
    ///
    /// A directory that is back after a failure can have an old log of a partition that has since been
    /// assigned to this broker again. The controller knows the directory of the new log, unless this broker
    /// stopped before it could report it. In that case, the log with the later records is kept.
    pub(super) fn keep_duplicates_as_strays(&mut self, image: &Image) {
        let node = self.components.registry.node;
        let is_assigned = |(dir, loaded): &(Arc<Dir>, LoadedLog)| {
            let name = loaded.log.partition();
            let assigned = image.partition(&name.topic, name.partition).and_then(|it| it.directory_of(node));
            assigned.is_some() && assigned == dir.id()
        };
        // Prefer the assigned directory, then the current topic id, then the later epoch and log end.
        let rank = |candidate: &(Arc<Dir>, LoadedLog)| {
            let log = &candidate.1.log;
            let is_of_topic = image.topic(&log.partition().topic).is_some_and(|it| it.id == log.topic_id());
            (is_assigned(candidate), is_of_topic, log.epochs().last().map(|(epoch, _)| *epoch), log.log_end())
        };
        for mut duplicate in std::mem::take(&mut self.logs.duplicates) {
            if let Some(kept) = self.logs.found.get_mut(duplicate.1.log.partition())
                && rank(&duplicate) > rank(kept)
            {
                std::mem::swap(kept, &mut duplicate);
            }
            keep_as_stray(&duplicate.0, duplicate.1.log, "another log dir has a newer log of this partition");
        }
        // An old log that cannot be opened stays where it is, but must not keep the new one offline.
        self.logs.corrupt.retain(|name| !self.logs.found.get(name).is_some_and(is_assigned));
    }

    /// Turns the logs that have no replica in the first image into stray directories. Their topics were
    /// deleted, or moved to other brokers, while this broker was down. A future log stays if the log that it
    /// copies may be in an offline directory.
    pub(super) fn keep_unassigned_as_strays(&mut self) {
        for (_, (dir, loaded)) in std::mem::take(&mut self.logs.found) {
            keep_as_stray(&dir, loaded.log, "this partition is not assigned to this broker");
        }
        let image = self.components.registry.image();
        let node = self.components.registry.node;
        // Forget the missing logs of unassigned partitions, unless the index store refuses that.
        self.logs.missing.retain(|name, (dir, _)| {
            let is_assigned =
                image.partition(&name.topic, name.partition).is_some_and(|one| one.is_replica(node));
            is_assigned || dir.ok_or_fail(dir.storage.forget_missing(name)).is_none()
        });
        for (name, (dir, log)) in std::mem::take(&mut self.logs.futures) {
            let topic = image.topic_by_id(log.topic_id()).filter(|topic| topic.name == name.topic);
            let assigned = topic.and_then(|topic| topic.partition(name.partition));
            if assigned.is_some_and(|assigned| assigned.is_replica(node)) {
                self.logs.futures.insert(name, (dir, log));
            } else {
                let why = "it is a future log, and its partition is not assigned to this broker";
                keep_as_stray(&dir, log, why);
            }
        }
    }
}

/// Checks that a log that was found on disk belongs to `topic`. Returns `Some(None)` if it belongs to another
/// topic and was turned into a stray directory, and `None` if the disk failed.
fn claim_log(dir: &Dir, mut loaded: LoadedLog, topic: &Topic) -> Option<Option<LoadedLog>> {
    let name = loaded.log.partition().clone();
    let id = loaded.log.topic_id();
    if id == TopicId::ZERO {
        tracing::warn!("{name} has lost its partition.metadata: it is assigned to topic id {}", topic.id);
        dir.ok_or_fail(loaded.log.adopt(topic.id))?;
    } else if id != topic.id {
        // A topic of the same name was deleted while this broker was down.
        let why = format!("it has the topic id {id}, but the topic of this name has the id {}", topic.id);
        keep_as_stray(dir, loaded.log, &why);
        return Some(None);
    }
    Some(Some(loaded))
}

/// Renames a log that does not belong here to a stray directory. It may have the only copy of the data, so
/// deleting it is left to an operator.
pub(super) fn keep_as_stray(dir: &Dir, log: Log, why: &str) {
    let from = log.reader().path();
    if let Some(to) = dir.ok_or_fail(dir.storage.stray_log(log)) {
        tracing::warn!(
            "{} is a stray log: {why}. It was renamed to {}. Delete that directory if its data is not \
             needed. To restore it, stop the broker, give the directory its old name, and start with the \
             right metadata",
            from.display(),
            to.display()
        );
    }
}
