//! Counts the memory of a shard, and refuses new groups and ids beyond the node's limit (ADR 0054).

use ottla_config::{Creator, Holding};
use ottla_net::blocking::block_in_place_if;
use ottla_types::{ErrorCode, Millis};

use super::{Outcome, State};
use crate::Hosted;

/// Time in milliseconds from a change to the next count. Each MiB of the shard adds as much again.
const RECOUNT_MS: i64 = 1_000;
/// Longest time in milliseconds from a change to the next count.
const MAX_RECOUNT_MS: i64 = 60_000;
/// Size of a shard in bytes from which a count leaves the worker thread.
const LONG_COUNT: usize = 8 << 20;

/// The memory of a shard. New keys count at once, and all other changes with the next count.
pub(super) struct Counted {
    holding: Holding,
    /// Time of the next count. `None` if the shard is small, and has not changed since the last one.
    due: Option<Millis>,
}

impl Counted {
    pub(super) fn new(holding: Holding) -> Self {
        Self { holding, due: None }
    }

    /// Plans the next count.
    pub(super) fn changed(&mut self, now: Millis) {
        let mebibytes = (self.holding.bytes() >> 20) as i64;
        let due = now.plus((RECOUNT_MS * (1 + mebibytes)).min(MAX_RECOUNT_MS));
        self.due = Some(self.due.map_or(due, |planned| planned.min(due)));
    }
}

impl<C: Hosted> State<C> {
    /// Reserves memory for the new keys of a client's command.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS`. Clients retry it after a pause, and keep their connection.
    pub(super) fn reserve(&mut self, client: &Creator<'_>, command: &C::Command, now: Millis) -> Outcome<()> {
        let (Some(counted), Some(core)) = (&mut self.counted, self.shard.core()) else { return Ok(()) };
        let bytes = core.growth(command);
        if bytes == 0 {
            return Ok(());
        }
        let growth = counted.holding.admit(client, bytes, now);
        if let Some(warning) = growth.warning {
            tracing::warn!("[{}] {warning}", C::NAME);
        }
        if !growth.is_admitted {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        counted.holding.set(counted.holding.bytes() + bytes);
        counted.changed(now);
        Ok(())
    }

    /// Counts the whole shard. A shard that does not lead has no state.
    pub(super) fn recount(&mut self, now: Millis) {
        if let Some(Counted { holding, due }) = &mut self.counted {
            let count = || self.shard.core().map_or(0, C::memory);
            holding.set(block_in_place_if(holding.bytes() > LONG_COUNT, count));
            // Other state can cause a shortage while this shard does not change.
            *due = holding.is_large().then(|| now.plus(MAX_RECOUNT_MS));
        }
    }

    /// Returns the event that expires idle state, if this shard must free memory.
    pub(super) fn early_expiry(&self) -> Option<C::Command> {
        self.counted.as_ref()?.holding.must_shrink().then(C::on_memory_shortage)?
    }

    /// Returns the time of the next timer or count.
    pub(super) fn deadline(&self) -> Option<Millis> {
        self.shard.deadline().into_iter().chain(self.next_count()).min()
    }

    pub(super) fn next_count(&self) -> Option<Millis> {
        self.counted.as_ref()?.due
    }
}
