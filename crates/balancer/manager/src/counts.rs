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
        writer
            .gauge("ottla_balancer_active", "1 on the broker that runs the balancer")
            .value(self.active.get());
        writer.gauge("ottla_balancer_moves_left", "Running and waiting moves").value(self.moves_left.get());
        writer
            .gauge("ottla_balancer_bytes_left", "Bytes that these moves must still copy")
            .value(self.bytes_left.get());
        writer.counter("ottla_balancer_moves_total", "Moves that have finished").value(self.moves.get());
        writer
            .gauge(
                "ottla_balancer_stuck",
                "1 while moves are paused, requests fail, or a goal cannot be reached",
            )
            .value(self.stuck.get());
    }
}
