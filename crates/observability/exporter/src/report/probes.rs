//! Answers the probes of the diagnosis, on the leader of a partition.
//!
//! A group's lag in offsets does not show whether real records are waiting, or for how long, because the
//! offsets may be transaction markers or aborted records. The console and `ottla cluster status` therefore
//! send probes, each with a topic, a partition and a group's offset. The leader responds with the log's
//! offsets, and with the first record at or after the group's offset and its age.
//!
//! Finding that record reads the log, and one request can have thousands of probes. The record is therefore
//! reported as unknown once the request has used up its time, or if the disk is stalled.

use std::time::Duration;

use ottla_replica_manager::{DiskState, PartitionView, Replica, ReplicaManager, UnreadRecord};
use ottla_report::progress::{NextRecord, Probe, ProbeResult};
use ottla_types::{Clock, Offset, TopicPartition};

use super::is_below_minimum;

/// Time that one request may spend reading logs. Later probes only get the offsets of their logs.
const READ_TIME_LIMIT: Duration = Duration::from_millis(250);
/// Number of log reads that a request gets regardless of the time limit, so that a few groups can be
/// diagnosed even on a busy machine.
const MIN_READS: usize = 64;

/// Returns one result for each probe, which is `None` unless this broker leads the partition. May block on
/// disk I/O.
pub(super) fn answer(
    replicas: &ReplicaManager,
    probes: &[Probe],
    clock: &dyn Clock,
) -> Vec<Option<ProbeResult>> {
    let image = replicas.image();
    let deadline = clock.monotonic() + READ_TIME_LIMIT;
    let mut reads = 0;
    let answer = |(topic, partition, offset): &Probe| {
        let replica = replicas.by_name(&TopicPartition::new(topic.as_str(), *partition))?;
        let view = replica.view();
        let stalled = if is_below_minimum(&image, &replica) { view.log_end - view.high_watermark } else { 0 };
        // Until its high watermark reaches the start of its epoch, a new leader may report one that is too
        // low (KIP-207). It answers anyway if the ISR is below its minimum and records are stuck above the
        // high watermark, because the diagnosis must report that.
        if !view.is_leader || replica.is_offline() || (view.high_watermark < view.epoch_start && stalled == 0)
        {
            return None;
        }
        let from = view.log_start.max(*offset);
        let next = if from >= view.high_watermark {
            NextRecord::Nothing
        } else if replica.disk_state() < DiskState::Stalled
            && (reads < MIN_READS || clock.monotonic() < deadline)
        {
            reads += 1;
            next_record(&replica, &view, from, clock.wall().0)
        } else {
            NextRecord::Unknown
        };
        Some(ProbeResult {
            start: view.log_start,
            stable: view.last_stable_offset,
            end: view.high_watermark,
            stalled,
            next,
        })
    };
    probes.iter().map(answer).collect()
}

/// Finds the next record at or after `from`. It never downloads from remote storage, because a page that
/// refreshes itself would repeat the download every time.
fn next_record(replica: &Replica, view: &PartitionView, from: Offset, now_ms: i64) -> NextRecord {
    let age = |timestamp: i64| (timestamp >= 0).then(|| now_ms.saturating_sub(timestamp));
    let is_tiered = from < view.local_start;
    match replica.next_record(from.max(view.local_start)..view.high_watermark) {
        Some(UnreadRecord::Record { timestamp, .. }) if is_tiered => {
            // The first local record is newer than the remote one, so its age is a lower bound.
            NextRecord::Tiered(age(timestamp).unwrap_or(0))
        }
        _ if is_tiered => NextRecord::Tiered(0),
        Some(UnreadRecord::Record { offset, timestamp, producer }) => {
            // The producer matters only if the record begins the oldest open transaction.
            let producer = (offset == view.last_stable_offset).then_some(producer);
            NextRecord::Record { offset, age_ms: age(timestamp), producer }
        }
        Some(UnreadRecord::Nothing) => NextRecord::Nothing,
        None => NextRecord::Unknown,
    }
}
