//! The metrics of the continuous balancer.

use ottla_metrics::{Counter, Gauge, MetricsSource, MetricsWriter};

/// State of the continuous balancer on this broker.
#[derive(Debug, Default)]
pub struct BalancerCounts {
    /// 1 while `ottla.balance.enable` is on.
    pub enabled: Gauge,
    /// 1 while this broker runs the balancer.
    pub active: Gauge,
    /// Number of running and waiting moves.
    pub moves_left: Gauge,
    /// Bytes that these moves must still copy.
    pub bytes_left: Gauge,
    /// Moves that have finished.
    pub moves: Counter,
    /// 1 while moves are paused, requests fail, or a goal cannot be reached.
    pub stuck: Gauge,
}

impl MetricsSource for BalancerCounts {
    fn write(&self, writer: &mut MetricsWriter) {
        if self.enabled.get() == 0 {
            return;
        }
        let stuck = "1 while moves are paused, requests fail, or a goal cannot be reached";
        for (name, help, gauge) in [
            ("ottla_balancer_active", "1 on the broker that runs the balancer", &self.active),
            ("ottla_balancer_moves_left", "Running and waiting moves", &self.moves_left),
            ("ottla_balancer_bytes_left", "Bytes that these moves must still copy", &self.bytes_left),
            ("ottla_balancer_stuck", stuck, &self.stuck),
        ] {
            writer.gauge(name, help).value(gauge.get());
        }
        writer.counter("ottla_balancer_moves_total", "Moves that have finished").value(self.moves.get());
    }
}
