//! Limits the work of validating one batch. A step is roughly the work for one byte of a payload.
//!
//! A *pass* is one attempt to validate the batch: a quick one on the connection's thread, or a long one on
//! another thread.

/// Maximum steps on a thread that serves connections. If they run out, validation restarts on another thread.
pub(super) const QUICK_STEPS: usize = 128 << 10;
/// Maximum steps for a batch. If they run out, the batch is refused, or its remaining records count as
/// unchecked.
const BATCH_STEPS: usize = 64 << 20;
/// The fixed cost of each payload, in addition to its bytes. In Avro, even an empty payload can hold a
/// thousand values.
pub(super) const RECORD_STEPS: usize = 64;

/// The reason why a pass ends before the last record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// The schema is not in the local copy, which must catch up.
    CatchUp,
    /// The schema is not in the local copy, which cannot catch up.
    NoCopy,
    /// The work exceeds the limits of this pass.
    TooMuchWork,
}

/// The work that a pass may still do.
pub(super) struct Budget {
    pub(super) may_take_long: bool,
    left: usize,
}

impl Budget {
    pub(super) fn new(may_take_long: bool) -> Self {
        Self { may_take_long, left: if may_take_long { BATCH_STEPS } else { QUICK_STEPS } }
    }

    #[inline]
    pub(super) fn take(&mut self, steps: usize) -> Result<(), Stop> {
        self.left = self.left.checked_sub(steps).ok_or(Stop::TooMuchWork)?;
        Ok(())
    }

    /// Fails unless this is a long pass. Called before work that may take milliseconds even for a small
    /// input.
    pub(super) fn begin_long_work(&self) -> Result<(), Stop> {
        if self.may_take_long { Ok(()) } else { Err(Stop::TooMuchWork) }
    }
}
