//! The producer ids that this broker may hand out.

use std::{fmt, ops::Range, sync::OnceLock};

use ottla_types::{ErrorCode, ProducerId, is_old_producer_id};
use parking_lot::Mutex;

/// A block of unused producer ids. The controller allocates blocks to this broker. All transaction
/// coordinators and idempotent producers of the broker share the current block.
#[derive(Default)]
pub struct ProducerIds {
    left: Mutex<Range<ProducerId>>,
    when_empty: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl ProducerIds {
    /// Takes the next id.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS` if the block is used up. The client retries after this error.
    pub fn take(&self) -> Result<ProducerId, ErrorCode> {
        let id = self.left.lock().next();
        if id.is_none()
            && let Some(when_empty) = self.when_empty.get()
        {
            when_empty();
        }
        id.ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
    }

    /// True if no id is left.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.left.lock().is_empty()
    }

    /// True if the block has [old ids](is_old_producer_id), which a controller of Kafka allocates.
    #[must_use]
    pub fn is_old(&self) -> bool {
        is_old_producer_id(self.left.lock().start)
    }

    /// Replaces the block.
    pub fn refill(&self, block: Range<ProducerId>) {
        *self.left.lock() = block;
    }

    /// Sets a function that is called when an id is needed and none is left. The function must request a new
    /// block without waiting for the response. Only the first call of `on_empty` has an effect.
    pub fn on_empty(&self, request: impl Fn() + Send + Sync + 'static) {
        let _ = self.when_empty.set(Box::new(request));
    }
}

impl fmt::Debug for ProducerIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ProducerIds({:?})", self.left.lock())
    }
}
