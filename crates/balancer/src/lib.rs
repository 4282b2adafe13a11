//! Driver of the balancer (ADR 0033). The rules are in the crate `balance`.
//!
//! [`Survey::take`] asks a cluster for its state, and [`act`] sends the requests that the rules want. Both
//! use only Kafka's admin requests, so ACLs apply. `ottla cluster` calls them, and so does a broker's
//! [`Balancer`].

mod act;
mod continuous;
mod survey;

use std::time::Duration;

pub use act::act;
pub use continuous::{Balancer, BalancerParts};
pub use survey::{Survey, quorum};

/// Timeout for the calls of a survey's client. A node that needs longer counts as down.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the time until the next survey while moves run. Surveys of a large cluster take a fifth of the
/// time at most.
#[must_use]
pub fn rest_after(survey: Duration) -> Duration {
    (Duration::from_millis(200) + survey * 4).min(CALL_TIMEOUT)
}
