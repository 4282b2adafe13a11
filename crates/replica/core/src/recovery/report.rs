//! Reports about the logs of partitions without a leader. The controller elects the most complete log.

use bytes::{Buf, BufMut, Bytes};
use ottla_types::{LeaderEpoch, Offset, TopicId, TopicPartitionId};
use uuid::Uuid;

use super::Loss;

/// Tag of the field in BrokerHeartbeat that carries the reports. Kafka's controllers ignore it.
pub const REPORTS_TAG: i32 = 0x4f54;
/// Version of the encoding.
const VERSION: u8 = 1;
const UNCLEAN: u8 = 1;
const HOLE: u8 = 2;

/// Leader epochs with their first offsets, oldest first. At most [`LogReport::MAX_EPOCHS`].
pub type Epochs = Vec<(LeaderEpoch, Offset)>;

/// State of one replica's log while its partition has no leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogReport {
    /// Leader epoch in which the partition has no leader. The log does not change during this epoch.
    pub leader_epoch: LeaderEpoch,
    /// First offset of the log.
    pub start: Offset,
    /// The log has all records from `start` up to this offset.
    pub end: Offset,
    /// The last epochs that have records.
    pub epochs: Epochs,
    /// The epochs of the log when this replica last became leader. The last one is the epoch that it began
    /// then. Empty if there is no such note.
    pub history: Epochs,
    /// The records that the log has lost. A hole is at `end`.
    pub loss: Option<Loss>,
    /// True if the broker has crashed, and the replica has not caught up with a leader since.
    pub unclean: bool,
}

impl LogReport {
    /// Maximum number of epochs in a report.
    pub const MAX_EPOCHS: usize = 8;

