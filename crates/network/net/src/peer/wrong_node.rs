//! Detects from the responses that a connection may have reached the wrong node.
//!
//! Not every peer verifies its identity (KIP-1242), and the node id at a bootstrap address is unknown. A
//! wrong node answers with errors such as `NOT_CONTROLLER`, called refusals here, so a connection that keeps
//! getting only those is replaced.

use std::time::Duration;

use ottla_codec::ErrorCodes;
use ottla_types::ErrorCode;
use tokio::time::Instant;

/// A connection is replaced after it has received only refusals for this long.
pub(super) const REPLACE_AFTER: Duration = Duration::from_secs(3);

/// The errors that a node returns for requests meant for another node.
const CODES: [ErrorCode; 6] = [
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::NOT_CONTROLLER,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::UNKNOWN_TOPIC_ID,
    ErrorCode::INCONSISTENT_CLUSTER_ID,
];

/// True if the wrong node would respond like this.
pub(super) fn is_refusal(version: i16, response: &dyn ErrorCodes) -> bool {
    let mut found = false;
    response.error_codes(version, &mut |code| found |= CODES.contains(&ErrorCode(code)));
    found
}

/// Tracks consecutive refusals on one connection.
#[derive(Default)]
pub(super) struct WrongNodeDetector {
    since: Option<Instant>,
    /// True if the latest response was a refusal.
    last_was_refusal: bool,
}

impl WrongNodeDetector {
    /// Must be called for every response, before its content is known. Whether it is a refusal is only
    /// reported afterwards, so this call ends the run of refusals if the previous response was not one.
    pub(super) fn record_response(&mut self) {
        if !std::mem::take(&mut self.last_was_refusal) {
            self.since = None;
        }
    }

    /// Marks the latest response as a refusal. Returns true if the refusals have persisted for
    /// [`REPLACE_AFTER`].
    pub(super) fn record_refusal(&mut self, now: Instant) -> bool {
        self.last_was_refusal = true;
        now >= *self.since.get_or_insert(now) + REPLACE_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasts_only_when_no_request_succeeds_in_between() {
        for successes in 0..2 {
            let start = Instant::now();
            let mut refusals = WrongNodeDetector::default();
            assert!(!refusals.record_refusal(start));
            (0..=successes).for_each(|_| refusals.record_response());
            assert_eq!(refusals.record_refusal(start + REPLACE_AFTER), successes == 0);
        }
    }
}
