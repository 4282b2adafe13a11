//! Limits for schemas and payloads, and a counter for the work on them.

use std::cell::Cell;

use crate::Invalid;

/// Maximum bytes of a schema's text. A longer one is refused, and would not fit into a record either.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;
/// Maximum nesting of a schema or a payload. Deeper ones are refused, so that a stack of 2 MiB suffices.
pub const MAX_DEPTH: usize = 100;
/// Maximum [`Steps`] of one parse or one comparison. Beyond them, the schema is refused.
pub const MAX_STEPS: usize = 2_000_000;
/// Maximum number of problems, and of warnings, in a comparison. Further ones are left out.
pub const MAX_FINDINGS: usize = 20;

thread_local! {
    /// The steps that all finished pieces of work have taken on this thread.
    static TAKEN: Cell<usize> = const { Cell::new(0) };
}

/// Returns the result of `work`, and the [`Steps`] that it has taken.
///
/// So a caller can limit the sum of many parses and comparisons.
pub fn count_steps<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = TAKEN.get();
    let result = work();
    (result, TAKEN.get().wrapping_sub(before))
}

/// The steps that a piece of work may still take. A step visits one field, branch or value.
#[derive(Debug)]
pub struct Steps {
    allowed: usize,
    left: usize,
}

impl Steps {
    /// Allows this many steps.
    pub fn new(steps: usize) -> Self {
        Self { allowed: steps, left: steps }
    }

    /// Takes `steps` of those that are left.
    ///
    /// # Errors
    /// Too few are left. All later calls fail, too.
    pub fn take(&mut self, steps: usize) -> Result<(), Invalid> {
        self.left = self.left.saturating_sub(steps);
        if self.left == 0 {
            return Err(Invalid("This input needs too much work. Make it smaller or simpler.".into()));
        }
        Ok(())
    }
}

impl Drop for Steps {
    fn drop(&mut self) {
        TAKEN.set(TAKEN.get().wrapping_add(self.allowed - self.left));
    }
}
