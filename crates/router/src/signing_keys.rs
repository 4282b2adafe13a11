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
    wanted: Notify,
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

    /// Returns after a client has sent a token whose key is missing. The provider may have new keys.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Reports a token whose key is missing.
    pub(crate) fn want(&self) {
        self.wanted.notify_one();
    }
}
