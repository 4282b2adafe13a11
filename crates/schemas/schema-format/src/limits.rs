//! Limits for schemas and payloads, and a counter for the work on them.

use crate::Invalid;

/// Maximum bytes of a schema's text. A longer one is refused, and would not fit into a record either.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;
/// Maximum nesting of a schema or a payload. Deeper ones are refused, so that a stack of 2 MiB suffices.
pub const MAX_DEPTH: usize = 100;
/// Maximum [`Steps`] of one parse or one comparison. Beyond them, the schema is refused.
pub const MAX_STEPS: usize = 2_000_000;
/// Maximum number of problems, and of warnings, in a comparison. Further ones are left out.
pub const MAX_FINDINGS: usize = 20;

/// The steps that a piece of work may still take. A step visits one field, branch or value.
#[derive(Debug)]
pub struct Steps(usize);

impl Steps {
    /// Allows this many steps.
    pub fn new(steps: usize) -> Self {
        Self(steps)
    }

    /// Takes `steps` of those that are left.
    ///
    /// # Errors
    /// Too few are left. All later calls fail, too.
    pub fn take(&mut self, steps: usize) -> Result<(), Invalid> {
        self.0 = self.0.saturating_sub(steps);
        if self.0 == 0 {
            return Err(Invalid("This input needs too much work. Make it smaller or simpler.".into()));
        }
        Ok(())
    }
}
