//! Remembers refused batches, so that the batches after them get the same error.
//!
//! An idempotent producer sends up to five batches of a partition before it waits. Suppose that the first
//! batch is refused, because this broker does not lead yet or lacks in-sync replicas. The second batch may
//! arrive when the broker accepts batches again. Sequence numbers are then missing before it: a gap. Kafka
//! returns OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then starts a new producer epoch, and sends every
//! unacknowledged batch again. Some of these batches may be in the log already, written by a leader that
//! resigned before it could acknowledge them. Their records would be in the log twice, and no broker could
//! detect the duplicates. If the second batch gets the error of the first one, the producer sends both again
//! in order, in the same epoch.
//!
//! The first batch may also have been refused by the previous leader. After that response, a client can send
//! the second batch to the new leader before it repeats the first one. In librdkafka, this is a race between
//! the threads of the two brokers. So a new leader excuses the first gap of each producer: it returns
//! NOT_LEADER_OR_FOLLOWER, and the client sends everything again in order.
//!
//! A producer that a partition does not know may start with any sequence number (KIP-360). If its first batch
//! was refused, the second one would be accepted. librdkafka would then count the first batch as written,
//! because it assumes that the log has every batch before an acknowledged one. So this case is treated as a
//! gap, too, if a refusal can explain it.
//!
//! If no refusal explains a gap, or if the gap was excused once, the client gets the real error: a batch is
//! lost, and the client must know. If the partition does not know the producer, the broker accepts the batch
//! instead.

use std::collections::HashMap;

use ottla_storage_core::{BatchInfo, next_sequence};
use ottla_types::{
    ErrorCode, LeaderEpoch, MAX_TOPIC_NAME, Millis, NO_PRODUCER_ID, ProducerEpoch, ProducerId, Sequence,
    TopicId,
};

/// Maximum number of remembered refusals. Beyond it, new gaps get the same error as in Kafka.
const MAX_REFUSALS: usize = 4096;

/// Batches that arrive in order: those for one partition on one connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BatchStream {
    /// Id of the connection.
    pub connection: u64,
    /// The topic's id or name, as in the request.
    pub topic: (TopicId, Box<str>),
    /// Index of the partition.
    pub partition: i32,
}

/// The last refusal of a producer's batch.
#[derive(Clone, Copy, Debug)]
struct LastRefusal {
    epoch: ProducerEpoch,
    /// First sequence number of the next batch.
    next: Sequence,
    code: ErrorCode,
    /// Leader epoch in which a gap was excused with a retriable error. Only one gap is excused per epoch.
    excused: Option<LeaderEpoch>,
    at: Millis,
}

/// Remembered refusals of all connections.
#[derive(Debug, Default)]
pub struct RecentRefusals {
    last: HashMap<(BatchStream, ProducerId), LastRefusal>,
    /// Time of the last search for old refusals. All batches of a request share one search.
    searched: Millis,
}

impl RecentRefusals {
    /// Time for which a refusal is remembered, in milliseconds. Producers retry much sooner.
    pub const REMEMBERED_MS: i64 = 60_000;

