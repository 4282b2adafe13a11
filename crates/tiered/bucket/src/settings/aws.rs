//! The AWS credentials of this process, for services other than S3.

use std::{sync::LazyLock, time::Duration};

use futures::future::BoxFuture;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredentialProvider};
use ottla_config::{AwsIdentity, Secret};

use super::{Cloud, checked};
use crate::error::describe;

/// Timeout for a metadata service. It is shorter than that of a connection, so that the error names the
/// cause.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The provider that a bucket without options would use. It caches and renews temporary credentials.
static PROVIDER: LazyLock<Result<AwsCredentialProvider, String>> = LazyLock::new(|| {
    let cloud = Cloud { timeout: TIMEOUT, on_retry: None, options: &[] };
    let store = cloud.s3_builder("unused").and_then(|builder| cloud.map_build_error(builder.build()));
    store.map(|store| checked(store.credentials())).map_err(|cause| cause.to_string())
});

/// Returns the credentials from AWS's variables, its shared file, or the role of the pod or machine.
pub fn aws_identity() -> BoxFuture<'static, Result<AwsIdentity, String>> {
    Box::pin(async {
        let found = tokio::time::timeout(TIMEOUT, PROVIDER.clone()?.get_credential()).await;
        let found =
            found.map_err(|_| "timed out".to_owned()).and_then(|it| it.map_err(|e| describe(&e, &[])));
        let found = found.map_err(|why| format!("found no AWS credentials in variables or a role: {why}"))?;
        Ok(AwsIdentity {
            key_id: found.key_id.clone(),
            secret_key: Secret(found.secret_key.clone()),
            session_token: found.token.clone().map(Secret),
            region: AmazonS3Builder::from_env().get_config_value(&AmazonS3ConfigKey::Region),
        })
    })
}
