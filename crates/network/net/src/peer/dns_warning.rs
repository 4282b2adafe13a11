//! Warns if DNS lookups of a peer's name fail while the peer is still reachable at its last known address.
//!
//! The cluster keeps working in this state, but restarting this node would lose the cached address.

use std::{sync::Arc, time::Duration};

use ottla_service::Task;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Network, target::Target};

/// Time between two lookups of a failing name. The second failure causes the warning.
const INTERVAL: Duration = Duration::from_secs(5);
/// A name is no longer looked up once the peer's last response is older than this.
const IN_USE: Duration = Duration::from_secs(60);

/// Starts watching the DNS lookup of a new connection, which may still be running.
pub(super) fn check(network: &Arc<Network>, target: &Arc<Target>) {
    if network.cluster_id.is_some()
        && target.has_host_name()
        && network.watched_names.lock().insert(target.address.0.clone())
    {
        Task::start("name-check", watch(network.clone(), target.clone())).detach();
    }
}

/// Repeats the lookup for as long as it fails and the peer is in use, and logs the failure and the recovery.
async fn watch(network: Arc<Network>, target: Arc<Target>) {
    let host = &target.address.0;
    // An unreachable peer has a warning of its own.
    let is_in_use = || {
        let history = target.history.lock();
        !history.is_failing() && history.last_response.is_some_and(|at| at.elapsed() < IN_USE)
    };
    let mut has_warned = false;
    let mut error = network.dns.error(host).await;
    while error.is_some() && is_in_use() {
        sleep(INTERVAL).await;
        error = network.dns.error(host).await;
        match &error {
            Some(error) if !has_warned && is_in_use() => {
                has_warned = true;
                warn!(
                    "Cannot resolve {host}: {error}. This node uses the last known address. Repair DNS \
                     before you restart a node"
                );
            }
            None if has_warned => info!("Resolved {host} again"),
            _ => {}
        }
    }
    network.watched_names.lock().remove(host);
}
