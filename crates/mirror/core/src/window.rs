//! Keeps a mirror from getting too far ahead of a partition's followers, which could otherwise fall out of
//! the ISR.

use ottla_types::Offset;

/// Bytes of one step. At most two steps are uncommitted, so that the followers replicate one while the mirror
/// copies the next.
const STEP_BYTES: usize = 32 << 20;

/// Divides the appends to one partition into steps.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicationWindow {
    /// The mirror waits while the high watermark is below this offset.
    pub required: Offset,
    /// The offset at which the current step began.
    start: Offset,
    /// Bytes of the current step.
    bytes: usize,
}

impl ReplicationWindow {
    /// Records an append of `bytes`, after which the log ends at `log_end`.
    pub fn record_append(&mut self, bytes: usize, log_end: Offset) {
        self.bytes += bytes;
        if self.bytes >= STEP_BYTES {
            *self = Self { required: self.start, start: log_end, bytes: 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_only_for_followers_that_are_more_than_a_step_behind() {
        let mut window = ReplicationWindow::default();
        // Each offset has 1 MiB.
        for log_end in 1..1000 {
            window.record_append(1 << 20, log_end);
            let allowed_lag = log_end - window.required;
            assert!((log_end.min(32)..64).contains(&allowed_lag), "{allowed_lag} at {log_end}");
        }
    }
}
