//! Copies the offsets of consumer groups, Streams groups and share groups from a mirror's source cluster, so
//! that they can continue here after the *cutover*, which ends the mirroring and makes the topics writable.
//!
//! Offsets are stored only when the records that were written before them are here, too.
//! [`ottla_mirror_core::snapshots`] explains that rule and makes the decisions. Each broker runs this *round*
//! periodically, and on request before a planned cutover:
//!
//! 1. It syncs the mirrored partitions that it leads, which *settles* their records.
//! 2. It asks all brokers for their reports, and lets log starts follow the source's.
//! 3. It takes a snapshot of the source (module `source`).
//! 4. It stores the offsets of the groups that it coordinates (module `store`), and lets position topics
//!    advance.
//!
//! Rounds continue without the source, because they also keep the copied offsets from expiring.

mod configs;
mod source;
mod store;

use std::{collections::BTreeMap, sync::Arc};

use ottla_mirror_core::{
    Action, Note, Status,
    snapshots::{Offsets, Snapshot},
};
use ottla_mirror_state::stored::MirroredTopic;
use ottla_replica_manager::PendingAck;
use ottla_types::{Millis, OFFSETS_TOPIC, Offset, SHARE_STATE_TOPIC, millis};
use tokio::time::{sleep, timeout};

pub(crate) use self::source::check_groups;
use crate::{cutover::DURABILITY_TIMEOUT, link::MirrorLink, source::SourceMetadata};

/// Milliseconds between two rounds if the source has not been reached since this broker started.
const IDLE_MS: i64 = 1_000;

impl MirrorLink {
    /// Runs a round periodically, unless the mirror is stopped.
    pub(crate) async fn follow_groups(self: Arc<Self>) {
        // Give the first attempt to reach the source a moment, but report the groups even if it hangs.
        let _ = timeout(millis(IDLE_MS), self.wait_for_source_metadata()).await;
        let mut interval_ms = IDLE_MS;
        loop {
            if self.is_stopped() {
                *self.snapshots.lock().await = Default::default();
                self.stored_at.lock().clear();
                self.store_report(&self.groups_report, &Status::default());
            } else {
                // `false`: a periodic copy need not be exact, unlike the one before a planned cutover.
                Box::pin(self.copy_offsets(false)).await;
            }
            interval_ms = self.known_source().map_or(interval_ms, |it| it.source.settings.offsets_ms);
            sleep(millis(interval_ms)).await;
        }
    }

    fn known_source(&self) -> Option<Arc<SourceMetadata>> {
        self.source_metadata.borrow().clone()?.ok()
    }

    /// Runs one round, and returns the groups' states. `is_exact` is true for a planned cutover: the source's
    /// metadata is then refreshed first, offsets that are pending in a transaction at the source make their
    /// group count as active, and the copied offsets are fsynced.
    pub(crate) async fn copy_offsets(&self, is_exact: bool) -> Status {
        let mut snapshots = self.snapshots.lock().await;
        let mut report = self.empty_report();
        let source_metadata = match is_exact {
            true => self.refresh().await.map_err(|text| report.notes.insert(Note::error(text))).ok(),
            false => self.known_source(),
        };
        // A mirror without groups and position topics needs no syncs.
        if snapshots.newest().is_none_or(|it| it.is_awaited) {
            self.settle().await;
        }
        let asked_at = self.context.clock.ticks();
        let logs = self.merge_other_brokers(self.describe(), Action::Describe).await;
        report.group_partitions = self.group_partitions();
        let mut snapshot = None;
        if let Some(source_metadata) = &source_metadata {
            if source_metadata.source.settings.follows_deletions() {
                self.follow_log_starts(logs.deletable_before(asked_at));
            }
            let taken = Box::pin(self.take_snapshot(source_metadata, is_exact, &mut report)).await;
            snapshot = taken.map_err(|text| report.notes.insert(Note::error(text))).ok();
        }
        let has_source = snapshot.is_some();
        snapshots.update(logs, snapshot);
        for (at, limit) in snapshots.position_limits().into_iter().flatten() {
            let id = self.context.replicas.by_name(at).map(|replica| replica.id());
            let led = id.and_then(|id| self.led_partitions.lock().get(&id).cloned());
            if let Some(led) = led {
                led.progress.lock().position_limit = *limit;
            }
        }
        // After the first cutover, a group that is deleted at the source may have moved here.
        let source = if has_source && !self.has_cut_over() { source_metadata.as_deref() } else { None };
        Box::pin(self.store_groups(&snapshots, source, &mut report)).await;
        if let Some(covered) = snapshots.covered() {
            let stored = covered.shards.iter().filter(|it| report.group_partitions.get(it) == Some(&true));
            self.stored_at.lock().extend(stored.map(|shard| (*shard, covered.taken_at)));
        }
        if has_source {
            report.notes.extend(snapshots.note(self.context.clock.ticks()));
        }
        self.store_report(&self.groups_report, &report);
        if is_exact && !self.sync_offsets().await {
            report.group_partitions.values_mut().for_each(|is_done| *is_done = false);
        }
        report
    }

