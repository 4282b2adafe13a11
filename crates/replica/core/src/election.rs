//! The reports about their logs that brokers send to the controller for leader elections.
//!
//! When a partition has no leader, each replica reports the offsets and leader epochs of its log in the
//! broker's heartbeat, so that the controller can elect the most complete log.

use bytes::{Buf, BufMut, Bytes};
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{LeaderEpoch, Offset, TopicId, TopicPartitionId};
use uuid::Uuid;

/// Tag of an Ottla-specific field in a partition of AlterPartition. The field holds a four-byte leader epoch
/// that already occurs in the log or in remote storage, and makes the controller give the leader a higher one
/// (docs/adr/0041).
pub const USED_EPOCH_TAG: i32 = 0x4f54;

/// Tag of the field in BrokerHeartbeat that carries the reports. Kafka's controllers ignore it.
pub const REPORTS_TAG: i32 = 0x4f54;
/// Version of the encoding.
const VERSION: u8 = 2;

/// State of one replica's log while its partition has no leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogReport {
    /// Leader epoch in which the partition has no leader. Only retention changes the log during this epoch.
    pub leader_epoch: LeaderEpoch,
    /// First offset of the log. If a tiered log has lost its oldest segments, it is the first local offset.
    pub start: Offset,
    /// The log has all records from `start` up to this offset.
    pub end: Offset,
    /// The last epochs that have records, each with its first offset. At most [`Self::MAX_EPOCHS`].
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// What an incomplete replica has lost. A [`LogLoss::Salvaged`] is reported as [`LogLoss::Closed`],
    /// because a salvaged log lacks records before its end, and is therefore not a prefix of the partition.
    pub loss: Option<LogLoss>,
}

impl LogReport {
    /// Maximum number of epochs in a report.
    pub const MAX_EPOCHS: usize = 16;

    /// Returns the epoch of the last record; -1 if there is none.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.last().map_or(-1, |(epoch, _)| *epoch)
    }

    /// True if this log is not empty, and every record of `other` is either in this log or was already
    /// deleted from it. False if the reports are not sufficient to show that.
    ///
    /// Two logs that have the same epoch at an offset are equal up to that offset (KIP-101). If this log has
    /// already deleted the last offset of `other`, the only requirement is that it does not continue with an
    /// older epoch, which would show that it has missed an unclean election.
    pub fn contains(&self, other: &Self) -> bool {
        let epoch_at = |offset| self.epochs.iter().rfind(|(_, first)| *first <= offset).map(|it| it.0);
        // The three cases: this log begins before the end of `other`; `other` has no records; this log has
        // already deleted the last offset of `other`.
        if self.start < other.end {
            self.end >= other.end && epoch_at(other.end - 1) == Some(other.last_epoch())
        } else if other.epochs.is_empty() {
            !self.epochs.is_empty()
        } else {
            epoch_at(self.start).is_some_and(|epoch| epoch >= other.last_epoch())
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.put_i32(self.leader_epoch);
        out.put_i64(self.start);
        out.put_i64(self.end);
        LogLoss::write(self.loss, out);
        out.put_u8(u8::try_from(self.epochs.len()).expect("a report has few epochs"));
        for (epoch, start) in &self.epochs {
            out.put_i32(*epoch);
            out.put_i64(*start);
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self {
            leader_epoch: bytes.try_get_i32().ok()?,
            start: bytes.try_get_i64().ok()?,
            end: bytes.try_get_i64().ok()?,
            loss: LogLoss::read(bytes)?,
            epochs: (0..bytes.try_get_u8().ok()?)
                .map(|_| Some((bytes.try_get_i32().ok()?, bytes.try_get_i64().ok()?)))
                .collect::<Option<_>>()?,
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

/// Decodes the value of the field [`REPORTS_TAG`]. `None` if its version is unknown or it is truncated.
pub fn decode_reports(mut bytes: &[u8]) -> Option<Vec<(TopicPartitionId, LogReport)>> {
    if bytes.try_get_u8().ok()? != VERSION {
        return None;
    }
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
        let start = epochs.first().map_or(end, |(_, first)| *first);
        LogReport { leader_epoch: 9, start, end, epochs: epochs.to_vec(), loss: None }
    }

    #[test]
    fn decodes_its_encoding_and_rejects_truncated_bytes() {
        let lost = LogReport { loss: Some(LogLoss::End), ..report(&[], 0) };
        for report in [report(&[(1, 0), (4, 7)], 12), lost] {
            let reports = vec![(TopicPartitionId { topic: TopicId::METADATA, partition: 3 }, report)];
            let bytes = encode_reports(&reports);
            assert_eq!(decode_reports(&bytes), Some(reports));
            assert!((2..bytes.len()).all(|len| decode_reports(&bytes[..len]).is_none()));
        }
        assert_eq!((decode_reports(&[VERSION]), decode_reports(&[9])), (Some(Vec::new()), None));
    }

    #[test]
    fn contains_another_log_only_when_the_epochs_show_it() {
        let log = report(&[(1, 5), (3, 12)], 20);
        let contains = |epochs, end| log.contains(&report(epochs, end));
        assert!(contains(&[(1, 0), (3, 12)], 20) && contains(&[(1, 0)], 12) && contains(&[], 0));
        assert!(!contains(&[(1, 0), (3, 12)], 21) && !contains(&[(1, 0)], 13) && !contains(&[(2, 0)], 10));
        assert!(contains(&[(0, 0)], 3) && !contains(&[(2, 0)], 3), "this log has deleted these offsets");
        assert!(contains(&[], 5) && !contains(&[], 6), "the other log has no epoch to compare");
        assert!(!LogReport { start: 0, ..log.clone() }.contains(&report(&[(0, 0)], 3)), "epochs are omitted");
        assert!(!report(&[], 30).contains(&log));
    }
}
