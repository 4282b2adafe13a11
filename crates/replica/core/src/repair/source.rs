//! Chooses and verifies the *sources* of a repair: the other replicas from which a replica with corrupt
//! batches gets intact ones.
//!
//! A repair first tries to copy single batches. [`sources`] says which brokers to ask, and [`is_candidate`]
//! whether the returned batch may be used.
//!
//! If that cannot work, the replica must *resync*: discard its log and replicate it again. It may have the
//! last intact copy of other records, so it first makes sure that the source can serve all of its committed
//! records. The caller sends a Fetch at [`SourceVerification::offset`] and passes the result to
//! [`SourceVerification::on_response`], until that returns a verdict:
//!
//! - Reading begins at the corrupt replica's local log start. It moves back if the source has earlier records
//!   on disk, and forward if the source has already deleted that offset.
//! - The source is healthy once the reads have reached its high watermark.
//! - It is unhealthy if a Fetch fails, or if its high watermark is *stale*, that is, possibly far below the
//!   committed records, as after a restart or an election.

use std::ops::Range;

use ottla_metadata::{Image, Partition};
use ottla_storage_core::LeaderEpochs;
use ottla_types::{ErrorCode, LeaderEpoch, NodeId, Offset};

/// Returns the replicas that `node` asks for the copy of a batch, in this order.
pub fn sources(node: NodeId, assigned: &Partition, image: &Image) -> Vec<NodeId> {
    let is_other = |other: &NodeId| *other != node && image.broker(*other).is_some_and(|it| !it.fenced);
    let mut others: Vec<_> = assigned.replicas.iter().copied().filter(is_other).collect();
    // In-sync replicas come first, so that an uncommitted batch is not used where a committed one is
    // available.
    others.sort_by_key(|other| !assigned.is_in_sync(*other));
    others
}

/// True if a source's batch with this last offset and epoch may replace one in a log with the epochs `own`.
/// At or above the source's high watermark, a batch may come from a former leader, so its epoch must match.
pub fn is_candidate(own: &LeaderEpochs, last: Offset, epoch: LeaderEpoch, high_watermark: Offset) -> bool {
    last < high_watermark || own.epoch_of(last) == Some(epoch)
}

/// A source's response to a Fetch, whose batches have passed their checksums.
#[derive(Clone, Copy, Debug)]
pub struct SourceResponse {
    /// The source's log start.
    pub log_start: Offset,
    /// The first offset on the source's disk. `None` if the source is a Kafka broker.
    pub local_start: Option<Offset>,
    /// The source's high watermark.
    pub high_watermark: Offset,
    /// True if the source may have [committed records above its high
    /// watermark](crate::Partition::has_stale_high_watermark). Kafka brokers do not report this.
    pub is_stale: bool,
    /// The last offset of the batches; `None` if there are none.
    pub last: Option<Offset>,
}

impl SourceResponse {
    /// True if compaction has removed all of the source's committed batches from `offset` on, where the Fetch
    /// began. The source will never have a copy, so this counts as
    /// [`ContentDiffers`](super::RepairResult::ContentDiffers).
    ///
    /// Compaction keeps the last batch below the high watermark, but a truncation can remove it afterwards.
    pub fn has_compacted_away(&self, offset: Offset) -> bool {
        let on_disk = self.local_start.unwrap_or(self.log_start)..self.high_watermark;
        self.last.is_none() && on_disk.contains(&offset)
    }
}

/// The progress of [`Step::VerifySource`](super::Step::VerifySource).
#[derive(Clone, Copy, Debug, Default)]
pub struct SourceVerification {
    /// Offset of the next Fetch.
    next: Offset,
    /// The lowest high watermark of the responses.
    end: Option<Offset>,
    /// True if `next` was out of range. That error does not include the source's log start, so the next Fetch
    /// asks for the corrupt replica's high watermark, only to learn the log start from the response.
    seeks_start: bool,
    /// The first offset that this verification has fetched.
    first: Option<Offset>,
    /// The log start of the corrupt replica.
    own_start: Offset,
}

impl SourceVerification {
    /// Returns the offset of the next Fetch. The arguments describe the corrupt replica, and `remote` is the
    /// range of offsets that it has only in remote storage.
    pub fn offset(&mut self, remote: Range<Offset>, high_watermark: Offset) -> Offset {
        if self.seeks_start {
            return high_watermark;
        }
        self.own_start = remote.start;
        // The first Fetch begins at the local log start, and no Fetch begins before the log start.
        self.next = self.next.max(remote.start).max(*self.first.get_or_insert(remote.end));
        self.next
    }

