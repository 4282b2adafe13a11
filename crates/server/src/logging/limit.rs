//! Limits the rate and length of log lines that clients can trigger.
//!
//! Without a limit, a client could flood the log, for example with requests that are denied. Each affected
//! logger may therefore write only a fixed number of bytes per time window. Further lines are suppressed, and
//! a later warning reports how many.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_service::spawn_job_on;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::{Level, Metadata};

/// Prefixes of the loggers whose lines clients can cause at any rate. The audit log must stay complete,
/// so its logger does not belong here.
const LOGGERS: [&str; 5] = [
    "kafka.authorizer.logger",
    "ottla_router",
    "ottla_net",
    "ottla_coordinator_manager::driver",
    "ottla_membership::controller::active",
];
/// A logger that matches these prefixes but limits itself. It reports each client only once, so none of its
/// lines may be suppressed.
const SELF_LIMITED: &str = "ottla_router::closing";
/// Length of a window in milliseconds.
const WINDOW_MS: u128 = 100;
/// Bytes after which a logger writes no more lines in a window.
const WINDOW_BYTES: usize = 6_000;
/// Length in bytes at which a line of a rate-limited logger is truncated.
const MAX_LIMITED_LINE: usize = 1_500;
/// Length in bytes at which other lines are truncated, because they too can quote names that a client chose.
const MAX_LINE: usize = 8_000;
/// Time from the first suppressed line to the warning that reports how many were suppressed.
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// The recent output of each limited logger.
#[derive(Default)]
pub(super) struct RateLimiter(Arc<Mutex<HashMap<&'static str, LoggerUsage>>>);

#[derive(Default)]
struct LoggerUsage {
    window: u128,
    bytes: usize,
    suppressed: u64,
}

/// True if lines of this kind are limited. Operators who ask for DEBUG get all lines of that level.
pub(super) fn applies(line: &Metadata<'_>) -> bool {
    let is_limited = LOGGERS.iter().any(|prefix| line.target().starts_with(prefix));
    *line.level() <= Level::INFO && is_limited && line.target() != SELF_LIMITED
}

/// Truncates a line that is too long.
pub(super) fn truncate(line: &mut String, kind: &Metadata<'_>) {
    let max_len = if applies(kind) { MAX_LIMITED_LINE } else { MAX_LINE };
    if line.len() > max_len && *kind.level() <= Level::INFO {
        line.truncate(line.floor_char_boundary(max_len));
        line.push_str("...");
    }
}

impl RateLimiter {
    /// True if the logger may write a line at the monotonic time `now`. Otherwise counts the line as
    /// suppressed.
    pub(super) fn try_admit(&self, logger: &'static str, now: Duration) -> bool {
        let mut usages = self.0.lock();
        let window = now.as_millis() / WINDOW_MS;
        let usage = usages.entry(logger).or_default();
        if usage.window < window {
            usage.window = window;
            usage.bytes = 0;
        }
        let runtime = (usage.bytes >= WINDOW_BYTES).then(Handle::try_current);
        let Some(Ok(runtime)) = runtime else { return true };
        // Extend the exhausted window, so that a flood gets no new allowance until it pauses or is reported.
        // This keeps the output small even for a slow request that logs over many windows.
        usage.window = window + 1;
        usage.suppressed += 1;
        if usage.suppressed == 1 {
            let usages = Arc::clone(&self.0);
            spawn_job_on(&runtime, async move {
                tokio::time::sleep(REPORT_AFTER).await;
                let count = usages.lock().remove(logger).map_or(0, |usage| usage.suppressed);
                tracing::warn!("Suppressed {count} lines of {logger}, because clients trigger too many");
            });
        }
        false
    }

    /// Counts a written line.
    pub(super) fn record_written(&self, logger: &'static str, bytes: usize) {
        self.0.lock().entry(logger).or_default().bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers a line of 1000 bytes in each of these milliseconds. Returns the number of written lines.
    fn offer(limits: &RateLimiter, times: std::ops::Range<u64>) -> usize {
        let admitted = times.filter(|ms| limits.try_admit("logger", Duration::from_millis(*ms)));
        admitted.fold(0, |count, _| {
            limits.record_written("logger", 1000);
            count + 1
        })
    }

    #[tokio::test(start_paused = true)]
    async fn writes_one_window_when_a_flood_lasts_longer() {
        let limits = RateLimiter::default();
        assert_eq!(offer(&limits, 0..500), 6);
        assert_eq!(offer(&limits, 700..900), 6, "the flood has paused");
        tokio::time::sleep(2 * REPORT_AFTER).await;
        assert_eq!(offer(&limits, 900..1000), 6, "the flood was reported");
    }
}
