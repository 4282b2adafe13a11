//! Detects a client that keeps sending requests to the wrong broker (ADR 0046).
//!
//! A stale address can lead a client to this broker while it believes that it has reached another one. Each
//! error makes the client refresh its metadata, but the metadata points to the broker that the client thinks
//! it is already connected to, so it never reconnects. This broker therefore closes the connection if the
//! errors persist.

mod roles;
mod streak;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use ottla_replica_manager::ReplicaManager;
use ottla_types::{Clock, ErrorCode};
use parking_lot::Mutex;

use crate::erased::AnyResponse;
use streak::Streak;

/// True if this error code redirects a client to another broker.
pub(crate) fn is_redirect(code: i16) -> bool {
    matches!(ErrorCode(code), ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::NOT_COORDINATOR)
}

/// Tracks the errors on one connection that redirect the client to another broker.
pub(crate) struct WrongBrokerDetector {
    replicas: Arc<ReplicaManager>,
    clock: Arc<dyn Clock>,
    streak: Mutex<Streak>,
    are_persistent: AtomicBool,
}

impl WrongBrokerDetector {
    pub(crate) fn new(replicas: Arc<ReplicaManager>, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { replicas, clock, streak: Mutex::default(), are_persistent: AtomicBool::new(false) })
    }

    /// Records a response that contains the redirecting error `code`.
    #[cold]
    pub(crate) fn record_redirect(&self, code: ErrorCode, response: &dyn AnyResponse) {
        let image = self.replicas.image();
        let roles = match code {
            ErrorCode::NOT_COORDINATOR => vec![roles::coordinator(&image)],
            _ => roles::other_leaders(response, &image, self.replicas.node()),
        };
        if self.streak.lock().record_errors(&roles, self.clock.ticks()) {
            self.are_persistent.store(true, Ordering::Relaxed);
        }
    }

    /// True if the errors have persisted for so long that the client needs a new connection.
    pub(crate) fn is_persistent(&self) -> bool {
        self.are_persistent.load(Ordering::Relaxed)
    }
}

impl std::fmt::Debug for WrongBrokerDetector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WrongBrokerDetector").field(&self.streak).finish()
    }
}
