//! Consumer quotas: how large a Fetch response may be, and when it is sent without records.

use ottla_types::Millis;

use super::{ClientQuotas, QuotaType};

/// The result of charging a Fetch response to a client's quotas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchCharge {
    /// The quota that causes the throttle time.
    pub kind: QuotaType,
    /// Time in milliseconds that the client must wait. 0 if the client is within its quotas.
    pub throttle_ms: i32,
    /// True if the response must be sent without records, whose bytes are then not charged.
    pub is_refused: bool,
}

impl ClientQuotas {
    /// Returns the maximum number of record bytes to read for a consumer. This is its remaining quota,
    /// because a larger response would not be sent. It is at least 1, so that a fetch at the end of the log
    /// still waits for new records.
    #[must_use]
    pub fn fetch_max_bytes(&self, now: Millis) -> usize {
        // The conversion saturates.
        self.of(QuotaType::Fetch).map_or(usize::MAX, |usage| usage.left(now).max(1.0) as usize)
    }

    /// Charges for records that the consumer receives regardless of its quota. Returns the throttle time in
    /// milliseconds.
    #[must_use]
    pub fn charge_sent(&self, now: Millis, bytes: usize) -> i32 {
        self.of(QuotaType::Fetch).map_or(0, |usage| usage.charge(now, bytes as f64))
    }

    /// Charges for the bytes of a consumer's Fetch response. `request_throttle_ms` is the throttle time in
    /// milliseconds that results from the client's request quota.
    ///
    /// A single batch can be larger than the whole quota window allows. A client that is within its quota
    /// still receives such a batch and is then throttled for longer, because it could otherwise never get
    /// past it.
    #[must_use]
    pub fn charge_fetch(&self, now: Millis, bytes: usize, request_throttle_ms: i32) -> FetchCharge {
        let usage = self.of(QuotaType::Fetch);
        let bytes = bytes as f64;
        let is_oversized_allowed =
            usage.is_some_and(|usage| bytes > usage.window_capacity() && usage.throttle_ms(now) == 0);
        let bytes_throttle_ms = usage.map_or(0, |usage| usage.charge(now, bytes));
        let (kind, throttle_ms) = if bytes_throttle_ms > request_throttle_ms {
            (QuotaType::Fetch, bytes_throttle_ms)
        } else {
            (QuotaType::Request, request_throttle_ms)
        };
        let is_refused = throttle_ms > 0 && !(is_oversized_allowed && request_throttle_ms == 0);
        if let Some(usage) = usage
            && is_refused
        {
            usage.add(now, -bytes);
        }
        FetchCharge { kind, throttle_ms, is_refused }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quotas::{Quotas, limits::tests::quota};

    const NOW: Millis = Millis(1_000_000);

    /// Returns a client that may fetch 100 bytes in the window.
    fn client() -> ClientQuotas {
        let quotas = Quotas::default();
        quotas.update([quota(Some("ann"), None, QuotaType::Fetch.key(), 10.0)].iter());
        quotas.client("ann", "c", NOW)
    }

    #[test]
    fn sends_large_batch_only_when_client_is_within_quota() {
        let client = client();
        let charge =
            |throttle_ms, is_refused| FetchCharge { kind: QuotaType::Fetch, throttle_ms, is_refused };
        assert_eq!(client.charge_fetch(NOW, 200, 0), charge(10_000, false));
        assert_eq!(client.charge_fetch(NOW, 200, 0), charge(30_000, true));
        assert_eq!(client.fetch_max_bytes(NOW), 1);
    }

    #[test]
    fn counts_no_bytes_when_request_quota_is_exceeded() {
        let client = client();
        let refused = |kind, throttle_ms| FetchCharge { kind, throttle_ms, is_refused: true };
        assert_eq!(client.charge_fetch(NOW, 50, 300), refused(QuotaType::Request, 300));
        assert_eq!(client.charge_fetch(NOW, 200, 300), refused(QuotaType::Fetch, 10_000));
        assert_eq!(client.fetch_max_bytes(NOW), 100);
    }
}
