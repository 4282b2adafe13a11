//! Shows progress while `kafka-cluster-mirrors` waits for a mirror to catch up with its source cluster
//! (`--describe --watch` and `--stop`).
//!
//! The progress goes to standard error: as a single line that is updated in place on a terminal, and as
//! periodic lines otherwise.

use std::time::Duration;

use indicatif::{HumanDuration, ProgressBar, ProgressFinish};
use ottla_mirror_core::Status;
use ottla_types::{Clock, Millis, SystemClock};

use crate::console;

/// Milliseconds between progress lines if standard error is not a terminal. A shorter wait prints nothing.
const LINE_MS: i64 = 5_000;

pub(super) struct ProgressMeter {
    clock: SystemClock,
    bar: ProgressBar,
    last_printed_at: Millis,
    /// The highest lag so far and when it was seen, which are used to estimate the remaining time.
    peak: (i64, Millis),
}

impl ProgressMeter {
    pub(super) fn new() -> Self {
        let clock = SystemClock::new();
        let now = clock.ticks();
        Self {
            clock,
            bar: ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear),
            last_printed_at: now,
            peak: (0, now),
        }
    }

    pub(super) fn now(&self) -> Millis {
        self.clock.ticks()
    }

    /// Shows the total lag of the mirrored partitions and the estimated time left. If the lag is zero, it
    /// shows `reason` instead.
    pub(super) fn show(&mut self, mirrors: &[Status], reason: &str) {
        let now = self.now();
        let mirrored =
            mirrors.iter().flat_map(Status::partitions).filter(|(_, state, ..)| state.follows_source());
        let lag = mirrored.filter_map(|(.., partition)| partition?.lag).fold(0, i64::saturating_add);
        self.peak = self.peak.max((lag, now));
        let (peak, since) = self.peak;
        // Extrapolate from the rate at which the lag has fallen since its peak. At the peak itself, this
        // divides by zero, so the conversion to a `Duration` fails and no estimate is shown.
        let seconds = now.since(since) as f64 / 1000.0 * lag as f64 / (peak - lag) as f64;
        let text = match Duration::try_from_secs_f64(seconds) {
            _ if lag == 0 => format!("Waiting: {reason}"),
            Ok(left) => format!("{lag} records to copy, about {} left", HumanDuration(left)),
            Err(_) => format!("{lag} records to copy, and the lag is not shrinking yet"),
        };
        if self.bar.is_hidden() && now.since(self.last_printed_at) >= LINE_MS {
            self.last_printed_at = now;
            console::error(&format!("{text}\n"));
        }
        self.bar.set_message(text);
    }
}