    /// Returns the epoch of the last record; -1 if there is none.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.last().map_or(-1, |(epoch, _)| *epoch)
    }

    /// Returns the offset up to which this log has the records of a leader's [`history`](Self::history).
    /// Records before the first epoch of `history` count as the same, and so do those of omitted epochs.
    /// Deleted records count, too, because they were committed.
    pub fn shared_end(&self, history: &[(LeaderEpoch, Offset)]) -> Offset {
        let end_in = |epochs: &[(LeaderEpoch, Offset)], epoch, end| {
            let place = epochs.iter().position(|(known, _)| *known == epoch)?;
            Some(epochs.get(place + 1).map_or(end, |(_, next)| *next))
        };
        let shared = history.iter().filter_map(|(epoch, _)| {
            Some(end_in(&self.epochs, *epoch, self.end)?.min(end_in(history, *epoch, Offset::MAX)?))
        });
        let before_history = history.first().map_or(0, |(_, first)| self.end.min(*first));
        shared.max().unwrap_or_else(|| before_history.max(self.omitted_end(history)).max(self.start))
    }

    /// Returns the offset up to which both this log and `history` have only epochs that are too old for this
    /// report. It is 0 if the report has all epochs of the log.
    fn omitted_end(&self, history: &[(LeaderEpoch, Offset)]) -> Offset {
        match self.epochs.first() {
            Some(&(oldest, first)) if self.epochs.len() >= Self::MAX_EPOCHS && first > self.start => {
                let later = history.iter().find(|(epoch, _)| *epoch >= oldest);
                later.map_or(first, |(_, start)| first.min(*start))
            }
            _ => 0,
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.put_i32(self.leader_epoch);
        for offset in [self.start, self.end, self.loss.map_or(-1, |loss| loss.synced)] {
            out.put_i64(offset);
        }
        let has_hole = self.loss.is_some_and(|loss| loss.hole.is_some());
        out.put_u8(if self.unclean { UNCLEAN } else { 0 } | if has_hole { HOLE } else { 0 });
        encode_epochs(&self.epochs, out);
        encode_epochs(&self.history, out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let leader_epoch = bytes.try_get_i32().ok()?;
        let mut offset = || bytes.try_get_i64().ok();
        let start = offset()?;
        let end = offset()?;
        let synced = offset()?;
        let flags = bytes.try_get_u8().ok()?;
        Some(Self {
            leader_epoch,
            start,
            end,
            epochs: decode_epochs(bytes)?,
            history: decode_epochs(bytes)?,
            loss: (synced >= 0).then_some(Loss { synced, hole: (flags & HOLE != 0).then_some(end) }),
            unclean: flags & UNCLEAN != 0,
        })
    }
}

/// Appends the encoding of `epochs`.
pub fn encode_epochs(epochs: &Epochs, out: &mut Vec<u8>) {
    out.put_u8(u8::try_from(epochs.len()).expect("a report has few epochs"));
    for (epoch, start) in epochs {
        out.put_i32(*epoch);
        out.put_i64(*start);
    }
}

/// Reads the encoding of [`encode_epochs`] from the front of `bytes`. `None` if it is cut off.
pub fn decode_epochs(bytes: &mut &[u8]) -> Option<Epochs> {
    let count = bytes.try_get_u8().ok()?;
    (0..count).map(|_| Some((bytes.try_get_i32().ok()?, bytes.try_get_i64().ok()?))).collect()
}

/// Encodes the value of the field [`REPORTS_TAG`].
pub fn encode_reports(reports: &[(TopicPartitionId, LogReport)]) -> Bytes {
    let mut out = vec![VERSION];
    for (id, report) in reports {
        out.put_u128(id.topic.0.as_u128());
        out.put_i32(id.partition);
        report.write(&mut out);
    }
    out.into()
}

/// Decodes the value of the field [`REPORTS_TAG`]. `None` if its version is unknown or it is cut off.
pub fn decode_reports(mut bytes: &[u8]) -> Option<Vec<(TopicPartitionId, LogReport)>> {
    (bytes.try_get_u8().ok()? == VERSION).then_some(())?;
    let mut reports = Vec::new();
    while !bytes.is_empty() {
        let topic = TopicId(Uuid::from_u128(bytes.try_get_u128().ok()?));
        let id = TopicPartitionId { topic, partition: bytes.try_get_i32().ok()? };
        reports.push((id, LogReport::read(&mut bytes)?));
    }
    Some(reports)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(epochs: &[(LeaderEpoch, Offset)], end: Offset) -> LogReport {
        let epochs = epochs.to_vec();
        let history = vec![(1, 0), (5, 3)];
        LogReport { leader_epoch: 9, start: 0, end, epochs, history, loss: None, unclean: true }
    }

    #[test]
    fn decodes_its_encoding_and_rejects_cut_bytes() {
        let lost =
            LogReport { loss: Some(Loss { synced: 40, hole: Some(0) }), unclean: false, ..report(&[], 0) };
        for report in [report(&[(1, 0), (4, 7)], 12), lost] {
            let reports = vec![(TopicPartitionId { topic: TopicId::METADATA, partition: 3 }, report)];
            let bytes = encode_reports(&reports);
            assert_eq!(decode_reports(&bytes), Some(reports));
            assert!((2..bytes.len()).all(|len| decode_reports(&bytes[..len]).is_none()));
        }
        assert_eq!((decode_reports(&[VERSION]), decode_reports(&[9])), (Some(Vec::new()), None));
    }

    #[test]
    fn shares_history_up_to_the_first_difference() {
        let history = [(1, 5), (3, 12), (6, 20)];
        let shared = |epochs, end| report(epochs, end).shared_end(&history);
        assert_eq!(shared(&[(1, 5), (3, 12), (6, 20)], 25), 25);
        assert_eq!(shared(&[(1, 5), (3, 12)], 30), 20);
        assert_eq!(shared(&[(1, 5), (2, 10)], 30), 10);
        assert_eq!(shared(&[(1, 5)], 11), 11);
        assert_eq!(shared(&[(0, 0)], 30), 5);
        assert_eq!(shared(&[], 0), 0);
    }
}
