//! Limits the memory that clients can occupy by creating groups and transactional ids (ADR 0054).
//!
//! Each *shard*, which is the coordinator of one partition of an internal topic, has a *reservation* that
//! reports its size to a memory pool of the node. Measuring a shard may visit all of its state, which is too
//! slow to do for every request, so the reservation is maintained in two ways:
//!
//! - Before a client's request creates a group or id, `reserve` adds its estimated size, or refuses the
//!   request if memory is short. Existing groups and ids may always grow.
//! - Any change schedules a delayed *recount*, which measures the whole shard and corrects the reservation.
//!
//! If memory is short after a recount and the shard is one of the large ones, its coordinator is asked to
//! expire idle state early.

use ottla_config::{StateCreator, StateReservation};
use ottla_net::blocking::block_in_place_if;
use ottla_types::{ErrorCode, Millis};

use super::{Outcome, State};
use crate::HostedCoordinator;

/// Delay in milliseconds between a change and the next recount. Each MiB of the shard adds the same delay
/// again.
const RECOUNT_MS: i64 = 1_000;
/// Maximum delay in milliseconds between a change and the next recount.
const MAX_RECOUNT_MS: i64 = 60_000;
/// Shard size in bytes above which a recount runs in `block_in_place`, so that it does not block a runtime
/// worker.
const LONG_COUNT: usize = 8 << 20;

/// The memory accounting of a shard.
pub(super) struct MemoryAccount {
    reservation: StateReservation,
    /// Time of the next recount. `None` if the shard is small and has not changed since the last one.
    due: Option<Millis>,
}

impl MemoryAccount {
    pub(super) fn new(reservation: StateReservation) -> Self {
        Self { reservation, due: None }
    }

    /// Schedules a recount.
    pub(super) fn schedule_recount(&mut self, now: Millis) {
        let mebibytes = (self.reservation.bytes() >> 20) as i64;
        let due = now.plus((RECOUNT_MS * (1 + mebibytes)).min(MAX_RECOUNT_MS));
        self.due = Some(self.due.map_or(due, |planned| planned.min(due)));
    }
}

impl<C: HostedCoordinator> State<C> {
    /// Reserves memory for the group or id that a client's command would create.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS` if memory is short. Clients retry this error after a backoff and keep
    /// their connection.
    pub(super) fn reserve(
        &mut self,
        client: &StateCreator<'_>,
        command: &C::Command,
        now: Millis,
    ) -> Outcome<()> {
        let (Some(account), Some(core)) = (&mut self.memory_account, self.shard.core()) else {
            return Ok(());
        };
        let bytes = core.memory_needed(command);
        if bytes == 0 {
            return Ok(());
        }
        let growth = account.reservation.admit(client, bytes, now);
        if let Some(warning) = growth.warning {
            tracing::warn!("[{}] {warning}", C::NAME);
        }
        if !growth.is_admitted {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        account.reservation.set(account.reservation.bytes() + bytes);
        account.schedule_recount(now);
        Ok(())
    }

    /// Measures the whole shard. A shard that is loading or closed counts as empty.
    pub(super) fn recount(&mut self, now: Millis) {
        if let Some(MemoryAccount { reservation, due }) = &mut self.memory_account {
            let count = || self.shard.core().map_or(0, C::memory);
            reservation.set(block_in_place_if(reservation.bytes() > LONG_COUNT, count));
            // A large shard must expire idle state when memory is short, and other users of the pool can
            // cause a shortage even if this shard does not change, so check it periodically.
            *due = reservation.is_large().then(|| now.plus(MAX_RECOUNT_MS));
        }
    }

    /// Returns the event that expires idle state, if this shard must free memory.
    pub(super) fn early_expiry(&self) -> Option<C::Command> {
        self.memory_account.as_ref()?.reservation.must_shrink().then(C::on_memory_shortage)?
    }

    /// Returns the time of the next timer or recount.
    pub(super) fn deadline(&self) -> Option<Millis> {
        self.shard.deadline().into_iter().chain(self.next_recount()).min()
    }

    pub(super) fn next_recount(&self) -> Option<Millis> {
        self.memory_account.as_ref()?.due
    }
}
