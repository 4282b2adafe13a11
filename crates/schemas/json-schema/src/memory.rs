//! Lets large checks of payloads take turns, because their memory is outside of the node's budget.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Maximum estimated bytes of a check that runs beside others. A larger one waits for its turn.
const SMALL_BYTES: usize = 4 << 20;

/// The turn of the one large check. Its holder only computes, for a limited number of steps.
static LARGE: Mutex<()> = Mutex::new(());

/// The memory of one check. It must outlive the values that it counts.
#[derive(Default)]
pub(crate) struct Memory {
    bytes: usize,
    turn: Option<MutexGuard<'static, ()>>,
}

impl Memory {
    /// Counts `bytes` before they are allocated. Waits if this makes the check a large one.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes > SMALL_BYTES && self.turn.is_none() {
            self.turn = Some(LARGE.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_schema_format::Schema as _;

    use super::*;
    use crate::{JsonSchema, checker::Checker, payload};

    /// True if the check of an array with `count` items has excluded other large checks.
    fn takes_turn(schema: &str, item: &str, count: usize) -> bool {
        let graph = JsonSchema::parse(schema, &[]).unwrap().graph;
        let text = format!("[{}]", vec![item; count].join(","));
        let mut memory = Memory::default();
        let value = payload::parse(text.as_bytes(), &mut memory).unwrap();
        Checker::new(&graph).unwrap().check(&graph, &value, text.len(), &mut memory).unwrap();
        memory.turn.is_some() && LARGE.try_lock().is_err()
    }

    #[test]
    fn takes_turns_only_when_values_or_errors_can_be_many() {
        let bounds = r#"{"items":{"minimum":0,"maximum":2000,"exclusiveMinimum":0,"exclusiveMaximum":2000}}"#;
        assert_eq!([100, 7_000].map(|count| takes_turn("true", r#"{"":0}"#, count)), [false, true]);
        assert_eq!(["true", bounds].map(|schema| takes_turn(schema, "1001", 5_000)), [false, true]);
    }
}
