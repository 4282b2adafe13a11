//! Checks credentials before object_store puts them into a header. An invalid one would make it panic.

use std::{fmt::Debug, sync::Arc};

use async_trait::async_trait;
use object_store::{CredentialProvider, aws::AwsCredential, azure::AzureCredential, gcp::GcpCredential};

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// The credential of a cloud.
pub(super) trait Credential: Debug + Send + Sync + 'static {
    /// True if all its strings are valid in an HTTP header.
    fn is_valid(&self) -> bool;
}

/// True if `text` is valid in an HTTP header.
pub(super) fn is_header(text: &str) -> bool {
    text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}

impl Credential for AwsCredential {
    fn is_valid(&self) -> bool {
        is_header(&self.key_id) && self.token.as_deref().is_none_or(is_header)
    }
}

impl Credential for GcpCredential {
    fn is_valid(&self) -> bool {
        is_header(&self.bearer)
    }
}

impl Credential for AzureCredential {
    fn is_valid(&self) -> bool {
        !matches!(self, Self::BearerToken(token) if !is_header(token))
    }
}

#[derive(Debug)]
struct Checked<T>(Provider<T>);

/// Wraps `provider` so that it returns an error instead of an invalid credential.
pub(super) fn checked<T: Credential>(provider: &Provider<T>) -> Provider<T> {
    Arc::new(Checked(Arc::clone(provider)))
}

#[async_trait]
impl<T: Credential> CredentialProvider for Checked<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let credential = self.0.get_credential().await?;
        if credential.is_valid() {
            return Ok(credential);
        }
        let source = "the provider's key or token has an invalid character, such as a line break".into();
        Err(object_store::Error::Generic { store: "credentials", source })
    }
}