    /// Processes a response. Returns whether the source is healthy, or `None` if another Fetch is needed.
    pub fn on_response(&mut self, result: Result<SourceResponse, ErrorCode>) -> Option<bool> {
        // The second value is true if this Fetch was sent only to learn the source's log start.
        match (result, std::mem::take(&mut self.seeks_start)) {
            // The verification would stop at the stale high watermark, and miss later records of which the
            // corrupt replica may have the last intact copy.
            (Ok(SourceResponse { is_stale: true, .. }), _) => return Some(false),
            // This follower's log start may be behind the source's, so find out where the source's log
            // begins.
            (Err(ErrorCode::OFFSET_OUT_OF_RANGE), false) => self.seeks_start = true,
            (Ok(response), true) if response.log_start > self.next => self.next = response.log_start,
            // These batches are not committed yet, so the source may lack records.
            (Ok(response), _) if response.last >= Some(response.high_watermark) => return Some(false),
            // A resync fetches all local records of the source, including those that this replica has
            // offloaded, so they must be verified too.
            (Ok(SourceResponse { local_start: Some(start), .. }), false)
                if Some(start.max(self.own_start)) < self.first =>
            {
                self.next = start;
                self.first = Some(start);
            }
            // The offset is not on the source's disk, and the source has not downloaded it from remote
            // storage yet.
            (Ok(SourceResponse { local_start, last: None, .. }), false) if Some(self.next) < local_start => {
                return Some(false);
            }
            // The batches are intact. Continue after them, up to the lowest high watermark seen so far.
            (Ok(response), false) => {
                let end = response.high_watermark.min(self.end.unwrap_or(Offset::MAX));
                self.end = Some(end);
                self.next = response.last.map_or(end, |last| last.saturating_add(1));
                return (self.next >= end).then_some(true);
            }
            _ => return Some(false),
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a source with batches of ten records, for a replica with the offsets 10 to 40. Returns whether
    /// the source is healthy, and the fetched offsets.
    fn read(log_start: Offset, high_watermark: Offset, corrupt: Option<Offset>) -> (bool, Vec<Offset>) {
        let mut read = SourceVerification::default();
        let mut offsets = Vec::new();
        loop {
            let from = read.offset(10..10, 40);
            offsets.push(from);
            let result = if !(log_start..=high_watermark).contains(&from) {
                Err(ErrorCode::OFFSET_OUT_OF_RANGE)
            } else if corrupt == Some(from) {
                Err(ErrorCode::KAFKA_STORAGE_ERROR)
            } else {
                Ok(SourceResponse {
                    log_start,
                    local_start: Some(log_start),
                    high_watermark,
                    is_stale: false,
                    last: (from < high_watermark).then_some(from + 9),
                })
            };
            if let Some(is_healthy) = read.on_response(result) {
                return (is_healthy, offsets);
            }
        }
    }

    #[test]
    fn reads_from_the_start_of_the_source_when_it_is_later() {
        assert_eq!(read(0, 40, None), (true, vec![10, 20, 30]));
        assert_eq!(read(20, 50, None), (true, vec![10, 40, 20, 30, 40]));
    }

    #[test]
    fn reads_offloaded_offsets_when_the_source_still_has_them() {
        let mut read = SourceVerification::default();
        let steps = [(); 4].map(|()| {
            let from = read.offset(0..30, 40);
            let response = SourceResponse {
                log_start: 0,
                local_start: Some(10),
                high_watermark: 40,
                is_stale: false,
                last: Some(from + 9),
            };
            (from, read.on_response(Ok(response)))
        });
        assert_eq!(steps, [(30, None), (10, None), (20, None), (30, Some(true))]);
    }

    #[test]
    fn finds_the_start_when_the_source_has_unconfirmed_batches() {
        let mut read = SourceVerification::default();
        read.on_response(Err(ErrorCode::OFFSET_OUT_OF_RANGE));
        let response = SourceResponse {
            log_start: 20,
            local_start: Some(20),
            high_watermark: 40,
            is_stale: false,
            last: Some(49),
        };
        assert_eq!((read.on_response(Ok(response)), read.offset(10..10, 40)), (None, 20));
    }

    #[test]
    fn refuses_the_source_when_its_high_watermark_is_stale() {
        for is_stale in [false, true] {
            let response = SourceResponse {
                log_start: 0,
                local_start: Some(0),
                high_watermark: 10,
                is_stale,
                last: Some(9),
            };
            assert_eq!(SourceVerification::default().on_response(Ok(response)), Some(!is_stale));
        }
    }

    #[test]
    fn blames_compaction_only_when_a_committed_local_offset_has_no_batch() {
        let empty = SourceResponse {
            log_start: 0,
            local_start: Some(5),
            high_watermark: 8,
            is_stale: false,
            last: None,
        };
        assert_eq!([4, 5, 7, 8].map(|offset| empty.has_compacted_away(offset)), [false, true, true, false]);
        assert!(
            SourceResponse { local_start: None, ..empty }.has_compacted_away(4),
            "Kafka names no local start"
        );
        assert!(!SourceResponse { last: Some(7), ..empty }.has_compacted_away(5));
    }

    #[test]
    fn skips_unconfirmed_batch_when_its_epoch_differs() {
        let own = LeaderEpochs::new([(1, 0), (3, 20)]);
        assert_eq!([2, 3].map(|epoch| is_candidate(&own, 25, epoch, 10)), [false, true]);
    }

    #[test]
    fn refuses_the_source_when_it_is_corrupt_or_short() {
        assert_eq!(read(20, 40, Some(30)), (false, vec![10, 40, 20, 30]));
        assert_eq!(read(0, 0, None), (false, vec![10, 40]));
        let unconfirmed = SourceResponse {
            log_start: 0,
            local_start: None,
            high_watermark: 0,
            is_stale: false,
            last: Some(9),
        };
        assert_eq!(SourceVerification::default().on_response(Ok(unconfirmed)), Some(false));
    }
}
