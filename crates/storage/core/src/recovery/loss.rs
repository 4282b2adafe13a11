//! The ways in which a replica can lack records that it had already synced to disk, for example because files
//! were deleted or the disk was replaced (docs/adr/0081).
//!
//! Startup detects this by comparing the segment files with the log's *checkpoint*, a description of them in
//! the index store (RocksDB). Such a replica is *incomplete*, and electing it could lose committed records.
//! Its [`LogLoss`] is therefore stored across restarts, and reported to the controller in heartbeats.
//!
//! Depending on the kind of loss, the replica also marks itself *ineligible*, so that it is not elected
//! automatically, and *resyncs*, which means that it replicates the partition again from the leader. If no
//! replica has the records, an operator can accept the loss with a *salvage*, which puts empty batches in
//! their place.

use bytes::{Buf, BufMut};
use ottla_types::Offset;

/// The reason why a replica is incomplete. It stays incomplete until it has caught up with a leader, or is
/// elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLoss {
    /// Only the oldest segments are missing, for example because an operator has deleted them to free space.
    Start {
        /// The first offset on disk before the loss.
        former_start: Offset,
    },
    /// The log is a valid prefix of the partition but lacks its end, as on a new disk or during a resync.
    End,
    /// The segment files contradict their checkpoint. They are left unchanged, and an empty log is used in
    /// their place.
    Closed {
        /// The offset after the last batch in the files.
        end: Offset,
        /// The number of offsets that are missing between the files.
        missing: Offset,
    },
    /// An operator has accepted the loss of the missing records, and empty batches have taken their place.
    Salvaged {
        /// The first offset on disk before the loss, if the oldest segments are gone, too.
        former_start: Option<Offset>,
        /// The first offset at which the log may differ from those of other replicas. The special value
        /// `Offset::MAX` denotes a log that lacks both its start and its end, and whose loss no operator has
        /// accepted.
        gap: Offset,
    },
}

impl LogLoss {
    /// Combines the stored loss with the one found during startup, for a log that begins at `log_start`.
    pub fn merge(stored: Option<Self>, found: Option<Self>, log_start: Offset) -> Option<Self> {
        match (stored, found) {
            // Startup leaves the files of a closed log unchanged, so it finds that loss again unless they
            // have been restored.
            (None | Some(Self::Closed { .. }), _) | (_, Some(Self::Closed { .. })) => found,
            // A log that lacks both its start and its end is not a prefix of the partition, so `End` cannot
            // describe it. `Salvaged` with the special gap `Offset::MAX` is used instead.
            (Some(Self::End | Self::Salvaged { .. }), Some(Self::Start { former_start }))
            | (Some(Self::Start { former_start }), Some(Self::End)) => {
                Some(Self::salvaged(stored, Some(former_start), Offset::MAX))
            }
            (Some(Self::Salvaged { .. } | Self::End), _) => stored,
            // The loss is resolved if the operator has restored all files.
            (Some(Self::Start { former_start }), _) if log_start <= former_start => None,
            (Some(Self::Start { .. }), _) => stored,
        }
    }

    /// Returns the loss of a log after an operator has accepted that records from `gap` on are missing.
    pub fn salvaged(earlier: Option<Self>, former_start: Option<Offset>, gap: Offset) -> Self {
        let former_start = earlier.and_then(Self::former_start).or(former_start);
        Self::Salvaged { former_start, gap: earlier.and_then(Self::gap).map_or(gap, |first| first.min(gap)) }
    }

    /// Returns the former first offset on disk, if the oldest segments are gone.
    pub fn former_start(self) -> Option<Offset> {
        match self {
            Self::Start { former_start } => Some(former_start),
            Self::Salvaged { former_start, .. } => former_start,
            Self::End | Self::Closed { .. } => None,
        }
    }

    /// Returns the first offset that a [salvage](Self::Salvaged) has discarded.
    pub fn gap(self) -> Option<Offset> {
        if let Self::Salvaged { gap, .. } = self { Some(gap) } else { None }
    }

    /// True if the log cannot be opened, because its files contradict their checkpoint.
    pub fn is_closed(self) -> bool {
        matches!(self, Self::Closed { .. })
    }

