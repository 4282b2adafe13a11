//! Decides when a [`Peer`] connects, with backoff after failures.
//!
//! Connection setup runs in its own task, so it continues even if the request that started it times out.

use std::{
    hash::{BuildHasher, RandomState},
    io::ErrorKind,
    sync::Arc,
    time::Duration,
};

use ottla_service::spawn_job;
use ottla_types::{Backoff, millis};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use super::{Peer, PeerError, PeerShared, connection::PeerConnection, dns_warning, setup::Setup};

/// Default maximum of the setup timeout, which grows after each failure. Same as in Kafka.
const SETUP_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// Maximum jitter of the backoff, in percent. Same as in Kafka.
const JITTER_PERCENT: u8 = 20;
/// Minimum backoff after a connection was accepted and then closed, as by the proxy of a dead node. Such an
/// attempt costs far more than a refused one. Kafka's controllers use the same limits.
const CLOSED_BACKOFF: Backoff = Backoff::from_millis(50, 500);

/// The attempts to connect since the last success.
#[derive(Default)]
pub(super) struct Attempts {
    failed: u32,
    not_before: Option<Instant>,
}

impl Peer {
    /// Returns an open connection, or the error of the next attempt to connect.
    pub(super) async fn connection(&self) -> Result<Arc<PeerConnection>, PeerError> {
        let mut attempts = self.0.attempts.clone().lock_owned().await;
        // Another caller may have connected meanwhile.
        if let Some(connection) = self.open_connection() {
            return Ok(connection);
        }
        if let Some(until) = attempts.not_before {
            sleep_until(until).await;
        }
        let (reply, result) = oneshot::channel();
        let inner = self.0.clone();
        spawn_job(async move {
            let connected = inner.connect(&mut attempts).await;
            // The caller gets the lock back, so that the waiting requests keep their order.
            drop(reply.send((connected, attempts)));
        });
        result.await.map_or(Err(PeerError::Disconnected), |(connected, _)| connected)
    }
}

impl PeerShared {
    /// Makes one attempt to connect, whose timeout doubles with each previous failure. On success, the new
    /// connection replaces the current one.
    async fn connect(&self, attempts: &mut Attempts) -> Result<Arc<PeerConnection>, PeerError> {
        let Self { target, options, pool, .. } = self;
        let max_timeout = options.setup_timeout_max.unwrap_or(SETUP_TIMEOUT_MAX.max(options.setup_timeout));
        let limit = options.setup_timeout.saturating_mul(1 << attempts.failed.min(16)).min(max_timeout);
        let connected = Setup::new(target, options, pool.clone(), limit).for_requests().await;
        let connection = Arc::new(connected.inspect_err(|error| self.back_off(attempts, error))?);
        *attempts = Attempts::default();
        options.security.reset_warnings();
        target.record_response();
        // An overridden address was reached without DNS, so there is no lookup to watch.
        if options.address_override.is_none() {
            dns_warning::check(&options.network, target);
        }
        if let Some(before) = self.connection.lock().replace(connection.clone()) {
            connection.keep_previous_open(before);
        }
        Ok(connection)
    }

    /// Records a failed attempt, and sets the earliest time of the next one.
    fn back_off(&self, attempts: &mut Attempts, error: &PeerError) {
        let Self { target, options, .. } = self;
        if let PeerError::AuthenticationFailed(why) = error {
            let (host, port) = &target.address;
            options.security.log(format!("Connection to {host}:{port} failed authentication due to: {why}"));
        }
        target.record_failure(options);
        // Each `RandomState` has new random keys.
        let random = RandomState::new().hash_one(());
        let mut wait_ms = options.backoff.jittered_ms(attempts.failed, JITTER_PERCENT, random);
        if was_closed(error) {
            wait_ms = wait_ms.max(CLOSED_BACKOFF.jittered_ms(attempts.failed, JITTER_PERCENT, random));
        }
        attempts.failed = attempts.failed.saturating_add(1);
        attempts.not_before = Some(Instant::now() + millis(wait_ms));
    }
}

/// True if the other side has closed the connection during the TLS handshake or the first requests.
fn was_closed(error: &PeerError) -> bool {
    match error {
        PeerError::Connect(error) => {
            matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
        }
        error => matches!(error, PeerError::Disconnected),
    }
}
