//! The keys that sign OAuth tokens. The broker loads them, and the [`Authenticator`](crate::Authenticator)
//! uses them.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_security_core::sasl::KeySets;
use tokio::sync::Notify;

/// The keys of all identity providers.
#[derive(Debug, Default)]
pub struct SigningKeys {
    current: ArcSwap<KeySets>,
    refresh: Notify,
}

impl SigningKeys {
    /// Returns the current keys.
    pub fn load(&self) -> Arc<KeySets> {
        self.current.load_full()
    }

    /// Replaces the keys.
    pub fn store(&self, keys: KeySets) {
        self.current.store(Arc::new(keys));
    }

    /// Waits until a client has sent a token with an unknown signing key, which suggests that the provider
    /// has new keys.
    pub async fn refresh_requested(&self) {
        self.refresh.notified().await;
    }

    /// Reports a token with an unknown signing key.
    pub(crate) fn request_refresh(&self) {
        self.refresh.notify_one();
    }
}