    /// Syncs the mirrored partitions that this broker leads, and records up to which offset they are settled.
    async fn settle(&self) {
        let mut partitions = Vec::new();
        let mut syncs = Vec::new();
        for topic in self.topics().iter().filter(|topic| topic.state.follows_source()) {
            for led in self.led_partitions_of(topic) {
                if let Some(status) = self.partition_status(topic, &led)
                    && led.progress.lock().problem.is_none()
                    && let Some(sync) = led.replica.sync_committed(status.leader_epoch)
                {
                    partitions.push((led.clone(), (status.leader_epoch, status.stable_offset)));
                    syncs.push(sync);
                }
            }
        }
        let codes = PendingAck::wait_all(&syncs, DURABILITY_TIMEOUT).await;
        for ((led, settled), _) in partitions.into_iter().zip(codes).filter(|(_, code)| code.is_ok()) {
            led.coverage.lock().settled = Some(settled);
        }
    }

    /// Deletes the records that the source had deleted before this time.
    fn follow_log_starts(&self, before: Millis) {
        let now = self.context.clock.ticks();
        let partitions: Vec<_> = self.led_partitions.lock().values().cloned().collect();
        for led in partitions.iter().filter(|led| led.replica.settings().cleanup_delete) {
            let start = led.progress.lock().source_start;
            let start = start.filter(|start| *start > led.replica.view().log_start);
            let due = led.coverage.lock().next_start(start, before, now);
            if let Some(start) = due {
                led.replica.follow_source_start(start);
            }
        }
    }

    /// Reads the offsets of this broker's groups, and then the end offsets that must be reached for them.
    async fn take_snapshot(
        &self,
        source_metadata: &SourceMetadata,
        is_exact: bool,
        report: &mut Status,
    ) -> Result<Snapshot, String> {
        let mut snapshot = Snapshot { taken_at: self.context.clock.ticks(), ..Snapshot::default() };
        let settings = &source_metadata.source.settings;
        let image = self.context.image.get();
        let has_positions = |name: &str| {
            MirroredTopic::find(&image, &self.name, name).is_some_and(|it| it.holds_positions(settings))
        };
        snapshot.position_ends = source_metadata.ends(&has_positions, 0).await;
        let (mut listed, errors) = source_metadata.list_groups().await;
        if !errors.is_empty() {
            self.refresh_requested.notify_one();
        }
        if listed.is_empty() && !errors.is_empty() {
            return Err(errors.join("; "));
        }
        snapshot.is_awaited = !listed.is_empty() || !snapshot.position_ends.is_empty();
        if report.group_partitions.is_empty() {
            // `__consumer_offsets` does not exist yet. If it is needed, report one partition as not done, so
            // that a planned cutover waits for a later round.
            report.group_partitions.insert(0, listed.is_empty());
            if !listed.is_empty() {
                (self.context.create_offsets_topic)().await;
            }
        }
        let is_led = |shard: &i32| report.group_partitions.get(shard) == Some(&true);
        listed.retain(|group| is_led(&self.context.groups.partition_of(&group.id)));
        let (groups, failures) = source_metadata.read_groups(listed, is_exact).await;
        snapshot.groups = groups;
        if errors.is_empty() && failures.is_empty() {
            snapshot.shards = report.group_partitions.keys().copied().filter(is_led).collect();
        }
        report.notes.extend(errors.into_iter().chain(failures).map(Note::error));
        if !snapshot.groups.is_empty() || !snapshot.position_ends.is_empty() {
            snapshot.ends = self.output_ends(source_metadata).await?;
        }
        Ok(snapshot)
    }

    /// Returns the end offsets of all topics of the source that may have the output of a group.
    async fn output_ends(&self, known: &SourceMetadata) -> Result<Offsets, String> {
        // The output may be in a topic that was created a moment ago.
        let current = known.source.verified_metadata(Some(&self.mirror.cluster_id)).await?;
        let topics: BTreeMap<_, _> =
            self.topics().into_iter().map(|it| (it.topic.name.clone(), it)).collect();
        let is_wanted = |name: &str| {
            current.source.settings.selects_topic(name)
                && topics.get(name).is_none_or(|it| it.state.follows_source())
        };
        let mut ends = current.ends(&is_wanted, Offset::MAX).await;
        for (at, end) in &mut ends {
            let id = current.topics.get(&*at.topic).map(|it| it.id);
            if topics.get(&at.topic).zip(id).is_some_and(|(it, id)| it.is_different_source_topic(id)) {
                *end = Offset::MAX;
            }
        }
        Ok(ends)
    }

    /// Fsyncs the partitions with offsets of groups that this broker leads. Nothing rewrites these offsets
    /// after a cutover, so they must survive a power failure on all nodes. Returns false after a failure.
    async fn sync_offsets(&self) -> bool {
        let image = self.context.image.get();
        let replicas = &self.context.replicas;
        let topics =
            [OFFSETS_TOPIC, SHARE_STATE_TOPIC].map(|name| replicas.topic_by_id(image.topic(name)?.id));
        let led = topics.iter().flatten().flat_map(|it| it.replicas()).filter(|it| it.view().is_leader);
        let syncs: Vec<_> = led.map(|replica| replica.request_sync()).collect();
        PendingAck::wait_all(&syncs, DURABILITY_TIMEOUT).await.iter().all(|code| code.is_ok())
    }

    /// Returns each partition of `__consumer_offsets`, with true if this broker leads it.
    fn group_partitions(&self) -> BTreeMap<i32, bool> {
        let image = self.context.image.get();
        let partitions = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.iter());
        partitions.map(|(index, it)| (index, it.leader == self.context.replicas.node())).collect()
    }
}
