//! Scrubs a leader's log before a reassignment removes other replicas (docs/adr/0062).
//!
//! A removed replica may have the last intact copy of a batch that is corrupt on the leader, so the
//! reassignment waits until the leader's log is verified and any corruption is repaired.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_replica_core::Event;
use ottla_types::{LeaderEpoch, Offset, TopicPartitionId};

use crate::{DiskState, Replica, components::Components, log_dirs::Dir};

/// Pause of a scrub that waits for its disk, or for a repair.
const PAUSE: Duration = Duration::from_secs(1);

/// The scrubs in one log dir. They take turns, so a large log does not delay a small one.
pub(super) struct AwaitedScrubs {
    components: Components,
    dir: Arc<Dir>,
    scrubs: BTreeMap<TopicPartitionId, Scrub>,
    buffer: Vec<u8>,
}

#[derive(Default)]
struct Scrub {
    /// `None` before the first step.
    leader_epoch: Option<LeaderEpoch>,
    next: Offset,
    /// The log end at the first step. Later records were only just written, and are not verified.
    end: Offset,
    has_warned: bool,
    /// Monotonic time of the next step.
    due: Duration,
}

impl AwaitedScrubs {
    pub(super) fn new(components: Components, dir: Arc<Dir>) -> Self {
        Self { components, dir, scrubs: BTreeMap::new(), buffer: Vec::new() }
    }

    /// Takes one step. Returns the time until the next one; `None` if no reassignment waits.
    pub(super) fn run(&mut self) -> Option<Duration> {
        for id in std::mem::take(&mut *self.dir.scrub_requests.lock()) {
            self.scrubs.entry(id).or_default();
        }
        let Some((due, id)) = self.scrubs.iter().map(|(id, scrub)| (scrub.due, *id)).min() else {
            self.buffer = Vec::new();
            return None;
        };
        let now = self.components.registry.clock.monotonic();
        if now < due {
            return Some(due - now);
        }
        let mut scrub = self.scrubs.remove(&id)?;
        let dir = Arc::clone(&self.dir);
        let transfer = dir.storage.background().begin();
        if let Some(pause) =
            self.components.registry.by_id(id).and_then(|it| self.verify_next(&it, &mut scrub))
        {
            self.scrubs.insert(id, Scrub { due: now + pause, ..scrub });
        }
        Some(dir.storage.background().pause_after(transfer.end()))
    }

    /// Verifies the next bytes. Returns the pause before the next step; `None` if this scrub is over.
    fn verify_next(&mut self, replica: &Replica, scrub: &mut Scrub) -> Option<Duration> {
        let location = Arc::clone(&replica.location());
        if location.dir.number != self.dir.number {
            location.dir.request_scrub(replica.id());
            return None;
        }
        if replica.is_offline() || self.dir.activity.state() != DiskState::Healthy {
            return (!self.dir.is_offline()).then_some(PAUSE);
        }
        let Some(leader_epoch) = replica.with(|state| state.partition.awaited_scrub()) else {
            // Keep the progress while a replica of the reassignment is out of sync, because otherwise the
            // scrub of a large log might never finish.
            let image = self.components.registry.image();
            let assigned = image.partition_by_id(replica.topic_id, replica.name.partition)?;
            let is_still_needed =
                !assigned.removing_replicas.is_empty() && scrub.leader_epoch == Some(assigned.leader_epoch);
            return is_still_needed.then_some(PAUSE);
        };
        if scrub.leader_epoch != Some(leader_epoch) {
            tracing::info!(
                "{}: verifying the log before a reassignment removes other replicas",
                replica.name
            );
            *scrub = Scrub {
                leader_epoch: Some(leader_epoch),
                end: location.reader.log_end(),
                ..Scrub::default()
            };
        }
        if scrub.next < scrub.end {
            match location.reader.scrub(scrub.next, &mut self.buffer) {
                Ok(scrubbed) => {
                    self.dir.scrub_metrics.scrubbed.add(scrubbed.map_or(0, |it| it.bytes));
                    scrub.next = scrubbed.map_or(scrub.end, |it| it.next);
                    replica.report_corruption();
                    return Some(Duration::ZERO);
                }
                Err(error) => replica.handle_storage_error(&error),
            }
        } else if location.reader.corruption().is_empty() {
            if replica.on(Event::Scrubbed { leader_epoch }) {
                self.components.alter_partition.propose(replica.id());
            }
            return None;
        }
        if !std::mem::replace(&mut scrub.has_warned, true) {
            tracing::warn!(
                "{} is corrupt, so its reassignment removes no replica until it is repaired",
                replica.name
            );
        }
        Some(PAUSE)
    }
}
