//! Decides when another node (a peer) counts as unreachable, and when to warn the operator.
//!
//! All connections to a peer record their responses and failures in one [`PeerHistory`]. A single failed
//! request proves little, and a peer that was shut down on purpose deserves no warning, so the history goes
//! through these steps:
//!
//! 1. A request fails. This begins a failure streak, and a task in `target.rs` starts to probe the peer,
//!    which means that it tries to connect again and again.
//! 2. A probe fails [`OUTAGE_AFTER`] or more after the first failure. The streak is now an [`Outage`], which
//!    appears in the metrics and causes a warning.
//! 3. Any response from the peer ends the streak, and with it the probes.
//!
//! The peer's [`MetadataStatus`] adds exceptions:
//!
//! | Status | Exception |
//! |---|---|
//! | `Active` | None. |
//! | `Fenced` | A closed port ends the streak, unless it is already an outage. |
//! | `Unlisted` | A closed port warns only after [`RESTART`]. Probes stop after [`NEEDED`]. |
//! | `Gone` | Probes stop, and there is no warning. |

use std::{io::ErrorKind, time::Duration};

use tokio::time::Instant;

use super::PeerError;

/// A peer counts as unreachable if it has not responded for this long after a failure.
const OUTAGE_AFTER: Duration = Duration::from_secs(5);
/// How long the warning is delayed for a peer that may be restarting, if the metadata cannot show a clean
/// shutdown.
const RESTART: Duration = Duration::from_secs(30);
/// How long after the last failed request an unlisted peer is still probed.
const NEEDED: Duration = Duration::from_secs(90);

/// A period during which a peer is unreachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// Time since the first failure.
    pub duration: Duration,
    /// The latest error, for the operator.
    pub cause: String,
}

/// The state of a peer in the cluster's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetadataStatus {
    /// A broker that should be running.
    Active,
    /// A fenced broker, or a controller that announced its shutdown before this node reached it.
    Fenced,
    /// The metadata does not say whether the peer should be running, as is the case for controllers.
    Unlisted,
    /// The peer has stopped cleanly, has left the cluster, or has another address. Also used for a bootstrap
    /// address whose failures are already reported under a node id.
    Gone,
}

/// Reason why a peer needs no more probes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ProbeStopReason {
    Reached,
    Unneeded,
}

/// The responses and failures of all connections to one peer.
#[derive(Default)]
pub(super) struct PeerHistory {
    /// Time of the last response.
    pub(super) last_response: Option<Instant>,
    failure: Option<FailureStreak>,
    /// True while a task is probing the peer.
    is_probing: bool,
}

/// The failures since the last response.
struct FailureStreak {
    first: Instant,
    /// Time of the last failed request. Probes do not count.
    last: Instant,
    /// `None` until the failures count as an outage.
    cause: Option<String>,
}

impl PeerHistory {
    pub(super) fn record_response(&mut self, now: Instant) {
        self.last_response = Some(now);
        self.failure = None;
    }

    /// Counts a failed request. True if probes must begin.
    pub(super) fn record_failure(&mut self, now: Instant) -> bool {
        self.failure.get_or_insert(FailureStreak { first: now, last: now, cause: None }).last = now;
        !std::mem::replace(&mut self.is_probing, true)
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) fn outage(&self, now: Instant) -> Option<Outage> {
        let failure = self.failure.as_ref()?;
        Some(Outage { duration: now - failure.first, cause: failure.cause.clone()? })
    }

