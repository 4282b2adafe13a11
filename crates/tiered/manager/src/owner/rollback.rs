//! Detects that the cluster's metadata has lost config changes, as when the controllers start from old disks
//! (docs/adr/0091). An outdated retention setting could otherwise delete remote records.
//!
//! After each change of the configs, a broker raises their *version* in the metadata, and the next round
//! stores that version in the bucket, as the name of an empty object. Metadata with a lower version than the
//! bucket's was rolled back. It can never catch up, however much else changes, because a broker raises the
//! version only after a round has found no rollback. A new claim begins a generation without such objects.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_bucket::BucketError;
use ottla_config::{
    restored,
    state::{self, StateKey},
};
use ottla_metadata::{Configs, Image};
use ottla_net::blocking::block_in_place;
use ottla_tiered_core::owner::{Generation, OwnerObject, heartbeat_interval_ms};
use ottla_types::{ErrorCode, REMOTE_METADATA_TOPIC, WarnEachMinute, millis};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::{RoundContext, directory::Directory};

/// The version of the configs, and their checksum when it was raised.
const VERSION: StateKey<(i64, u32)> = StateKey::new("ottla.state.local.bucket.configs", 1);
/// Minimum time between two versions from this broker. Config changes within it share a version.
const PAUSE: Duration = Duration::from_millis(200);
/// Maximum wait for the controller. It is short because it can delay a heartbeat.
const TIMEOUT: Duration = Duration::from_secs(2);

/// True if the metadata shows that this cluster has owned a bucket.
pub(super) fn has_owned_bucket(image: &Image) -> bool {
    VERSION.is_set(image.configs.broker_default()) || restored::AT.is_set(image.configs.broker_default())
}

fn version_of(image: &Image) -> i64 {
    VERSION.get(image.configs.broker_default()).unwrap_or_default().map_or(0, |(version, _)| version)
}

/// Compares the metadata with a new listing. If the metadata has the higher version, stores it in the bucket.
pub(super) async fn is_rolled_back(
    context: &RoundContext<'_>,
    directory: &Directory,
    generation: Generation,
) -> Result<bool, BucketError> {
    let bucket = &context.owner.bucket;
    let versions = directory.config_versions(generation);
    let stored = versions.iter().copied().max().unwrap_or(0);
    if version_of(&context.owner.image.get()) < stored {
        // Another broker may just have received the new version sooner.
        let _ = timeout(TIMEOUT, Box::pin(context.controller.catch_up())).await;
    }
    let version = version_of(&context.owner.image.get());
    if version > stored {
        let name = |version| OwnerObject::Configs(generation, version).name(bucket.prefix());
        bucket.put(&name(version), Bytes::new()).await?;
        for old in versions {
            // Ignore errors, because uploads should work even if the bucket refuses deletions.
            let _ = bucket.delete(&[name(old)]).await;
        }
    }
    Ok(version < stored)
}

/// Raises the version after each change of the configs, once the cluster uses the bucket. Never returns.
pub(crate) async fn version_configs(context: &RoundContext<'_>) {
    let mut images = context.owner.image.watch();
    let mut versioned = Arc::<Configs>::default();
    let warning = WarnEachMinute::default();
    loop {
        let image = images
            .until(|it| it.topic(REMOTE_METADATA_TOPIC).is_some() && !Arc::ptr_eq(&it.configs, &versioned))
            .await;
        if let Err(why) = raise_version(context, &image, &warning).await {
            debug!("Cannot raise the version of the configs yet: {why}");
            sleep(millis(heartbeat_interval_ms(context.replicas.config().remote.task_interval_ms))).await;
        } else {
            versioned = Arc::clone(&image.configs);
        }
    }
}

/// Raises the version if the configs have changed, unless another broker does that first.
///
/// Brokers take turns, because Kafka's controllers do not compare the old value. Concurrent writes could then
/// lower the version, which would look like a rollback.
async fn raise_version(
    context: &RoundContext<'_>,
    image: &Image,
    warning: &WarnEachMinute,
) -> Result<(), String> {
    let defaults = image.configs.broker_default();
    let checksum = block_in_place(|| checksum(&image.configs));
    if VERSION.get(defaults)?.is_some_and(|(_, versioned)| versioned == checksum) {
        return Ok(());
    }
    let turn = image.alive_brokers().filter(|it| it.runs_ottla() && it.id < context.replicas.node()).count();
    sleep(TIMEOUT * turn as u32).await;
    context.owner.confirm_deletions().await?;
    if version_of(&context.owner.image.get()) != version_of(image) {
        return Ok(());
    }
    // With the clock, the new version is also above those that an accepted rollback has abandoned.
    let version = version_of(image).saturating_add(1).max(context.clock.wall().0);
    let write = VERSION.write(defaults, Some(&(version, checksum)))?;
    let written = context.controller.write_state(&[write], TIMEOUT).await;
    if written == Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) && warning.warns(context.clock.ticks()) {
        warn!("Brokers cannot detect rolled-back metadata. Allow them AlterConfigs on the cluster");
    }
    written.map_err(|code| code.to_string())?;
    context.owner.wants_round.notify_one();
    sleep(PAUSE).await;
    Ok(())
}

/// Returns a checksum of all settings. Ottla's own state is left out, because it includes the version.
fn checksum(configs: &Configs) -> u32 {
    let texts = configs.iter().flat_map(|(resource, values)| {
        let settings = values.iter().filter(|(key, _)| !state::is_key(key));
        settings.flat_map(move |(key, value)| [&*resource.name, &**key, &**value])
    });
    texts.fold(0, |sum, text| crc32c::crc32c_append(crc32c::crc32c_append(sum, text.as_bytes()), &[0]))
}