    /// True if the log is open but lacks its end, and no operator has accepted that.
    pub fn lacks_end(self) -> bool {
        matches!(self, Self::End | Self::Salvaged { gap: Offset::MAX, .. })
    }

    /// True if the replica must leave the ISR and mark itself ineligible, so that not even a Kafka controller
    /// elects it. The only replica of a partition has no other replica to wait for, so it does this only if
    /// its log is closed.
    pub fn must_be_ineligible(self, replicas: usize) -> bool {
        self.is_closed() || (self.lacks_end() && replicas > 1)
    }

    /// Appends the encoding for the index store and for heartbeats.
    pub fn write(loss: Option<Self>, out: &mut Vec<u8>) {
        let (kind, first, second) = match loss {
            None => (0, -1, -1),
            Some(Self::Start { former_start }) => (1, former_start, -1),
            Some(Self::End) => (2, -1, -1),
            Some(Self::Closed { end, missing }) => (3, end, missing),
            Some(Self::Salvaged { former_start, gap }) => (4, former_start.unwrap_or(-1), gap),
        };
        out.put_u8(kind);
        out.put_i64(first);
        out.put_i64(second);
    }

    /// Reads the encoding of [`write`](Self::write) from the front of `bytes`. `None` if it is invalid.
    pub fn read(bytes: &mut &[u8]) -> Option<Option<Self>> {
        let kind = bytes.try_get_u8().ok()?;
        let first = bytes.try_get_i64().ok()?;
        let second = bytes.try_get_i64().ok()?;
        Some(match kind {
            0 => None,
            1 => Some(Self::Start { former_start: first }),
            2 => Some(Self::End),
            3 => Some(Self::Closed { end: first, missing: second }),
            4 => Some(Self::Salvaged { former_start: (first >= 0).then_some(first), gap: second }),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Option<LogLoss> = Some(LogLoss::Start { former_start: 5 });
    const CLOSED: Option<LogLoss> = Some(LogLoss::Closed { end: 30, missing: 10 });
    const SALVAGED: Option<LogLoss> = Some(LogLoss::Salvaged { former_start: Some(0), gap: 10 });

    #[test]
    fn ends_a_loss_only_when_its_files_are_back() {
        assert_eq!([5, 6].map(|log_start| LogLoss::merge(START, None, log_start)), [None, START]);
        assert_eq!(LogLoss::merge(CLOSED, None, 0), None);
        assert_eq!(LogLoss::merge(START, Some(LogLoss::End), 10).and_then(LogLoss::former_start), Some(5));
        let salvaged = |former_start| Some(LogLoss::Salvaged { former_start, gap: 10 });
        assert_eq!(LogLoss::merge(salvaged(None), START, 10), salvaged(Some(5)));
        for stored in [Some(LogLoss::End), SALVAGED] {
            assert_eq!(LogLoss::merge(stored, None, 10), stored);
            assert!(LogLoss::merge(stored, START, 10).and_then(LogLoss::gap).is_some(), "it is no prefix");
            assert_eq!(LogLoss::merge(stored, CLOSED, 0), CLOSED);
        }
    }

    #[test]
    fn is_ineligible_without_its_start_and_end_until_a_salvage() {
        for (stored, found) in [(START, Some(LogLoss::End)), (Some(LogLoss::End), START)] {
            let loss = LogLoss::merge(stored, found, 10).expect("a loss");
            assert_eq!([1, 3].map(|replicas| loss.must_be_ineligible(replicas)), [false, true]);
            assert!(!LogLoss::salvaged(Some(loss), None, 10).must_be_ineligible(3));
        }
    }

    #[test]
    fn keeps_the_first_gap_when_a_log_is_salvaged_twice() {
        assert_eq!(Some(LogLoss::salvaged(SALVAGED, None, 15)), SALVAGED);
    }

    #[test]
    fn decodes_its_encoding() {
        for loss in [None, START, Some(LogLoss::End), CLOSED, SALVAGED] {
            let mut bytes = Vec::new();
            LogLoss::write(loss, &mut bytes);
            assert_eq!(LogLoss::read(&mut &bytes[..]), Some(loss));
            assert_eq!(LogLoss::read(&mut &bytes[..16]), None);
        }
    }
}
