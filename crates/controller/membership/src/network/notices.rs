//! Reports the state of the clock to the operator, in the log and in metrics.

use ottla_clock::ClockCorrector;
use ottla_metrics::{MetricsSource, MetricsWriter};
use ottla_report::network::skew_text;
use parking_lot::Mutex;
use tracing::{info, warn};

/// Grace period in milliseconds after startup before a node warns that no other node has confirmed its clock.
const QUIET_MS: i64 = 60_000;

/// The metrics of the clock, as of the last round.
#[derive(Debug, Default)]
pub struct ClockMetrics(Mutex<ClockStatus>);

#[derive(Clone, Copy, Debug, Default)]
struct ClockStatus {
    skew_ms: i64,
    is_skewed: bool,
    is_paused: bool,
}

impl MetricsSource for ClockMetrics {
    fn write(&self, text: &mut MetricsWriter) {
        let status = *self.0.lock();
        text.gauge("ottla_clock_skew_seconds", "Time by which this machine is ahead of the other nodes")
            .value(status.skew_ms as f64 / 1000.0);
        text.gauge("ottla_clock_expiry_paused", "1 if expiry is paused because the clock is unconfirmed")
            .value(u8::from(status.is_paused));
    }
}

impl ClockMetrics {
    /// Updates the metrics, and logs a line if the clock's skew or the pause of expiry has begun or ended.
    pub(super) fn update(&self, corrector: ClockCorrector, uptime_ms: i64) {
        let is_paused = corrector.is_expiry_paused() && uptime_ms > QUIET_MS;
        let new = ClockStatus { skew_ms: corrector.skew_ms(), is_skewed: corrector.is_skewed(), is_paused };
        let old = std::mem::replace(&mut *self.0.lock(), new);
        if new.is_skewed && !old.is_skewed {
            let effect = match corrector.confirmed() {
                Some(_) => "This node uses the cluster's time instead",
                None => "No majority agrees on a time, so data expires by the earliest clock",
            };
            warn!(
                "The clock of this machine is {} the other nodes. {effect}. Check the time service (NTP)",
                skew_text(new.skew_ms)
            );
        } else if old.is_skewed && !new.is_skewed {
            info!("The clock of this machine no longer differs from the other nodes");
        }
        if new.is_paused && !old.is_paused {
            warn!(
                "No other node has confirmed the clock of this machine, so nothing expires by age for now. \
                 Start the other nodes, or unregister those that are gone"
            );
        } else if old.is_paused && !new.is_paused {
            info!("Data expires by age again");
        }
    }
}
