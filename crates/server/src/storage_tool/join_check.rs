//! Keeps a node with weaker security settings from joining a cluster that was restored from a backup in the
//! tiered storage bucket (docs/restore.md).
//!
//! Settings such as the authorizer, the super users, and TLS and authentication on the listeners come from
//! each node's own files, so a restore cannot bring them back. A new node that lacks them would expose the
//! restored data. The cluster's settings are therefore recorded, and each new node is compared with them
//! once:
//!
//! 1. [`check`] runs when the node is formatted, and uses the backup in the bucket. The bucket's *claims*,
//!    the objects that name the cluster that owns it, show whether this cluster was restored.
//! 2. If that comparison was not possible, [`check_start`] runs when the node receives the metadata of a
//!    restored cluster, and uses the settings that the restore has stored there.
//!
//! A marker file records that the check has passed, or was waived with `--accept-settings`.

use std::{fs::File, path::Path, time::Duration};

use ottla_backup::restore::{risks_of_joining, risks_of_starting};
use ottla_bucket::Bucket;
use ottla_config::BrokerConfig;
use ottla_metadata::Image;
use ottla_tiered_manager::owner::read_claims;
use tokio::time::timeout;

use crate::quorum::initial_voters::is_only_voter;

/// Longest wait for the bucket's ownership claims. After a timeout, the check is deferred to startup.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(10);
/// Name of the empty marker file in the metadata directory of a node that needs no further check.
const ACCEPTED: &str = "settings-accepted";

/// Checks the settings of a node that has no metadata yet against the backup in the bucket. Returns true if
/// they were compared and passed. An unavailable object store is not an error, because clusters that were
/// never restored must be able to add nodes during an outage.
///
/// # Errors
/// The weaker settings with the remedy, or the reason why a restored cluster's backup cannot be read.
pub(super) fn check(config: &BrokerConfig, cluster_id: &str) -> Result<bool, String> {
    let Some(store) = &config.remote.store else { return Ok(false) };
    if is_only_voter(config) {
        return Ok(false);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the runtime: {error}"))?;
    let opened = runtime.block_on(async {
        let bucket = Bucket::open(store).map_err(|error| error.to_string())?.read_only();
        let claims =
            timeout(CLAIMS_TIMEOUT, read_claims(&bucket)).await.map_err(|_| "the store timed out")??;
        Ok::<_, String>((bucket, claims))
    });
    let checked = match opened {
        Ok((bucket, claims)) => {
            match runtime.block_on(risks_of_joining(&bucket, &claims, cluster_id, config)) {
                Ok(Some(risks)) => refuse(&risks).map(|()| true),
                Ok(None) => Ok(false),
                Err(why) => Err(format!("cannot read the settings of the restored cluster: {why}")),
            }
        }
        Err(_) => Ok(false),
    };
    // A thread may still be blocked on the object store.
    runtime.shutdown_background();
    checked.map_err(|why| format!("{why}. To join anyway, run ottla storage format with --accept-settings"))
}

/// Checks the settings of a node against the first image of a restored cluster, unless they are already
/// accepted.
///
/// # Errors
/// The weaker settings with the remedy, or an I/O error in the metadata directory.
pub(crate) fn check_start(config: &BrokerConfig, image: &Image) -> Result<(), String> {
    let dir = &config.dirs.metadata_log_dir;
    if Path::new(dir).join(ACCEPTED).exists() {
        return Ok(());
    }
    let remedy = "To join anyway, run ottla storage format with --ignore-formatted --accept-settings";
    refuse(&risks_of_starting(image, config)).map_err(|why| format!("Stopping, because {why}. {remedy}"))?;
    accept(dir)
}

/// Writes the marker which records that this node needs no further check.
pub(super) fn accept(dir: &str) -> Result<(), String> {
    let path = Path::new(dir).join(ACCEPTED);
    let written = File::create(&path).and_then(|_| File::open(dir)?.sync_all());
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))
}

fn refuse(risks: &[String]) -> Result<(), String> {
    if risks.is_empty() {
        return Ok(());
    }
    let risks = risks.join("; ");
    Err(format!(
        "this node would protect the data less than the restored cluster: {risks}. Change the configuration"
    ))
}
