//! Builds the client of a store. Settings come from the environment, then from our defaults, then from the
//! configured options, with later sources taking precedence.

mod aws;
mod checks;
mod credentials;

use std::{str::FromStr, sync::Arc, time::Duration};

use object_store::{
    BackoffConfig, ClientConfigKey, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key, Checksum},
    azure::{AzureConfigKey, MicrosoftAzureBuilder},
    gcp::{GoogleCloudStorageBuilder, GoogleConfigKey},
};
use ottla_config::{StoreConfig, StoreLocation};

pub use self::aws::aws_identity;
pub(crate) use self::checks::is_url_and_header_safe;
use self::{
    checks::{check_azure, check_header_safe, check_s3, is_http},
    credentials::checked,
};
use crate::{
    client::Client,
    directory,
    error::{Cause, describe},
    transport::{Connector, SUPPORTED},
};

/// Maximum number of retries of a request. Afterwards it fails, and the caller's own backoff begins.
const MAX_RETRIES: usize = 5;

type Options = [(String, String)];

/// Returns the option values that may be secrets and must be hidden in error messages. Very short values are
/// left out, because they would match ordinary words.
pub(crate) fn secrets(options: &Options) -> Vec<String> {
    let is_secret = |name: &str| ["key", "secret", "token"].iter().any(|word| name.contains(word));
    let secret = options.iter().filter(|(name, value)| is_secret(name) && value.len() >= 6);
    secret.map(|(_, value)| value.clone()).collect()
}

/// Builds the client. `timeout` limits the time without progress.
pub(crate) fn open(
    config: &StoreConfig,
    timeout: Duration,
    on_retry: Option<fn(&str)>,
) -> Result<Client, Cause> {
    let options = config.options.as_slice();
    let cloud = Cloud { timeout, on_retry, options };
    match &config.location {
        StoreLocation::Directory(root) => {
            options.first().map_or(Ok(()), |(name, _)| Err(unknown_option(name)))?;
            Ok(Client { objects: directory::open(root)?, multipart: None })
        }
        StoreLocation::S3 { bucket } => cloud.s3(bucket),
        StoreLocation::Google { bucket } => cloud.google(bucket),
        StoreLocation::Azure { container } => cloud.azure(container),
    }
}

fn unknown_option(name: &str) -> Cause {
    Cause::Settings(format!("this kind of store has no option `{name}`"))
}

/// The settings that all clouds have.
struct Cloud<'a> {
    timeout: Duration,
    on_retry: Option<fn(&str)>,
    options: &'a Options,
}

impl Cloud<'_> {
    fn retry(&self) -> RetryConfig {
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
        // `retry_timeout` counts from the first attempt, so a request that stalls is retried once.
        RetryConfig { backoff, max_retries: MAX_RETRIES, retry_timeout: self.timeout * 3 / 2 }
    }

    fn connector(&self) -> Connector {
        Connector { timeout: self.timeout, on_retry: self.on_retry, azure: None }
    }

    /// Returns the options with parsed names. Fails for unknown names, and for HTTP client options that our
    /// transport does not support.
    fn keys<K: FromStr>(&self) -> Result<Vec<(K, String)>, Cause> {
        let mut keys = Vec::new();
        for (name, value) in self.options {
            let unprefixed = ["aws_", "azure_", "google_"].iter().find_map(|cloud| name.strip_prefix(cloud));
            if unprefixed.unwrap_or(name).parse().is_ok_and(|key: ClientConfigKey| !SUPPORTED.contains(&key))
            {
                return Err(unknown_option(name));
            }
            keys.push((name.parse().map_err(|_| unknown_option(name))?, value.clone()));
        }
        Ok(keys)
    }

    fn map_build_error<S>(&self, store: object_store::Result<S>) -> Result<S, Cause> {
        store.map_err(|error| Cause::Settings(describe(&error, &secrets(self.options))))
    }

    fn s3_builder(&self, bucket: &str) -> Result<AmazonS3Builder, Cause> {
        // Signing the payload costs a SHA-256 of all bytes, while a CRC also detects corruption and is many
        // times faster. Bulk deletion is disabled because we delete objects one by one, and not every server
        // supports it.
        let mut builder = AmazonS3Builder::from_env()
            .with_config(S3Key::UnsignedPayload, "true")
            .with_config(S3Key::DisableBulkDelete, "true");
        let mut wants_checksum = true;
        for (key, value) in self.keys()? {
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
        builder = with_shared_credentials(builder).with_bucket_name(bucket).with_retry(self.retry());
        check_s3(&builder)?;
        let endpoint =
            [S3Key::S3Endpoint, S3Key::Endpoint].iter().find_map(|key| builder.get_config_value(key));
        if is_http("endpoint", endpoint)? {
            builder = builder.with_allow_http(true);
        }
        Ok(builder.with_http_connector(self.connector()))
    }

    fn s3(&self, bucket: &str) -> Result<Client, Cause> {
        let builder = self.s3_builder(bucket)?;
        // Only a built store reveals which credential provider the library has chosen, so build it once to
        // get the provider, and again with that provider wrapped in our check.
        let provider = checked(self.map_build_error(builder.clone().build())?.credentials());
        self.map_build_error(builder.with_credentials(provider).build()).map(Client::of_cloud)
    }

    fn google(&self, bucket: &str) -> Result<Client, Cause> {
        use GoogleConfigKey as Key;
        let mut builder = GoogleCloudStorageBuilder::from_env();
        for (key, value) in self.keys()? {
            builder = builder.with_config(key, value);
        }
        for key in [Key::BearerToken, Key::Client(ClientConfigKey::DefaultContentType)] {
            check_header_safe(key.as_ref(), builder.get_config_value(&key))?;
        }
        if is_http("base_url", builder.get_config_value(&Key::BaseUrl))? {
            builder = builder.with_config(Key::Client(ClientConfigKey::AllowHttp), "true");
        }
        builder =
            builder.with_bucket_name(bucket).with_retry(self.retry()).with_http_connector(self.connector());
        let provider = checked(self.map_build_error(builder.clone().build())?.credentials());
        self.map_build_error(builder.with_credentials(provider).build()).map(Client::of_cloud)
    }

    fn azure(&self, container: &str) -> Result<Client, Cause> {
        let mut builder = MicrosoftAzureBuilder::from_env();
        for (key, value) in self.keys()? {
            builder = builder.with_config(key, value);
        }
        check_azure(&builder)?;
        if is_http("endpoint", builder.get_config_value(&AzureConfigKey::Endpoint))? {
            builder = builder.with_allow_http(true);
        }
        builder = builder.with_container_name(container).with_retry(self.retry());
        let first = self.map_build_error(builder.clone().with_http_connector(self.connector()).build())?;
        let provider = checked(first.credentials());
        let account = builder.get_config_value(&AzureConfigKey::AccountName);
        let connector = Connector { azure: account.zip(Some(Arc::clone(&provider))), ..self.connector() };
        self.map_build_error(builder.with_http_connector(connector).with_credentials(provider).build())
            .map(Client::of_cloud)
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
    let section_header = format!("[{profile}]");
    let lines = text.lines().map(str::trim).skip_while(|line| *line != section_header).skip(1);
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
