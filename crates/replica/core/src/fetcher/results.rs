//! Records the results of a fetcher's requests, and of applying them to the logs.

use ottla_types::{ErrorCode, LeaderEpoch, Millis, Offset, TopicPartitionId};

use super::{FetchedPartition, FetcherCore, LogPosition, PartitionFetch, PauseReason, Stage};

impl FetcherCore {
    /// Records that the current long poll was interrupted.
    pub fn on_interrupted(&mut self, now: Millis) {
        self.last_interrupt = now;
        self.session.reset();
    }

    /// Records that the leader sent no valid response, and backs off before the next request.
    pub fn request_failed(&mut self, now: Millis) {
        self.session.reset();
        self.back_off(now);
    }

    fn back_off(&mut self, now: Millis) {
        self.wait_until = Some(now.plus(self.backoff.wait_ms(self.failures)));
        self.failures = self.failures.saturating_add(1);
    }

    /// Processes the session fields of a response. False if its partitions must be ignored.
    pub fn on_response(&mut self, now: Millis, error: ErrorCode, session_id: i32) -> bool {
        self.last_response = now;
        if !self.session.is_in_flight() {
            return false;
        }
        let valid = self.session.on_response(error, session_id);
        if valid {
            self.failures = 0;
        } else {
            // A single error is normal, because the leader may have closed the session. Only a second error
            // in a row delays the next request.
            if self.failures > 0 {
                self.back_off(now);
            }
            self.failures = self.failures.max(1);
        }
        valid
    }

    /// Handles the error code of one partition of a response. Returns the fetch that its data answers, or
    /// `None` if the data must be ignored because of an error or a newer assignment.
    pub fn check(&mut self, key: &TopicPartitionId, error: ErrorCode, now: Millis) -> Option<PartitionFetch> {
        let partition = self.partitions.get(key)?;
        let sent = self.session.remembered(key).copied();
        // The data is outdated if the partition's position, epoch or stage has changed since the request.
        let Some(sent) = sent.filter(|sent| partition.fetch_params() == Some(*sent)) else {
            self.session.request_offsets_again(*key);
            return None;
        };
        let is_out_of_range =
            matches!(error, ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE);
        match error {
            ErrorCode::NONE => return Some(sent),
            // Request the leader's offset range at once, but only after a pause if there were errors before.
            _ if is_out_of_range && partition.failures == 0 => self.set_stage(*key, Stage::OutOfRange),
            _ => self.pause(key, is_out_of_range, now),
        }
        None
    }

    /// Pauses a partition after an error. If `out_of_range` is true, the leader's offset range is requested
    /// after the pause, instead of fetching again.
    pub fn pause(&mut self, key: &TopicPartitionId, out_of_range: bool, now: Millis) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        partition.failures = partition.failures.saturating_add(1);
        let failures = partition.failures - 1;
        let until = now.plus(self.backoff.wait_ms(failures));
        let reason = if out_of_range { PauseReason::OutOfRange } else { PauseReason::Error };
        self.session.request_offsets_again(*key);
        self.set_stage(*key, Stage::Paused(until, reason));
    }

    /// Pauses a partition whose response was not applied completely, or whose truncation has not changed the
    /// log. The backoff is reset only if the log has grown, because otherwise a repeated error would always
    /// count as the first one.
    pub fn pause_without_full_progress(
        &mut self,
        key: &TopicPartitionId,
        leader_epoch: LeaderEpoch,
        position: LogPosition,
        now: Millis,
    ) {
        let Some(partition) = self.partition_in_epoch(key, leader_epoch) else { return };
        if position.log_end > partition.position.log_end {
            partition.failures = 0;
        }
        partition.move_to(position);
        self.pause(key, false, now);
    }

    /// Stops fetching a partition until it is assigned again, because its disk has failed.
    pub fn mark_failed(&mut self, key: &TopicPartitionId) {
        self.set_stage(*key, Stage::Failed);
    }

    /// Records the replica's position after it has applied a response from this leader epoch.
    pub fn record_progress(
        &mut self,
        key: &TopicPartitionId,
        leader_epoch: LeaderEpoch,
        position: LogPosition,
    ) {
        let Some(partition) = self.partition_in_epoch(key, leader_epoch) else { return };
        partition.failures = 0;
        let before = partition.move_to(position);
        if partition.stage != Stage::Ready {
            self.set_stage(*key, Stage::Ready);
        } else if before != partition.position {
            self.session.touch(*key);
            self.mark_unsynced(*key);
        }
        // The log was truncated, so the replica needs the leader's high watermark again.
        if position.log_end < before.log_end {
            self.session.request_offsets_again(*key);
        }
    }

    /// Records the replica's position after a response has told it to truncate. Returns true if the log end
    /// has changed.
    pub fn on_truncated(
        &mut self,
        key: &TopicPartitionId,
        sent: &PartitionFetch,
        to: LogPosition,
        now: Millis,
    ) -> bool {
        let has_moved = to.log_end != sent.offset;
        if has_moved {
            self.record_progress(key, sent.leader_epoch, to);
        } else {
            // An immediate retry would get the same response.
            self.pause_without_full_progress(key, sent.leader_epoch, to, now);
        }
        has_moved
    }

    /// Records that the replica's log start is on disk, so that requests may report it.
    pub fn log_start_synced(&mut self, key: &TopicPartitionId, leader_epoch: LeaderEpoch, start: Offset) {
        let Some(partition) = self.partition_in_epoch(key, leader_epoch) else { return };
        partition.position.log_start = start;
        self.session.touch(*key);
    }

    /// Records the replica's position after its log was adjusted to the leader's offset range. If the
    /// position has not changed, the partition pauses.
    pub fn range_adjusted(
        &mut self,
        key: &TopicPartitionId,
        leader_epoch: LeaderEpoch,
        position: LogPosition,
        now: Millis,
    ) {
        let Some(partition) = self.partition_in_epoch(key, leader_epoch) else { return };
        if partition.stage != Stage::OutOfRange {
            return;
        }
        if partition.position == position {
            return self.pause(key, false, now);
        }
        partition.position = position;
        self.set_stage(*key, Stage::Ready);
    }

    /// Returns the partition, unless it has since been assigned with another leader epoch.
    pub(super) fn partition_in_epoch(
        &mut self,
        key: &TopicPartitionId,
        leader_epoch: LeaderEpoch,
    ) -> Option<&mut FetchedPartition> {
        self.partitions.get_mut(key).filter(|partition| partition.leader_epoch == leader_epoch)
    }
}
