//! The controller mutation quota, which limits the creation and deletion of partitions (KIP-599).
//!
//! Each group of clients has a token bucket that refills at the rate of the quota, and each partition costs
//! one permit. A mutation is admitted as long as the balance is not negative, and may then take any number of
//! permits. This allows a single large mutation, after which the client must wait until the balance is back
//! at zero.

use std::{collections::BTreeMap, sync::Arc};

use ottla_codec::persisted::metadata::ClientQuotaRecord;
use ottla_metadata::QuotaEntity;
use ottla_types::Millis;

use super::{
    Limits, Window,
    groups::{LastUsed, QuotaGroupMap},
};

/// The name of the quota's config.
pub(super) const KEY: &str = "controller_mutation_rate";

/// The quota records of the metadata image.
type Records = Arc<BTreeMap<(QuotaEntity, String), ClientQuotaRecord>>;

/// A client that creates or deletes partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    /// Name of the user.
    pub user: String,
    /// Client id.
    pub client_id: String,
    /// True if the client's request version supports THROTTLING_QUOTA_EXCEEDED. The mutations of older
    /// clients are executed even if they exceed the quota.
    pub supports_quota_error: bool,
}

/// The token buckets of all clients.
#[derive(Debug, Default)]
pub struct MutationQuotas {
    /// The records that `limits` was read from.
    source: Records,
    limits: Limits,
    buckets: QuotaGroupMap<TokenBucket>,
}

#[derive(Debug)]
struct TokenBucket {
    permits: f64,
    updated: Millis,
}

impl LastUsed for TokenBucket {
    fn last_used(&self) -> Millis {
        self.updated
    }
}

impl MutationQuotas {
    /// Takes the permits for creating or deleting `partitions` partitions. Returns the throttle time in
    /// milliseconds, which is 0 if the client need not wait.
    ///
    /// # Errors
    /// The client has exceeded its quota, and the mutation must not be executed. The error is the time in
    /// milliseconds until a retry can succeed.
    pub fn charge(
        &mut self,
        records: &Records,
        client: &Requester,
        window: Window,
        now: Millis,
        partitions: usize,
    ) -> Result<i32, i32> {
        if !Arc::ptr_eq(records, &self.source) {
            self.limits = Limits::of(KEY, records.values());
            self.source = records.clone();
        }
        let group = self.limits.group(&client.user, &client.client_id);
        let Some(rate) = self.limits.of_group(&group) else { return Ok(0) };
        let capacity = rate * window.samples as f64 * window.sample_ms as f64 / 1000.0;
        let (bucket, _) =
            self.buckets.get_or_insert(group, now, || TokenBucket { permits: capacity, updated: now });
        let seconds = now.since(bucket.updated).max(0) as f64 / 1000.0;
        bucket.permits = (bucket.permits + rate * seconds).min(capacity);
        bucket.updated = now;
        // The conversion saturates.
        let wait_ms = |permits: f64| (-permits / rate * 1000.0).round().max(0.0) as i32;
        match wait_ms(bucket.permits) {
            0 => {}
            ms if client.supports_quota_error => return Err(ms),
            _ => {}
        }
        bucket.permits -= partitions as f64;
        Ok(if client.supports_quota_error { 0 } else { wait_ms(bucket.permits) })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::limits::tests::quota, *};

    const WINDOW: Window = Window { samples: 10, sample_ms: 1000 };

    fn records(rate: f64) -> Records {
        let entity = vec![("user".to_owned(), Some("ann".to_owned()))];
        Arc::new(BTreeMap::from([((entity, KEY.to_owned()), quota(Some("ann"), None, KEY, rate))]))
    }

    fn client(user: &str, supports_quota_error: bool) -> Requester {
        Requester { user: user.into(), client_id: "admin".into(), supports_quota_error }
    }

    #[test]
    fn refuses_changes_until_budget_has_recovered() {
        let mut budgets = MutationQuotas::default();
        let records = records(5.0);
        let ann = client("ann", true);
        let mut charge = |at, count| budgets.charge(&records, &ann, WINDOW, Millis(at), count);
        assert_eq!(charge(0, 110), Ok(0), "the last change may take more than is left");
        assert_eq!(charge(0, 1), Err(12_000), "60 partitions at 5 per second");
        assert_eq!(charge(11_999, 1), Err(1));
        assert_eq!(charge(12_000, 1), Ok(0));
        assert_eq!(charge(12_000, 1), Err(200));
        assert_eq!(charge(1_000_000, 50), Ok(0), "the bucket holds 50 permits");
        assert_eq!(charge(1_000_000, 1), Ok(0));
        assert_eq!(charge(1_000_000, 1), Err(200));
    }

    #[test]
    fn only_delays_old_clients() {
        let mut budgets = MutationQuotas::default();
        let records = records(5.0);
        let ann = client("ann", false);
        let mut charge = |count| budgets.charge(&records, &ann, WINDOW, Millis(0), count);
        assert_eq!((charge(50), charge(10), charge(10)), (Ok(0), Ok(2000), Ok(4000)));
    }

    #[test]
    fn applies_new_quotas_at_once() {
        let mut budgets = MutationQuotas::default();
        let slow = records(1.0);
        let fast = records(100.0);
        let ann = client("ann", true);
        assert_eq!(budgets.charge(&slow, &ann, WINDOW, Millis(0), 20), Ok(0));
        assert_eq!(budgets.charge(&slow, &ann, WINDOW, Millis(0), 1), Err(10_000));
        assert_eq!(budgets.charge(&fast, &ann, WINDOW, Millis(0), 1), Err(100));
        assert_eq!(budgets.charge(&slow, &client("bob", true), WINDOW, Millis(0), 1000), Ok(0));
        assert_eq!(budgets.charge(&Records::default(), &ann, WINDOW, Millis(0), 1), Ok(0));
    }
}
