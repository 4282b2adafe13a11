//! Limits the work of one search for a schema, or of one compatibility check.
//!
//! Both bytes and steps are counted, because even two small schemas can take millions of steps to compare. A
//! step visits one field, branch or value.

use std::cell::Cell;

use ottla_schema_format::limits::MAX_STEPS;

/// Maximum bytes of the schemas that are parsed and compared. Beyond them, the request fails.
const MAX_WORK_BYTES: usize = 32 << 20;
/// Maximum steps of all parses and comparisons. Beyond them, the request fails.
const MAX_WORK_STEPS: usize = 8 * MAX_STEPS;
/// The minimum number of bytes charged for a parse or a comparison, which limits a check to 4,096 of them.
const MIN_WORK_BYTES: usize = 8 << 10;

/// The work that a request has done so far.
#[derive(Default)]
pub(super) struct WorkBudget {
    bytes: Cell<usize>,
    steps: Cell<usize>,
}

impl WorkBudget {
    /// Charges a parse or a comparison before it begins. Returns true if the request is still within its
    /// limits.
    pub(super) fn try_charge_operation(&self, bytes: usize) -> bool {
        self.try_charge_bytes(bytes.max(MIN_WORK_BYTES))
    }

    /// Charges bytes that are only scanned once. Returns true if the request is still within its limits.
    pub(super) fn try_charge_bytes(&self, bytes: usize) -> bool {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        !self.is_exhausted()
    }

    /// Counts the steps that a parse or a comparison has taken.
    pub(super) fn add_steps(&self, steps: usize) {
        self.steps.set(self.steps.get().saturating_add(steps));
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.bytes.get() >= MAX_WORK_BYTES || self.steps.get() >= MAX_WORK_STEPS
    }

    pub(super) fn reset(&self) {
        self.bytes.set(0);
        self.steps.set(0);
    }
}
