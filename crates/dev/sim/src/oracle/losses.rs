//! Limits what an allowed loss excuses.
//!
//! Some data loss is legitimate, for example in an unclean election. Instead of being turned off, each check
//! is told which batches were lost, and tolerates only the consequences of losing those.

use std::sync::Arc;

use ottla_storage_core::BatchInfo;
use ottla_types::{Millis, OFFSETS_TOPIC, Offset, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, TopicPartitionId};

use super::{Oracle, partition::has_same_sequences};
use crate::{env::RiskyRequest, log::Batch, sharing::QUEUES};

/// Time in ms for which a request without a response may still take effect. After that, it no longer excuses
/// a loss.
const UNANSWERED_MS: i64 = 10_000;

struct Request {
    risk: RiskyRequest,
    topic: Arc<str>,
    partitions: Vec<i32>,
    /// `None` while the operator is waiting for the response.
    expires: Option<Millis>,
}

/// The operator's requests that accept data loss and may still take effect.
#[derive(Default)]
pub(super) struct LossyRequests(Vec<Request>);

impl LossyRequests {
    pub(super) fn sent(&mut self, risk: RiskyRequest, topic: &Arc<str>, partitions: &[i32]) {
        self.0.push(Request {
            risk,
            topic: Arc::clone(topic),
            partitions: partitions.to_vec(),
            expires: None,
        });
    }

    pub(super) fn done(&mut self, now: Millis, is_decided: bool) {
        if let Some(request) = self.0.last_mut() {
            request.expires.get_or_insert(if is_decided { now } else { now.plus(UNANSWERED_MS) });
        }
    }

    /// True if a request of this kind may take effect for the partition now.
    pub(super) fn has(&self, now: Millis, risk: RiskyRequest, topic: &str, partition: i32) -> bool {
        let mut open = self.0.iter().filter(|it| it.expires.is_none_or(|at| now < at));
        open.any(|it| it.risk == risk && *it.topic == *topic && it.partitions.contains(&partition))
    }
}

impl Oracle {
    /// True if a different batch at `base` has the same producer epoch and sequence numbers as `sent`, and
    /// the transaction coordinator has lost its record of that epoch. The coordinator then assigns the epoch
    /// again, and no leader can tell the two batches apart.
    pub(super) fn has_twin(
        &self,
        tp: TopicPartitionId,
        (base, content): (Offset, u64),
        sent: &BatchInfo,
    ) -> bool {
        let mut batches = self.partitions.get(&tp).into_iter().flat_map(|history| &history.batches);
        self.transactions.may_repeat((sent.producer_id, sent.epoch))
            && batches.any(|it| {
                it.info.base_offset == base && it.content_id != content && has_same_sequences(&it.info, sent)
            })
    }

    /// Tells the affected checks about an allowed loss in a partition. `batches` were committed, but later
    /// leaders may or may not have them.
    pub(super) fn lost(&mut self, tp: TopicPartitionId, batches: &[Batch]) {
        let Some(topic) = self.image.topic_by_id(tp.topic) else { return };
        batches.iter().for_each(|batch| self.transactions.lost(batch));
        match &*topic.name {
            OFFSETS_TOPIC => {
                if self.compacted > 0 {
                    batches.iter().for_each(|batch| self.transactions.lost_positions(batch));
                }
                self.groups.lost();
                self.shares.lost_group();
                self.ownership.lost(self.now);
            }
            TRANSACTIONS_TOPIC => batches.iter().for_each(|batch| self.transactions.lost_state(batch)),
            SHARE_STATE_TOPIC => {
                for jobs in QUEUES.iter().filter_map(|name| self.image.topic(name)) {
                    self.shares.lost_state(tp.partition, topic.partition_count(), jobs);
                }
            }
            name => batches.iter().for_each(|batch| self.shares.lost(name, batch)),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::TopicId;

    use super::*;
    use crate::{
        log::{Payload, new_batch_info},
        sharing::{JOBS, ShareEvent},
    };

    const TP: TopicPartitionId = TopicPartitionId { topic: TopicId::ZERO, partition: 0 };

    /// Returns a transactional batch with the offsets 0 to 2, from epoch 5 of producer 1.
    fn batch() -> Batch {
        let metadata = BatchInfo { transactional: true, ..new_batch_info((1, 5, 0), 3, Millis(0)) };
        Batch { leader_epoch: 0, ..Batch::new(metadata, TP, 1, Arc::new(Payload::Values(vec![1, 2, 3]))) }
    }

    #[test]
    fn checks_other_transactions_when_one_has_lost_records() {
        let mut all = Oracle::default().transactions;
        all.lost(&batch());
        for (transaction, producer, is_excused) in [(1, (1, 5), true), (2, (1, 6), false), (3, (2, 5), false)]
        {
            all.begins(0, transaction, producer, 0, &(0..1));
            assert!(all.decided(transaction, true).is_ok());
            assert_eq!(all.decided(transaction, false).is_ok(), is_excused, "{producer:?}");
        }
    }

    #[test]
    fn checks_other_offsets_when_a_queue_has_lost_records() {
        let mut oracle = Oracle::default();
        oracle.shares.lost(JOBS, &batch());
        assert!(oracle.shared(TP, 0, &ShareEvent::Writes { start: 3 }).is_ok());
        assert!(oracle.shared(TP, 0, &ShareEvent::Writes { start: 4 }).is_err());
    }
}
