//! Refuses to format a node that would open a restored cluster (docs/restore.md).

use std::time::Duration;

use ottla_backup::restore::risks_of_joining;
use ottla_bucket::Bucket;
use ottla_config::BrokerConfig;
use ottla_tiered_manager::owner::read_claims;
use tokio::time::timeout;

use crate::quorum::initial_voters::is_only_voter;

/// Longest wait for the bucket's claims. Then the node is formatted without the check.
const PATIENCE: Duration = Duration::from_secs(10);

/// Checks the settings of a node without metadata. Returns a warning if the store does not tell whether the
/// cluster was restored, because other clusters must be able to grow while the store is down.
///
/// # Errors
/// The weaker settings with the remedy, or the reason why a restored cluster's backup cannot be read.
pub(super) fn check(config: &BrokerConfig, cluster_id: &str) -> Result<Option<String>, String> {
    let Some(store) = &config.remote.store else { return Ok(None) };
    if is_only_voter(config) {
        return Ok(None);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let opened = runtime.block_on(async {
        let bucket = Bucket::open(store).map_err(|error| error.to_string())?.read_only();
        let claims = timeout(PATIENCE, read_claims(&bucket)).await.map_err(|_| "the store is silent")??;
        Ok::<_, String>((bucket, claims))
    });
    let checked = match opened {
        Ok((bucket, claims)) => {
            match runtime.block_on(risks_of_joining(&bucket, &claims, cluster_id, config)) {
                Ok(risks) if risks.is_empty() => Ok(None),
                Ok(risks) => Err(format!(
                    "this node would guard the data less than the restored cluster: {}. Change the configuration",
                    risks.join("; ")
                )),
                Err(why) => Err(format!("cannot read the settings of the restored cluster: {why}")),
            }
        }
        Err(why) => Ok(Some(format!(
            "If this cluster was restored, compare this node's security settings by hand. The bucket cannot \
             be read: {why}"
        ))),
    };
    // A thread may still wait for the store.
    runtime.shutdown_background();
    checked.map_err(|why| format!("{why}. To join anyway, run ottla storage format with --accept-settings"))
}
