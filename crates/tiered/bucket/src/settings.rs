//! Builds the client of a store: first the environment, then our defaults, then the options.

use std::{str::FromStr, sync::Arc, time::Duration};

use object_store::{
    BackoffConfig, ClientConfigKey, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key, Checksum},
    azure::{AzureConfigKey, MicrosoftAzureBuilder},
    gcp::{GoogleCloudStorageBuilder, GoogleConfigKey},
};
use ottla_config::{StoreConfig, StorePlace};

use crate::{
    directory,
    error::{Cause, describe},
};

/// Maximum number of retries of a request. Afterwards it fails, and the caller's own backoff begins.
const MAX_RETRIES: usize = 5;

type Options = [(String, String)];

/// Returns the values of the options that may be secrets. Very short ones would match ordinary words.
pub(crate) fn secrets(options: &Options) -> Vec<String> {
    let is_secret = |name: &str| ["key", "secret", "token"].iter().any(|word| name.contains(word));
    let secret = options.iter().filter(|(name, value)| is_secret(name) && value.len() >= 6);
    secret.map(|(_, value)| value.clone()).collect()
}

/// Builds the cloud. `timeout` limits each request.
pub(crate) fn open(config: &StoreConfig, timeout: Duration) -> Result<Arc<dyn ObjectStore>, Cause> {
    let options = config.options.as_slice();
    let cloud = Cloud { timeout, options };
    match &config.place {
        StorePlace::Directory(root) => {
            options.first().map_or_else(|| directory::open(root), |(name, _)| Err(unknown(name)))
        }
        StorePlace::S3 { bucket } => cloud.s3(bucket),
        StorePlace::Google { bucket } => cloud.google(bucket),
        StorePlace::Azure { container } => cloud.azure(container),
    }
}

fn unknown(name: &str) -> Cause {
    Cause::Settings(format!("this kind of store has no option `{name}`"))
}

/// True if an endpoint has no TLS. Fails if it is no URL, because object_store would panic at a request.
fn is_http(endpoint: Option<String>) -> Result<bool, Cause> {
    let Some(endpoint) = endpoint else { return Ok(false) };
    // The parser accepts more texts than the HTTP client does.
    let is_plain = endpoint.contains("://") && has_only(&endpoint, "-._~:/[]%@+=");
    match reqwest::Url::parse(&endpoint) {
        Ok(url) if is_plain && matches!(url.scheme(), "http" | "https") => Ok(url.scheme() == "http"),
        _ => Err(Cause::Settings("the endpoint is no URL like https://host:9000".to_owned())),
    }
}

/// True if a text has only ASCII letters, digits and these signs.
fn has_only(text: &str, signs: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
}

/// Refuses a value for a URL or a header that would make object_store panic. The value may be a secret.
fn check_word(name: &str, value: Option<String>) -> Result<(), Cause> {
    if value.is_none_or(|value| has_only(&value, "-._~:/%@+=$!*,;&")) {
        return Ok(());
    }
    Err(Cause::Settings(format!("`{name}` has an invalid character, such as a space or a line break")))
}

/// The settings that all clouds have.
struct Cloud<'a> {
    timeout: Duration,
    options: &'a Options,
}

