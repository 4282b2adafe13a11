//! Deletes old records: by retention, and on request (DeleteRecords).
//!
//! Simulates `retention.rs` and `delete_records.rs` of `ottla-replica-manager` without threads. Every batch
//! is a segment of one byte.

use ottla_metadata::Image;
use ottla_storage_core::retention::RetentionLimits;
use ottla_types::{ErrorCode, Offset, TopicId, TopicPartitionId};

use super::{Broker, ReplyTo};
use crate::{
    InjectedBug,
    env::{Env, Observation},
    message::Message,
};

/// The topic config that limits the size of a log.
pub(crate) const RETENTION_BYTES: &str = "retention.bytes";

/// A DeleteRecords request that waits for followers.
#[derive(Debug)]
pub(super) struct Deletion {
    client: ReplyTo,
    tp: TopicPartitionId,
    before: Offset,
}

impl Broker {
    pub(super) fn delete_records(
        &mut self,
        env: &mut Env<'_>,
        client: ReplyTo,
        tp: TopicPartitionId,
        before: Offset,
    ) {
        let mut before = if env.hangs { Err(ErrorCode::KAFKA_STORAGE_ERROR) } else { Ok(before) };
        if let Some((replica, log)) = self.replica(tp) {
            before = before.and_then(|before| replica.partition.start_after_deletion(before));
            if let Ok(to) = before {
                replica.delete_before(env, log, to);
            }
        }
        match before {
            Ok(before) => self.deletions.push(Deletion { client, tp, before }),
            Err(code) => env.send(client.0, Message::RecordsDeleted { id: client.1, result: Err(code) }),
        }
    }

    /// Completes the DeleteRecords requests that all live replicas have carried out.
    pub(super) fn answer_deletions(&mut self, env: &mut Env<'_>) {
        let early = env.has_bug(InjectedBug::AnswerDeletionEarly);
        self.deletions.retain(|Deletion { client: (to, id), tp, before }| {
            let leader =
                self.replicas.get(tp).and_then(|replica| Some((replica, replica.partition.leads()?)));
            let result = match leader {
                Some((replica, epoch)) => {
                    let low_watermark = replica.partition.low_watermark();
                    if low_watermark < *before && !early {
                        return true;
                    }
                    env.note(Observation::Deleted { tp: *tp, epoch, before: *before });
                    Ok(low_watermark)
                }
                None => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            };
            env.send(*to, Message::RecordsDeleted { id: *id, result });
            false
        });
    }

    /// Deletes old batches of all logs, like `Retention::delete_old_segments`. In tiered topics, only the
    /// leader applies retention (see `tiers`).
    pub(super) fn delete_old_batches(&mut self, env: &mut Env<'_>) {
        if env.variant.tiers {
            return;
        }
        for (tp, replica) in &mut self.replicas {
            let Some(limits) = retention(&self.image, tp.topic) else { continue };
            let Some(log) = self.disk.logs.get_mut(tp) else { continue };
            let segments = log.segments();
            let mut stored = replica.partition.stored_log(&segments);
            if env.has_bug(InjectedBug::DeleteUncommitted) {
                stored.high_watermark = log.end();
            }
            if let Some(expired) = stored.expired(limits, env.wall) {
                replica.delete_before(env, log, expired.log_start);
            }
        }
    }
}

/// Returns `retention.bytes` of a topic, if it is set.
pub(super) fn retention(image: &Image, topic: TopicId) -> Option<RetentionLimits> {
    let bytes = image.configs.topic_value(&image.topic_by_id(topic)?.name, RETENTION_BYTES)?;
    Some(RetentionLimits { ms: -1, bytes: bytes.parse().ok()? })
}
