//! Rejects settings that object_store accepts at first, but later cannot put into a request.

use object_store::{
    ClientConfigKey,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key},
    azure::{AzureConfigKey, MicrosoftAzureBuilder},
};

use super::credentials::is_header;
use crate::error::Cause;

/// True if an endpoint uses plain HTTP. Fails if it is not a valid URL, because object_store would panic at
/// the first request.
pub(super) fn is_http(name: &str, endpoint: Option<String>) -> Result<bool, Cause> {
    let Some(endpoint) = endpoint else { return Ok(false) };
    // The URL parser accepts more than the HTTP client does.
    let is_plain = endpoint.contains("://") && has_only(&endpoint, "-._~:/[]%@+=");
    match reqwest::Url::parse(&endpoint) {
        Ok(url) if is_plain && matches!(url.scheme(), "http" | "https") => Ok(url.scheme() == "http"),
        _ => Err(Cause::Settings(format!("`{name}` is not a URL like https://host:9000"))),
    }
}

/// True if `text` consists only of ASCII letters, digits and the characters in `signs`.
fn has_only(text: &str, signs: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
}

/// True if `text` is safe to use both in a header and in the path of a URL.
pub(crate) fn is_url_and_header_safe(text: &str) -> bool {
    has_only(text, "-._~:/%@+=$!*,;&")
}

/// Refuses a part of a host name that would make object_store panic.
fn check_label(name: &str, value: Option<String>) -> Result<(), Cause> {
    if value.is_none_or(|value| has_only(&value, "-._")) {
        return Ok(());
    }
    Err(Cause::Settings(format!("`{name}` may have only letters, digits, dots, hyphens and underscores")))
}

/// Refuses a value for a URL or a header that would make object_store panic. The value may be a secret.
pub(super) fn check_header_safe(name: &str, value: Option<String>) -> Result<(), Cause> {
    if value.is_none_or(|value| is_url_and_header_safe(&value)) {
        return Ok(());
    }
    Err(Cause::Settings(format!("`{name}` has an invalid character, such as a space or a line break")))
}

/// Refuses the values that would fail only at the first request.
pub(super) fn check_s3(builder: &AmazonS3Builder) -> Result<(), Cause> {
    let content_type = S3Key::Client(ClientConfigKey::DefaultContentType);
    for key in [S3Key::AccessKeyId, S3Key::Token, S3Key::ContainerCredentialsRelativeUri, content_type] {
        check_header_safe(key.as_ref(), builder.get_config_value(&key))?;
    }
    for key in [S3Key::Region, S3Key::Bucket] {
        check_label(key.as_ref(), builder.get_config_value(&key))?;
    }
    for key in [S3Key::MetadataEndpoint, S3Key::StsEndpoint, S3Key::ContainerCredentialsFullUri] {
        is_http(key.as_ref(), builder.get_config_value(&key))?;
    }
    if let Some(file) = builder.get_config_value(&S3Key::ContainerAuthorizationTokenFile)
        && std::fs::read_to_string(file).is_ok_and(|token| !is_header(&token))
    {
        return Err(Cause::Settings("the container's token file has a line break".to_owned()));
    }
    if builder.get_config_value(&S3Key::SecretAccessKey).is_some_and(|key| key.contains(char::is_control)) {
        return Err(Cause::Settings("`aws_secret_access_key` has a line break".to_owned()));
    }
    Ok(())
}

/// Refuses the values that would fail only at the first request.
pub(super) fn check_azure(builder: &MicrosoftAzureBuilder) -> Result<(), Cause> {
    use AzureConfigKey as Key;
    check_label(Key::AccountName.as_ref(), builder.get_config_value(&Key::AccountName))?;
    let fabric = [Key::FabricWorkloadHost, Key::FabricSessionToken, Key::FabricClusterIdentifier];
    for key in
        [Key::Token, Key::AuthorityId, Key::Client(ClientConfigKey::DefaultContentType)].iter().chain(&fabric)
    {
        check_header_safe(key.as_ref(), builder.get_config_value(key))?;
    }
    for key in [Key::AuthorityHost, Key::MsiEndpoint, Key::FabricTokenServiceUrl] {
        is_http(key.as_ref(), builder.get_config_value(&key))?;
    }
    Ok(())
}
