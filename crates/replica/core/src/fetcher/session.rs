//! The follower's side of a fetch session (KIP-227). It tracks what the leader has cached about each
//! partition, so that an incremental request needs to contain only the changes.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{ErrorCode, LeaderEpoch, Offset, TopicPartitionId};

/// Fetch parameters of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionFetch {
    /// Leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// First offset to fetch.
    pub offset: Offset,
    /// Epoch of the follower's last record; -1 if there is none.
    pub last_epoch: LeaderEpoch,
    /// The follower's log start.
    pub log_start: Offset,
}

/// A full fetch request with all partitions, or an incremental one with only the changed ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionRequest {
    /// Id of the session; 0 if there is none yet.
    pub session_id: i32,
    /// Number of the request in its session; 0 in a full request.
    pub session_epoch: i32,
    /// Partitions that are new or have changed.
    pub partitions: Vec<(TopicPartitionId, PartitionFetch)>,
    /// Maximum bytes of records for each of `partitions`.
    pub partition_max_bytes: Vec<usize>,
    /// Partitions that leave the session.
    pub forgotten: Vec<TopicPartitionId>,
    /// Maximum bytes of records in the response.
    pub max_bytes: usize,
    /// True if the request fetches ahead, leaving out partitions that are still being appended. It must then
    /// ask the leader to respond without waiting.
    pub is_ahead: bool,
}

/// A session with one leader.
#[derive(Debug, Default)]
pub(super) struct Session {
    id: i32,
    /// Epoch of the next request. 0 makes it a full request.
    epoch: i32,
    /// The partitions in the leader's session cache, assuming that it has received the current request.
    remembered: BTreeMap<TopicPartitionId, PartitionFetch>,
    /// Partitions that may differ from `remembered`.
    changed: BTreeSet<TopicPartitionId>,
    /// Partitions for which the leader has sent offsets since the last request, but the follower has not
    /// applied them.
    unapplied: BTreeSet<TopicPartitionId>,
    /// True while a request of this session waits for its response.
    in_flight: bool,
}

impl Session {
    /// Records that a partition has changed, or is no longer fetched.
    pub(super) fn touch(&mut self, key: TopicPartitionId) {
        self.changed.insert(key);
    }

    /// Records that a partition needs the leader's high watermark and log start again. Within a session, the
    /// leader sends them only when they change, so the next request that includes the partition must be a
    /// full one.
    pub(super) fn request_offsets_again(&mut self, key: TopicPartitionId) {
        self.unapplied.insert(key);
    }

    /// Returns the fetch parameters that the leader has cached for a partition.
    pub(super) fn remembered(&self, key: &TopicPartitionId) -> Option<&PartitionFetch> {
        self.remembered.get(key)
    }

    /// Returns the next request. `all` iterates over all partitions to fetch, and `current` finds one of
    /// them.
    pub(super) fn next(
        &mut self,
        all: impl Iterator<Item = (TopicPartitionId, PartitionFetch)>,
        current: impl Fn(&TopicPartitionId) -> Option<PartitionFetch>,
    ) -> SessionRequest {
        // Only a full request makes the leader repeat its offsets. See `request_offsets_again`.
        if std::mem::take(&mut self.unapplied).iter().any(|key| current(key).is_some()) {
            self.reset();
        }
        self.in_flight = true;
        let changed = std::mem::take(&mut self.changed);
        let mut request =
            SessionRequest { session_id: self.id, session_epoch: self.epoch, ..SessionRequest::default() };
        if self.epoch == 0 {
            request.partitions = all.collect();
            self.remembered = request.partitions.iter().copied().collect();
            return request;
        }
        for key in changed {
            match current(&key) {
                Some(fetch) if self.remembered.get(&key) != Some(&fetch) => {
                    self.remembered.insert(key, fetch);
                    request.partitions.push((key, fetch));
                }
                Some(_) => {}
                None => request.forgotten.extend(self.remembered.remove(&key).map(|_| key)),
            }
        }
        request
    }

    /// True if a response is expected. Other responses belong to an earlier session.
    pub(super) fn is_in_flight(&self) -> bool {
        self.in_flight
    }

    /// Processes the session fields of a response. False if the response has no partitions, so that a full
    /// request must follow.
    pub(super) fn on_response(&mut self, error: ErrorCode, session_id: i32) -> bool {
        self.in_flight = false;
        match error {
            ErrorCode::NONE if session_id == 0 => {
                // The leader has no session for this follower. The partitions in the response are still
                // valid.
                self.id = 0;
                self.epoch = 0;
                true
            }
            ErrorCode::NONE => {
                self.id = session_id;
                self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
                true
            }
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND => {
                self.id = 0;
                self.epoch = 0;
                false
            }
            _ => {
                self.reset();
                false
            }
        }
    }

    /// Closes the session with the next request and starts another. Needed if it is unknown whether the
    /// leader has received the last request.
    pub(super) fn reset(&mut self) {
        self.in_flight = false;
        self.epoch = 0;
    }
}
