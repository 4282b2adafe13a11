//! Reads the claims and heartbeats in the bucket's `ottla-owner/` directory.

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_bucket::{Bucket, BucketError, ObjectInfo};
use ottla_tiered_core::{
    format,
    owner::{Claim, Claims, Generation, MAX_OBJECT_BYTES, OwnerObject},
};

/// One listing of the directory, with the contents of its claims.
#[derive(Debug, Default)]
pub(super) struct Directory {
    pub(super) objects: Vec<(OwnerObject, ObjectInfo)>,
    pub(super) claims: Claims,
}

impl Directory {
    /// Lists the directory again. Claims never change, so only new and corrupt ones are read.
    pub(super) async fn refresh(&mut self, bucket: &Bucket) -> Result<(), BucketError> {
        let mut new = Self::default();
        for listed in bucket.list(&OwnerObject::directory(bucket.prefix())).await? {
            let Some(object) = OwnerObject::parse(bucket.prefix(), &listed.name) else { continue };
            if let OwnerObject::Claim(generation) = object {
                let claim = match self.claims.0.get(&generation) {
                    Some(Some(known)) if self.find(object) == Some(&listed) => Some(known.clone()),
                    _ => Claim::decode(&read(bucket, object).await?),
                };
                new.claims.0.insert(generation, claim);
            }
            new.objects.push((object, listed));
        }
        *self = new;
        Ok(())
    }

    /// Returns the versions of the configs that a generation has stored.
    pub(super) fn config_versions(&self, generation: Generation) -> Vec<i64> {
        let versions = self.objects.iter().filter_map(|(object, _)| match *object {
            OwnerObject::Configs(writer, version) if writer == generation => Some(version),
            _ => None,
        });
        versions.collect()
    }

    pub(super) fn find(&self, wanted: OwnerObject) -> Option<&ObjectInfo> {
        self.objects.iter().find(|(object, _)| *object == wanted).map(|(_, listed)| listed)
    }
}

/// Reads an object. A missing or oversized one is returned as empty, so that it fails to parse as a claim or
/// heartbeat. Fails if the object has a newer format.
pub(super) async fn read(bucket: &Bucket, object: OwnerObject) -> Result<Bytes, BucketError> {
    let name = object.name(bucket.prefix());
    match bucket.get(&name, MAX_OBJECT_BYTES).await {
        Ok(json) => format::check_json(&name, &json).map(|()| json).map_err(BucketError::Unusable),
        Err(error) if error.is_missing() || error.has_wrong_size() => Ok(Bytes::new()),
        Err(error) => Err(error),
    }
}

/// Reads all claims of a bucket.
///
/// # Errors
/// A message with the remedy, if the store fails.
pub fn read_claims(bucket: &Bucket) -> BoxFuture<'_, Result<Claims, String>> {
    Box::pin(async {
        let mut directory = Directory::default();
        directory.refresh(bucket).await?;
        Ok(directory.claims)
    })
}
