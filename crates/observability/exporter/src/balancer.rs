//! The continuous balancer.

use ottla_metrics::{BalancerCounts, Text};

pub(crate) fn write(text: &mut Text, balancer: &BalancerCounts) {
    if balancer.enabled.get() == 0 {
        return;
    }
    text.gauge("ottla_balancer_active", "1 on the broker that runs the balancer")
        .value(balancer.active.get());
    text.gauge("ottla_balancer_moves_left", "Moves that run or wait").value(balancer.moves_left.get());
    text.gauge("ottla_balancer_bytes_left", "Bytes that these moves must still copy")
        .value(balancer.bytes_left.get());
    text.counter("ottla_balancer_moves_total", "Moves that have finished").value(balancer.moves.get());
    text.gauge("ottla_balancer_stuck", "1 while moves pause, requests fail, or a goal cannot be reached")
        .value(balancer.stuck.get());
}
