//! Limits the memory that one page of the web console uses for the brokers' responses, such as metadata and
//! offsets (ADR 0071).
//!
//! How much a page needs depends on the size of the cluster, and only becomes known as the responses arrive.
//! Each attempt to render a page therefore gets a [`ResponseBudget`] from `server/scheduling.rs`:
//!
//! 1. Before the page's Kafka client reads a response, it calls `admits`, which estimates the decoded size as
//!    a multiple of the size on the wire.
//! 2. If the response would exceed the page's limit, it is refused, and [`ResponseBudget::refusal`] wakes the
//!    scheduler, which cancels the attempt.
//! 3. The scheduler uses [`ResponseBudget::needed_bytes`] to reserve more of the console's memory, and
//!    restarts the page with a higher limit.
//!
//! Bytes that no such reservation covers are added to a counter that all pages share, so that the console can
//! report its total usage.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use ottla_codec::api;
use ottla_net::peer::ResponseCheck;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Estimated bytes of memory for each byte of a report, which is a broker's JSON response to one of Ottla's
/// own APIs.
const PER_REPORT_BYTE: usize = 3;
/// The same estimate for Kafka's responses. A partition takes 26 bytes on the wire, but several vectors once
/// it is decoded.
const PER_RESPONSE_BYTE: usize = 12;

/// Tracks the responses of one page. They stay accounted for until the page ends, because it may keep their
/// contents.
#[derive(Debug, Default)]
pub(crate) struct ResponseBudget {
    /// Bytes beyond which responses are refused.
    limit: usize,
    /// Bytes that the page has reserved for responses, and that are therefore already accounted for.
    reserved: usize,
    /// Estimated memory of the admitted responses.
    bytes: Mutex<usize>,
    /// Estimated memory of the refused responses.
    refused: watch::Sender<usize>,
    of_all_pages: Arc<AtomicUsize>,
}

impl ResponseBudget {
    /// Creates a budget that refuses responses beyond `limit` bytes. `of_all_pages` is the shared counter, to
    /// which it adds the bytes beyond `reserved` until it is dropped.
    pub(crate) fn new(of_all_pages: Arc<AtomicUsize>, reserved: usize, limit: usize) -> Arc<Self> {
        let refused = watch::Sender::new(0);
        Arc::new(Self { limit, reserved, bytes: Mutex::new(0), refused, of_all_pages })
    }

    /// True if a response was refused, which makes the page's result useless.
    pub(crate) fn has_refused(&self) -> bool {
        *self.refused.borrow() > 0
    }

    /// Waits for the first refusal.
    pub(crate) async fn refusal(&self) {
        let _ = self.refused.subscribe().wait_for(|refused| *refused > 0).await;
    }

    /// Returns the estimated memory of all responses, including the refused ones.
    pub(crate) fn needed_bytes(&self) -> usize {
        let admitted = *self.bytes.lock();
        admitted + *self.refused.borrow()
    }
}

impl ResponseCheck for ResponseBudget {
    fn admits(&self, key: i16, length: usize) -> bool {
        let more = match key {
            api::API_VERSIONS => length,
            // Ottla's own APIs, among them the reports, have the keys from this one on.
            api::OTTLA_RAFT.. => length * PER_REPORT_BYTE,
            _ => length * PER_RESPONSE_BYTE,
        };
        let mut bytes = self.bytes.lock();
        if *bytes + more > self.limit {
            self.refused.send_modify(|refused| *refused += more);
            return false;
        }
        *bytes += more;
        // Only the part beyond the page's reservation is not accounted for yet.
        self.of_all_pages.fetch_add(more.min(bytes.saturating_sub(self.reserved)), Ordering::Relaxed);
        true
    }
}

impl Drop for ResponseBudget {
    fn drop(&mut self) {
        self.of_all_pages.fetch_sub(self.bytes.get_mut().saturating_sub(self.reserved), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_a_response_only_when_the_page_is_limited() {
        let all = Arc::<AtomicUsize>::default();
        let small = ResponseBudget::new(all.clone(), 0, 1_000_000);
        let large = ResponseBudget::new(all.clone(), 1_000_000, usize::MAX);
        assert_eq!(
            [&small, &small, &large, &large].map(|it| it.admits(api::METADATA, 50_000)),
            [true, false, true, true]
        );
        assert!(small.has_refused() && !large.has_refused());
        assert_eq!([small.needed_bytes(), large.needed_bytes()], [1_200_000; 2]);
        assert_eq!(all.load(Ordering::Relaxed), 600_000 + 200_000);
        drop((small, large));
        assert_eq!(all.load(Ordering::Relaxed), 0);
    }
}
