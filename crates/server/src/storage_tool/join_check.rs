//! Keeps a node with weaker security settings from joining a cluster that was restored from a backup in the
//! tiered storage bucket (docs/restore.md).
//!
//! Settings such as the authorizer, the super users, and TLS and authentication on the listeners come from
//! each node's own files, so a restore cannot bring them back. A new node that lacks them would expose the
//! restored data. The restore therefore stores the first node's settings in the metadata, and each new node
//! compares its own with them once, when it receives that metadata.
//!
//! A marker file records that the check has passed, or was waived with `--accept-settings`.

use std::{fs::File, path::Path};

use ottla_backup::restore::risks_of_starting;
use ottla_config::BrokerConfig;
use ottla_metadata::Image;

/// Name of the empty marker file in the metadata directory of a node that needs no further check.
const ACCEPTED: &str = "settings-accepted";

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
    let risks = risks_of_starting(image, config);
    if !risks.is_empty() {
        return Err(format!(
            "Stopping, because this node would protect the data less than the restored cluster: {}. \
             Change the configuration. To join anyway, run ottla storage format with --ignore-formatted \
             --accept-settings",
            risks.join("; ")
        ));
    }
    accept(dir)
}

/// Writes the marker which records that this node needs no further check.
pub(super) fn accept(dir: &str) -> Result<(), String> {
    let path = Path::new(dir).join(ACCEPTED);
    let written = File::create(&path).and_then(|_| File::open(dir)?.sync_all());
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))
}
