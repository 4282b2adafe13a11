//! Builds the HTTP client from the options of a store.

use std::{error::Error, time::Duration};

use object_store::{ClientConfigKey as Key, ClientOptions};
use ottla_config::Unit;
use reqwest::{Certificate, Client, ClientBuilder, NoProxy, Proxy};

/// The options of the HTTP client that have an effect. Others are refused.
pub(crate) const SUPPORTED: [Key; 10] = [
    Key::AllowHttp,
    Key::AllowInvalidCertificates,
    Key::ConnectTimeout,
    Key::DefaultContentType,
    Key::NoSystemCertificates,
    Key::PoolIdleTimeout,
    Key::ProxyCaCertificate,
    Key::ProxyExcludes,
    Key::ProxyUrl,
    Key::UserAgent,
];

/// Maximum number of idle connections to a host. Each keeps its buffers, so further ones are closed.
const MAX_IDLE_CONNECTIONS: usize = 64;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Returns a client that has no limit on the total time of a request.
pub(super) fn client(options: &ClientOptions) -> Result<Client> {
    // This fails only if a provider is already installed.
    #[allow(deprecated, reason = "ring has no post-quantum algorithms (ADR 0001)")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let pem = options.get_config_value(&Key::ProxyCaCertificate).unwrap_or_default();
    let proxy_certificates = Certificate::from_pem_bundle(pem.as_bytes())?;
    if !flag(options, Key::NoSystemCertificates)? {
        let client = builder(options)?.tls_certs_merge(proxy_certificates.clone()).build();
        // Building the client fails on a machine without CA certificates, even if it will only use plain
        // HTTP. In that case, build it without the system's certificates.
        if client.is_ok() || !flag(options, Key::AllowHttp)? {
            return Ok(client?);
        }
    }
    Ok(builder(options)?.tls_certs_only(proxy_certificates).build()?)
}

fn builder(options: &ClientOptions) -> Result<ClientBuilder> {
    let text = |key: Key| options.get_config_value(&key);
    let time = |key: Key| {
        let parse = |text: String| Unit::Time(1).parse(&text).map(Duration::from_millis);
        let error = || format!("`{}` is not a duration like 5s", key.as_ref());
        text(key).map(|text| parse(text).ok_or_else(error)).transpose()
    };
    let mut builder = ottla_os::without_unacknowledged_timeout!(Client::builder())
        .http1_only()
        .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
        .user_agent(text(Key::UserAgent).unwrap_or_else(|| "ottla".to_owned()))
        .https_only(!flag(options, Key::AllowHttp)?)
        .tls_danger_accept_invalid_certs(flag(options, Key::AllowInvalidCertificates)?);
    if let Some(time) = time(Key::ConnectTimeout)? {
        builder = builder.connect_timeout(time);
    }
    if let Some(time) = time(Key::PoolIdleTimeout)? {
        builder = builder.pool_idle_timeout(time);
    }
    if let Some(url) = text(Key::ProxyUrl) {
        let excluded = text(Key::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
        builder = builder.proxy(Proxy::all(url).map_err(|_| "`proxy_url` is not a URL")?.no_proxy(excluded));
    }
    Ok(builder)
}

fn flag(options: &ClientOptions, key: Key) -> Result<bool> {
    let text = options.get_config_value(&key).unwrap_or_default().to_lowercase();
    Ok(text.parse().map_err(|_| format!("`{}` is neither true nor false", key.as_ref()))?)
}
