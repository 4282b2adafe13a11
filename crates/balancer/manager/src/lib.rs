//! Driver of the balancer (ADR 0033). The decision logic is in `ottla-balancer-core`.
//!
//! [`BalancerSnapshot::take`] takes a snapshot of a cluster, and [`send_actions`] sends the requests that the
//! core returns. Both use only Kafka's admin requests, so ACLs apply. `ottla cluster` and the console call
//! them through a [`PlanRun`], and a broker's continuous balancer calls them too (see [`start`]).

mod check;
mod continuous;
mod counts;
mod quorum;
mod requests;
mod run;
mod snapshot;

use std::time::Duration;

pub use check::{check_plan, is_reached};
pub use continuous::{BalancerContext, start};
pub use counts::BalancerCounts;
pub use quorum::{quorum, watch_voters};
pub use requests::send_actions;
pub use run::{ClusterWatcher, Operator, PlanRun, RunError, RunOutcome};
pub use snapshot::BalancerSnapshot;

/// Timeout of the requests that make up a cluster snapshot. A node that takes longer counts as down.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the time until the next snapshot while moves are running. It grows with the time that the last
/// snapshot took, up to 10 s.
#[must_use]
pub fn pause_after(snapshot: Duration) -> Duration {
    (Duration::from_millis(200) + snapshot * 4).min(CALL_TIMEOUT)
}
