//! Driver of the balancer (ADR 0033). The rules are in `ottla-balancer-core`.
//!
//! [`Survey::take`] asks a cluster for its state, and [`act`] sends the requests that the rules want. Both
//! use only Kafka's admin requests, so ACLs apply. `ottla cluster` and the console call them in a [`Run`],
//! and so does a broker's balancer (see [`start`]).

mod act;
mod check;
mod continuous;
mod counts;
mod quorum;
mod run;
mod survey;

use std::time::Duration;

pub use act::act;
pub use check::{check_plan, is_reached};
pub use continuous::{BalancerParts, start};
pub use counts::BalancerCounts;
pub use quorum::{quorum, watch_voters};
pub use run::{Operator, Outcome, Run, RunError, Watch};
pub use survey::Survey;

/// Timeout for the calls of a survey's client. A node that needs longer counts as down.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the time until the next survey while moves run. It grows with the duration of a survey, up to
/// 10 s.
#[must_use]
pub fn rest_after(survey: Duration) -> Duration {
    (Duration::from_millis(200) + survey * 4).min(CALL_TIMEOUT)
}