impl Cloud<'_> {
    fn retry(&self) -> RetryConfig {
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
        RetryConfig { backoff, max_retries: MAX_RETRIES, retry_timeout: self.timeout }
    }

    /// Returns the options with parsed names. The timeout comes first, so that an option can replace it.
    fn keys<K: FromStr>(&self, client_key: fn(ClientConfigKey) -> K) -> Result<Vec<(K, String)>, Cause> {
        let mut keys =
            vec![(client_key(ClientConfigKey::Timeout), format!("{}ms", self.timeout.as_millis()))];
        for (name, value) in self.options {
            keys.push((name.parse().map_err(|_| unknown(name))?, value.clone()));
        }
        Ok(keys)
    }

    /// Calls `build` with further settings of the HTTP client, which must be set to true.
    fn build<S: ObjectStore>(
        &self,
        is_http: bool,
        build: impl Fn(&[ClientConfigKey]) -> object_store::Result<S>,
    ) -> Result<Arc<dyn ObjectStore>, Cause> {
        use ClientConfigKey::{AllowHttp, NoSystemCertificates};
        // The only failure is that a provider is installed already.
        #[allow(deprecated, reason = "ring has no post-quantum algorithms (ADR 0001)")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // The HTTP client refuses a machine without CA certificates, even if it needs none.
        let store = if is_http {
            build(&[AllowHttp]).or_else(|_| build(&[AllowHttp, NoSystemCertificates]))
        } else {
            build(&[])
        };
        match store {
            Ok(store) => Ok(Arc::new(store)),
            Err(error) => Err(Cause::Settings(describe(&error, &secrets(self.options)))),
        }
    }

    fn s3(&self, bucket: &str) -> Result<Arc<dyn ObjectStore>, Cause> {
        // A signed payload costs a SHA-256 of all bytes. A CRC finds damage too, and is many times faster.
        // Objects are deleted one by one, and not every server has the request for many.
        let mut builder = AmazonS3Builder::from_env()
            .with_config(S3Key::UnsignedPayload, "true")
            .with_config(S3Key::DisableBulkDelete, "true");
        let mut wants_checksum = true;
        for (key, value) in self.keys(S3Key::Client)? {
            match key {
                S3Key::Checksum if value == "none" => wants_checksum = false,
                // Otherwise the environment's AWS_ENDPOINT_URL_S3 would win.
                S3Key::Endpoint => builder = builder.with_config(S3Key::S3Endpoint, value),
                _ => builder = builder.with_config(key, value),
            }
        }
        if wants_checksum && builder.get_config_value(&S3Key::Checksum).is_none() {
            builder = builder.with_checksum_algorithm(Checksum::CRC64NVME);
        }
        let builder = with_shared_credentials(builder).with_bucket_name(bucket).with_retry(self.retry());
        for key in [S3Key::AccessKeyId, S3Key::Token, S3Key::Region, S3Key::Bucket] {
            check_word(key.as_ref(), builder.get_config_value(&key))?;
        }
        let endpoint =
            [S3Key::S3Endpoint, S3Key::Endpoint].iter().find_map(|key| builder.get_config_value(key));
        self.build(is_http(endpoint)?, |keys| {
            keys.iter().fold(builder.clone(), |all, key| all.with_config(S3Key::Client(*key), "true")).build()
        })
    }

    fn google(&self, bucket: &str) -> Result<Arc<dyn ObjectStore>, Cause> {
        let mut builder = GoogleCloudStorageBuilder::from_env();
        for (key, value) in self.keys(GoogleConfigKey::Client)? {
            builder = builder.with_config(key, value);
        }
        let builder = builder.with_bucket_name(bucket).with_retry(self.retry());
        self.build(is_http(builder.get_config_value(&GoogleConfigKey::BaseUrl))?, |keys| {
            let keys = keys.iter().copied().map(GoogleConfigKey::Client);
            keys.fold(builder.clone(), |all, key| all.with_config(key, "true")).build()
        })
    }

    fn azure(&self, container: &str) -> Result<Arc<dyn ObjectStore>, Cause> {
        let mut builder = MicrosoftAzureBuilder::from_env();
        for (key, value) in self.keys(AzureConfigKey::Client)? {
            builder = builder.with_config(key, value);
        }
        let builder = builder.with_container_name(container).with_retry(self.retry());
        for key in [AzureConfigKey::AccountName, AzureConfigKey::Token] {
            check_word(key.as_ref(), builder.get_config_value(&key))?;
        }
        let is_emulator =
            builder.get_config_value(&AzureConfigKey::UseEmulator).is_some_and(|on| on == "true");
        self.build(is_emulator || is_http(builder.get_config_value(&AzureConfigKey::Endpoint))?, |keys| {
            let keys = keys.iter().copied().map(AzureConfigKey::Client);
            keys.fold(builder.clone(), |all, key| all.with_config(key, "true")).build()
        })
    }
}

/// Adds the keys from AWS's shared credentials file, unless there are other credentials.
#[expect(
    clippy::disallowed_methods,
    reason = "AWS defines these variables, and object_store reads the others"
)]
fn with_shared_credentials(builder: AmazonS3Builder) -> AmazonS3Builder {
    let others = [
        S3Key::AccessKeyId,
        S3Key::SecretAccessKey,
        S3Key::WebIdentityTokenFile,
        S3Key::ContainerCredentialsRelativeUri,
        S3Key::ContainerCredentialsFullUri,
    ];
    if others.iter().any(|key| builder.get_config_value(key).is_some()) {
        return builder;
    }
    let path = std::env::var("AWS_SHARED_CREDENTIALS_FILE")
        .or_else(|_| std::env::var("HOME").map(|home| format!("{home}/.aws/credentials")));
    let text = path.ok().and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
    let profile = std::env::var("AWS_PROFILE").unwrap_or_else(|_| "default".to_owned());
    credentials_of(&text, &profile).into_iter().fold(builder, |all, (key, value)| all.with_config(key, value))
}

/// Returns the keys of a profile in the text of a credentials file.
fn credentials_of<'a>(text: &'a str, profile: &str) -> Vec<(S3Key, &'a str)> {
    let head = format!("[{profile}]");
    let lines = text.lines().map(str::trim).skip_while(|line| *line != head).skip(1);
    let pairs = lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
    pairs
        .filter_map(|(name, value)| Some((S3Key::from_str(name.trim()).ok()?, value.trim())))
        .filter(|(key, _)| matches!(key, S3Key::AccessKeyId | S3Key::SecretAccessKey | S3Key::Token))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_one_profile_when_file_has_several() {
        let text = "[other]\naws_access_key_id=a\n[default]\n# note\naws_access_key_id = b\nregion = r\n\
                    aws_secret_access_key = c=\n[last]\naws_session_token=d";
        assert_eq!(
            credentials_of(text, "default"),
            [(S3Key::AccessKeyId, "b"), (S3Key::SecretAccessKey, "c=")]
        );
        assert!(credentials_of(text, "absent").is_empty());
    }
}