    /// Returns the error for the client after a batch was refused with `code`. `epoch_if_no_appends` is this
    /// leader's epoch, if the leader has not yet appended anything from the producer.
    pub fn error_for(
        &mut self,
        now: Millis,
        stream: impl FnOnce() -> BatchStream,
        batch: &BatchInfo,
        code: ErrorCode,
        epoch_if_no_appends: Option<LeaderEpoch>,
    ) -> ErrorCode {
        let is_gap = matches!(code, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID);
        let is_read_only = code == ErrorCode::POLICY_VIOLATION;
        if !is_gap && !is_retried(code) && !is_read_only {
            return code;
        }
        let BatchInfo { producer_id, epoch, first_sequence, last_sequence, .. } = *batch;
        if producer_id == NO_PRODUCER_ID || first_sequence < 0 || last_sequence < 0 {
            return code;
        }
        let next = next_sequence(last_sequence, 1);
        let key = (stream(), producer_id);
        // No such topic exists, so there is nothing to remember.
        if key.0.topic.1.len() > MAX_TOPIC_NAME {
            return code;
        }
        let previous = self.last.get(&key).filter(|previous| previous.epoch == epoch).copied();
        // A client may send a new batch right after retrying its first one, while the batches in between are
        // still unanswered, so any later sequence number counts.
        let follows_refused_batch = |previous: &LastRefusal| match code {
            ErrorCode::UNKNOWN_PRODUCER_ID => is_at_or_after(first_sequence, previous.next),
            _ => previous.next == first_sequence,
        };
        // A retriable error is only remembered. A gap right after a refused batch gets that batch's error,
        // and any other gap is excused once per leader epoch.
        let (client_error, excused) = match previous {
            _ if !is_gap => (code, previous.and_then(|previous| previous.excused)),
            Some(previous) if follows_refused_batch(&previous) => (previous.code, previous.excused),
            _ if epoch_if_no_appends.is_some()
                && previous.and_then(|previous| previous.excused) != epoch_if_no_appends =>
            {
                (ErrorCode::NOT_LEADER_OR_FOLLOWER, epoch_if_no_appends)
            }
            _ => return code,
        };
        if self.last.len() >= MAX_REFUSALS && !self.last.contains_key(&key) {
            self.forget_old(now);
            if self.last.len() >= MAX_REFUSALS {
                // A gap that cannot be remembered must not be excused, or it would be excused forever.
                return code;
            }
        }
        // A client that misses the error of a mirror topic sends the batch again, so a later one must not
        // overtake it after the cutover. That one gets a retriable error, because the topic is writable now.
        let code = if is_read_only { ErrorCode::NOT_ENOUGH_REPLICAS } else { client_error };
        self.last.insert(key, LastRefusal { epoch, next, code, excused, at: now });
        client_error
    }

    /// True if recent refusals fill at least half of the table.
    pub fn is_half_full(&mut self, now: Millis) -> bool {
        if self.last.len() >= MAX_REFUSALS / 2 {
            self.forget_old(now);
        }
        self.last.len() >= MAX_REFUSALS / 2
    }

    fn forget_old(&mut self, now: Millis) {
        if self.searched < now {
            self.searched = now;
            self.last.retain(|_, old| now.since(old.at) < Self::REMEMBERED_MS);
        }
    }
}

/// True if `sequence` is at or after `other`. Sequence numbers wrap around to 0, so this means less than half
/// of their range ahead.
fn is_at_or_after(sequence: Sequence, other: Sequence) -> bool {
    (sequence - other) & Sequence::MAX < Sequence::MAX / 2
}

