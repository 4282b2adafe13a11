//! Reports about the logs of partitions without a leader. The controller elects the most complete log.

use bytes::{Buf, BufMut, Bytes};
use ottla_types::{LeaderEpoch, Offset, TopicId, TopicPartitionId};
use uuid::Uuid;

use super::Loss;

/// Tag of the field in BrokerHeartbeat that carries the reports. Kafka's controllers ignore it.
pub const REPORTS_TAG: i32 = 0x4f54;
/// Version of the encoding.
const VERSION: u8 = 0;
const UNCLEAN: u8 = 1;
const HOLE: u8 = 2;

/// State of one replica's log while its partition has no leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogReport {
    /// Leader epoch in which the partition has no leader. The log does not change during this epoch.
    pub leader_epoch: LeaderEpoch,
    /// First offset of the log.
    pub start: Offset,
    /// The log has all records from `start` up to this offset.
    pub end: Offset,
    /// The last epochs that have records, with their first offsets, oldest first. At most
    /// [`MAX_EPOCHS`](Self::MAX_EPOCHS).
    pub epochs: Vec<(LeaderEpoch, Offset)>,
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

    /// True if this log reaches at least as far as `other`, and has the same record at the end of `other`. A
    /// record before the reported epochs counts as the same.
    pub fn contains(&self, other: &Self) -> bool {
        let at_end = self.epochs.iter().rfind(|(_, start)| *start < other.end);
        let is_same = other.epochs.is_empty() || at_end.is_none_or(|(epoch, _)| *epoch == other.last_epoch());
        self.end >= other.end && is_same
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.put_i32(self.leader_epoch);
        for offset in [self.start, self.end, self.loss.map_or(-1, |loss| loss.synced)] {
            out.put_i64(offset);
        }
        let has_hole = self.loss.is_some_and(|loss| loss.hole.is_some());
        out.put_u8(if self.unclean { UNCLEAN } else { 0 } | if has_hole { HOLE } else { 0 });
        out.put_u8(u8::try_from(self.epochs.len()).expect("a report has few epochs"));
        for (epoch, start) in &self.epochs {
            out.put_i32(*epoch);
            out.put_i64(*start);
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let leader_epoch = bytes.try_get_i32().ok()?;
        let mut offset = || bytes.try_get_i64().ok();
        let (start, end, synced) = (offset()?, offset()?, offset()?);
        let (flags, count) = (bytes.try_get_u8().ok()?, bytes.try_get_u8().ok()?);
        let epochs = (0..count).map(|_| Some((bytes.try_get_i32().ok()?, bytes.try_get_i64().ok()?)));
        Some(Self {
            leader_epoch,
            start,
            end,
            epochs: epochs.collect::<Option<_>>()?,
            loss: (synced >= 0).then_some(Loss { synced, hole: (flags & HOLE != 0).then_some(end) }),
            unclean: flags & UNCLEAN != 0,
        })
    }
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
        LogReport { leader_epoch: 9, start: 0, end, epochs, loss: None, unclean: true }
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
    fn contains_another_log_only_when_histories_agree() {
        let other = report(&[(1, 0)], 12);
        assert!(report(&[(1, 0), (4, 12)], 20).contains(&other));
        assert!(!report(&[(1, 0), (4, 10)], 20).contains(&other));
        assert!(!report(&[(1, 0)], 11).contains(&other));
        assert!(other.contains(&report(&[], 0)));
    }
}
