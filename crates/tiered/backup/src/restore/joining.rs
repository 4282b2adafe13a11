//! Compares the settings of a further node with those of the restored cluster that it joins.

use futures::future::LocalBoxFuture;
use ottla_bucket::Bucket;
use ottla_config::{BrokerConfig, Overrides};
use ottla_tiered_core::owner::{Claims, is_drill};

use super::{backup::Backup, topics::Described};

/// Returns a sentence for each way in which a new node of this cluster guards the data less than the newest
/// backup says. Returns none, and makes no request, unless the cluster was restored.
///
/// # Errors
/// A text with the remedy, if the bucket fails or has no intact backup.
pub fn risks_of_joining<'a>(
    bucket: &'a Bucket,
    claims: &'a Claims,
    cluster_id: &'a str,
    config: &'a BrokerConfig,
) -> LocalBoxFuture<'a, Result<Vec<String>, String>> {
    Box::pin(async move {
        let Some(owner) = claims.owner().map(|claim| &claim.identity) else { return Ok(Vec::new()) };
        let is_restored = owner.cluster_id == cluster_id && claims.restore_of_owner().is_some();
        if !is_restored && !is_drill(cluster_id) {
            return Ok(Vec::new());
        }
        let described = Described::read(bucket).await?;
        let partitions = config.remote.metadata_partitions;
        let backup = Backup::read(bucket, Some(owner.incarnation), &described.intact, partitions).await?;
        let config = config.start_with(backup.image.configs.broker_default(), &Overrides::new());
        Ok(backup.settings.map(|settings| settings.weakened_by(&config)).unwrap_or_default())
    })
}