    /// Counts a failed probe. Returns the outage if it deserves a warning.
    pub(super) fn record_failed_probe(
        &mut self,
        error: &PeerError,
        status: MetadataStatus,
        now: Instant,
    ) -> Option<Outage> {
        let failure = self.failure.as_mut()?;
        let is_closed = matches!(error, PeerError::Connect(e) if e.kind() == ErrorKind::ConnectionRefused);
        // The metadata already shows that this peer is down, and a closed port is what a clean shutdown
        // leaves behind, so there is nothing new to report.
        if status == MetadataStatus::Fenced && is_closed && failure.cause.is_none() {
            self.failure = None;
            return None;
        }
        if status == MetadataStatus::Gone || now < failure.first + OUTAGE_AFTER {
            return None;
        }
        failure.cause = Some(error.to_string());
        let may_restart = status == MetadataStatus::Unlisted && is_closed;
        self.outage(now).filter(|outage| !may_restart || outage.duration >= RESTART)
    }

    /// Stops probing if the peer has responded or is no longer needed, and returns the reason.
    pub(super) fn try_stop_probing(
        &mut self,
        status: MetadataStatus,
        now: Instant,
    ) -> Option<ProbeStopReason> {
        let end = match (&self.failure, status) {
            (None, _) => ProbeStopReason::Reached,
            (Some(_), MetadataStatus::Gone) => ProbeStopReason::Unneeded,
            (Some(failure), MetadataStatus::Unlisted) if now >= failure.last + NEEDED => {
                ProbeStopReason::Unneeded
            }
            (Some(_), _) => return None,
        };
        self.failure = None;
        self.is_probing = false;
        Some(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(is_closed: bool) -> PeerError {
        if is_closed { PeerError::Connect(ErrorKind::ConnectionRefused.into()) } else { PeerError::TimedOut }
    }

    fn failing(start: Instant) -> PeerHistory {
        let mut history = PeerHistory::default();
        assert!(history.record_failure(start) && !history.record_failure(start), "probes begin once");
        history
    }

    /// Returns the second in which the warning is due, if all probes fail.
    fn warning(status: MetadataStatus, is_closed: bool) -> Option<u64> {
        let start = Instant::now();
        let mut history = failing(start);
        (1..99).find(|at| {
            history.record_failed_probe(&probe(is_closed), status, start + Duration::from_secs(*at)).is_some()
        })
    }

    #[test]
    fn warns_when_failures_last() {
        for status in [MetadataStatus::Active, MetadataStatus::Fenced, MetadataStatus::Unlisted] {
            assert_eq!(warning(status, false), Some(5));
        }
        assert_eq!(warning(MetadataStatus::Active, true), Some(5));
    }

    #[test]
    fn holds_the_warning_back_when_a_peer_has_stopped() {
        assert_eq!(warning(MetadataStatus::Gone, false), None);
        assert_eq!(warning(MetadataStatus::Fenced, true), None);
        assert_eq!(warning(MetadataStatus::Unlisted, true), Some(30));
    }

    #[test]
    fn ends_an_outage_when_any_connection_answers() {
        let start = Instant::now();
        let now = start + OUTAGE_AFTER;
        let mut history = failing(start);
        assert!(history.record_failed_probe(&probe(true), MetadataStatus::Active, now).is_some());
        assert!(history.record_failed_probe(&probe(true), MetadataStatus::Fenced, now).is_some());
        history.record_response(now);
        assert_eq!(history.record_failed_probe(&probe(false), MetadataStatus::Active, now), None);
        assert_eq!(history.try_stop_probing(MetadataStatus::Active, now), Some(ProbeStopReason::Reached));
        assert!(history.record_failure(now));
    }

    #[test]
    fn ends_the_probes_when_a_peer_is_not_needed() {
        let start = Instant::now();
        assert_eq!(
            failing(start).try_stop_probing(MetadataStatus::Gone, start),
            Some(ProbeStopReason::Unneeded)
        );
        assert_eq!(failing(start).try_stop_probing(MetadataStatus::Unlisted, start), None);
        assert_eq!(
            failing(start).try_stop_probing(MetadataStatus::Unlisted, start + NEEDED),
            Some(ProbeStopReason::Unneeded)
        );
        assert_eq!(failing(start).try_stop_probing(MetadataStatus::Fenced, start + NEEDED), None);
    }
}