/// True if a client sends the same batch again after this error, with the same sequence number.
fn is_retried(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::CONCURRENT_TRANSACTIONS
    )
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, BatchHeader, Producer};

    use super::*;

    const GAP: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
    const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    const NOW: Millis = Millis(1_000);

    fn stream(connection: u64, partition: i32) -> BatchStream {
        BatchStream { connection, topic: (TopicId::ZERO, "t".into()), partition }
    }

    fn batch(id: i64, epoch: i16, base_sequence: i32, records: usize) -> BatchInfo {
        let mut builder = BatchBuilder::new(0).producer(Producer { id, epoch, base_sequence });
        for _ in 0..records {
            builder.append(0, None, Some(b"value"), &[]);
        }
        BatchInfo::from(&BatchHeader::parse(&builder.build()).expect("a batch"))
    }

    /// Returns the error for a batch of producer 7 on connection 1.
    fn error(
        refused: &mut RecentRefusals,
        (epoch, sequence): (i16, i32),
        records: usize,
        code: ErrorCode,
    ) -> ErrorCode {
        refused.error_for(NOW, || stream(1, 0), &batch(7, epoch, sequence, records), code, None)
    }

    /// Returns the error for a gap that a leader of epoch `term` finds before it has any batch of the
    /// producer.
    fn new_leader(refused: &mut RecentRefusals, connection: u64, sequence: i32, term: i32) -> ErrorCode {
        refused.error_for(NOW, || stream(connection, 0), &batch(7, 0, sequence, 1), GAP, Some(term))
    }

    #[test]
    fn refuses_the_next_batches_with_the_same_error() {
        for code in [
            NOT_LEADER,
            ErrorCode::NOT_ENOUGH_REPLICAS,
            ErrorCode::KAFKA_STORAGE_ERROR,
            ErrorCode::CONCURRENT_TRANSACTIONS,
        ] {
            let mut refused = RecentRefusals::default();
            assert_eq!(error(&mut refused, (0, 5), 3, code), code);
            assert_eq!(error(&mut refused, (0, 8), 2, GAP), code);
            assert_eq!(error(&mut refused, (0, 10), 1, GAP), code, "also the next one");
            assert_eq!(error(&mut refused, (0, 10), 1, GAP), GAP, "but only once");
        }
    }

    #[test]
    fn lets_no_batch_overtake_one_that_a_mirror_topic_has_refused() {
        let [read_only, unknown] = [ErrorCode::POLICY_VIOLATION, ErrorCode::UNKNOWN_PRODUCER_ID];
        let mut refused = RecentRefusals::default();
        assert_eq!(error(&mut refused, (0, 0), 6, read_only), read_only);
        assert_eq!(error(&mut refused, (0, 6), 3, unknown), ErrorCode::NOT_ENOUGH_REPLICAS);
        assert_eq!(error(&mut refused, (0, 6), 3, unknown), unknown, "the producer has dropped the first");
    }

    #[test]
    fn reports_a_gap_that_no_refusal_explains() {
        let mut refused = RecentRefusals::default();
        assert_eq!(error(&mut refused, (0, 5), 1, GAP), GAP);
        assert_eq!(error(&mut refused, (0, 5), 1, NOT_LEADER), NOT_LEADER);
        assert_eq!(error(&mut refused, (0, 7), 1, GAP), GAP, "another batch is missing");
        assert_eq!(error(&mut refused, (1, 6), 1, GAP), GAP, "another epoch");
        let mut of = |connection, partition, id| {
            refused.error_for(NOW, || stream(connection, partition), &batch(id, 0, 6, 1), GAP, None)
        };
        assert_eq!([of(2, 0, 7), of(1, 1, 7), of(1, 0, 8)], [GAP; 3]);
        assert_eq!(of(1, 0, 7), NOT_LEADER);
    }

    #[test]
    fn excuses_the_first_gap_after_a_leader_change() {
        let mut refused = RecentRefusals::default();
        assert_eq!(new_leader(&mut refused, 1, 8, 3), NOT_LEADER);
        assert_eq!(new_leader(&mut refused, 1, 9, 3), NOT_LEADER, "also the next one");
        assert_eq!(error(&mut refused, (0, 8), 1, GAP), GAP, "not after it has appended a batch");
        assert_eq!(
            new_leader(&mut refused, 1, 8, 3),
            GAP,
            "nor again, or the client would never know of the loss"
        );
        assert_eq!(
            error(&mut refused, (0, 8), 1, ErrorCode::NOT_ENOUGH_REPLICAS),
            ErrorCode::NOT_ENOUGH_REPLICAS
        );
        assert_eq!(new_leader(&mut refused, 1, 8, 3), GAP, "also after another refusal");
        assert_eq!(new_leader(&mut refused, 1, 8, 5), NOT_LEADER, "but in another epoch");
        assert_eq!(new_leader(&mut refused, 2, 8, 3), NOT_LEADER, "and to another client");
    }

    #[test]
    fn refuses_unknown_producers_after_a_refused_first_batch() {
        let unknown = ErrorCode::UNKNOWN_PRODUCER_ID;
        let mut refused = RecentRefusals::default();
        assert_eq!(error(&mut refused, (0, 5), 1, unknown), unknown, "nothing explains it");
        assert_eq!(
            error(&mut refused, (0, 0), 5, ErrorCode::NOT_ENOUGH_REPLICAS),
            ErrorCode::NOT_ENOUGH_REPLICAS
        );
        assert_eq!(error(&mut refused, (0, 5), 1, unknown), ErrorCode::NOT_ENOUGH_REPLICAS);
        let mut ahead =
            |sequence| refused.error_for(NOW, || stream(2, 0), &batch(7, 0, sequence, 1), unknown, Some(3));
        assert_eq!([ahead(5), ahead(6)], [NOT_LEADER; 2]);
        assert_eq!(ahead(5), unknown, "the broker then accepts the batch");
    }

    #[test]
    fn refuses_unknown_producer_when_new_batch_follows_a_retry() {
        let unknown = ErrorCode::UNKNOWN_PRODUCER_ID;
        let mut refused = RecentRefusals::default();
        for sequence in [0, 1, 0] {
            error(&mut refused, (0, sequence), 1, NOT_LEADER);
        }
        assert_eq!(error(&mut refused, (0, 2), 1, unknown), NOT_LEADER);
        assert_eq!(error(&mut refused, (0, 2), 1, unknown), unknown, "the client has given up the others");
    }

    #[test]
    fn ignores_errors_that_clients_do_not_retry() {
        for code in
            [ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::INVALID_RECORD, ErrorCode::INVALID_PRODUCER_EPOCH]
        {
            let mut refused = RecentRefusals::default();
            assert_eq!(error(&mut refused, (0, 5), 1, code), code);
            assert_eq!(error(&mut refused, (0, 6), 1, GAP), GAP);
        }
    }

    #[test]
    fn handles_wrapped_sequence_numbers() {
        let mut refused = RecentRefusals::default();
        error(&mut refused, (0, i32::MAX - 1), 2, NOT_LEADER);
        assert_eq!(error(&mut refused, (0, 0), 1, GAP), NOT_LEADER);
        let unknown = ErrorCode::UNKNOWN_PRODUCER_ID;
        assert_eq!(error(&mut refused, (0, i32::MAX - 1), 2, unknown), unknown, "this one is earlier");
    }

    #[test]
    fn ignores_batches_without_producer_id() {
        let mut refused = RecentRefusals::default();
        let plain = batch(-1, -1, -1, 1);
        for batch in &[plain, BatchInfo { producer_id: 7, ..plain }] {
            assert_eq!(refused.error_for(NOW, || stream(1, 0), batch, NOT_LEADER, None), NOT_LEADER);
            assert_eq!(refused.error_for(NOW, || stream(1, 0), batch, GAP, Some(1)), GAP);
        }
        assert!(refused.last.is_empty());
    }

    #[test]
    fn forgets_old_refusals_when_full() {
        let mut refused = RecentRefusals::default();
        let fill = |refused: &mut RecentRefusals, now| {
            for connection in 0..2 * MAX_REFUSALS as u64 + 10 {
                let code = refused.error_for(now, || stream(connection, 0), &batch(7, 0, 5, 1), GAP, Some(1));
                let excused = connection < MAX_REFUSALS as u64;
                assert_eq!(code, if excused { NOT_LEADER } else { GAP }, "excuses only remembered gaps");
            }
            assert_eq!(refused.last.len(), MAX_REFUSALS);
        };
        fill(&mut refused, NOW);
        assert_eq!(new_leader(&mut refused, 1, 5, 1), GAP, "remembers the first gaps");
        refused.last.clear();
        fill(&mut refused, NOW);
        // A minute later, all refusals are forgotten.
        let later = NOW.plus(RecentRefusals::REMEMBERED_MS);
        let new = || stream(u64::MAX, 0);
        assert_eq!(refused.error_for(later, new, &batch(7, 0, 5, 1), GAP, Some(1)), NOT_LEADER);
        assert_eq!(refused.last.len(), 1);
        let long =
            BatchStream { topic: (TopicId::ZERO, "t".repeat(MAX_TOPIC_NAME + 1).into()), ..stream(0, 0) };
        refused.error_for(NOW, || long.clone(), &batch(7, 0, 0, 1), NOT_LEADER, None);
        assert_eq!(refused.error_for(NOW, || long, &batch(7, 0, 1, 1), GAP, Some(1)), GAP);
    }
}
