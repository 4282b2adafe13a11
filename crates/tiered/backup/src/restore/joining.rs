//! Checks that a node that joins a restored cluster does not have weaker security settings than that cluster.

use futures::future::LocalBoxFuture;
use ottla_bucket::Bucket;
use ottla_config::{BrokerConfig, Overrides};
use ottla_metadata::Image;
use ottla_tiered_core::owner::{Claims, is_restore_test};
use ottla_tiered_manager::guards;

use super::{backup::Backup, state::stored_guards, topics::TopicDescriptions};

/// Returns a message for each way in which a new node of this cluster protects the data less than the brokers
/// in the newest backup did. Returns `None` without accessing the bucket if the cluster was not restored.
///
/// # Errors
/// A message with the remedy, if the bucket fails or has no intact backup.
pub fn risks_of_joining<'a>(
    bucket: &'a Bucket,
    claims: &'a Claims,
    cluster_id: &'a str,
    config: &'a BrokerConfig,
) -> LocalBoxFuture<'a, Result<Option<Vec<String>>, String>> {
    Box::pin(async move {
        let Some(owner) = claims.owner().map(|claim| &claim.identity) else { return Ok(None) };
        let is_restored = owner.cluster_id == cluster_id && claims.restore_of_owner().is_some();
        if !is_restored && !is_restore_test(cluster_id) {
            return Ok(None);
        }
        let descriptions = TopicDescriptions::read(bucket).await?;
        let partitions = config.remote.metadata_partitions;
        let backup = Backup::read(bucket, Some(owner.incarnation), &descriptions.intact, partitions).await?;
        let config = config.with_dynamic_configs(backup.image.configs.broker_default(), &Overrides::new());
        Ok(Some(guards::weakened(&backup.guards, &config)))
    })
}

/// Returns a message for each way in which a node protects the data less than the first node did at the time
/// of the restore. It needs only the restored cluster's metadata and not the bucket, but it reads the
/// truststore files.
#[must_use]
pub fn risks_of_starting(image: &Image, config: &BrokerConfig) -> Vec<String> {
    let config =
        config.with_dynamic_configs(image.configs.broker_default(), image.configs.broker(config.node_id));
    match stored_guards(image.configs.broker_default()) {
        Ok(stored) => guards::weakened(stored.as_slice(), &config),
        Err(unreadable) => vec![unreadable.into()],
    }
}
