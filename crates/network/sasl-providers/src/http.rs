//! The HTTP client for identity providers. Requests are rare, so each one opens its own connection.
//!
//! The same client queries an external schema registry for the console, and Kubernetes for Secrets.

use std::error::Error;

use ottla_config::{HttpTimeouts, HttpUrl, Location, TlsConfig};
use ottla_net::read_file;
use ottla_tls::Settings;
use reqwest::{Client, RequestBuilder, header, redirect::Policy};
use rustls::{ClientConfig, RootCertStore, crypto::ring};

/// Maximum size of a response in bytes. A longer one is refused.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of characters of an error response that are quoted in the error message.
const SHOWN: usize = 200;

/// Content of a POST request.
pub(crate) struct PostBody<'a> {
    /// Value of the header `Authorization`.
    pub(crate) authorization: &'a str,
    /// The URL-encoded form fields.
    pub(crate) body: &'a str,
}

/// Sends a GET request, or a POST request if there is a `form`, and returns the response body.
///
/// # Errors
/// A message for the log: the server is unreachable or untrusted, or responds with an error status.
pub(crate) async fn request(
    address: &HttpUrl,
    tls: &TlsConfig,
    timeouts: HttpTimeouts,
    form: Option<PostBody<'_>>,
) -> Result<Vec<u8>, String> {
    let url = url(address);
    let client = client(address.is_encrypted.then(|| tls.clone()), timeouts).await?;
    let request = match form {
        None => client.get(url),
        Some(PostBody { authorization, body }) => client
            .post(url)
            .header(header::AUTHORIZATION, authorization)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(body.to_owned()),
    };
    send(request).await
}

/// Sends a GET request with a bearer token to an `https` URL, and returns the response body.
///
/// # Errors
/// The server is unreachable or untrusted, or responds with an error status.
pub async fn get_with_token(url: &str, tls: TlsConfig, token: &str) -> Result<Vec<u8>, String> {
    send(client(Some(tls), HttpTimeouts::default()).await?.get(url).bearer_auth(token)).await
}

async fn send(request: RequestBuilder) -> Result<Vec<u8>, String> {
    let mut response = request.header(header::ACCEPT, "application/json").send().await.map_err(describe)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(describe)? {
        if body.len() + chunk.len() > MAX_BYTES {
            return Err(format!("the response has more than {MAX_BYTES} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    let location = response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
    match (response.status().as_u16(), location) {
        (200 | 201, _) => Ok(body),
        (300..400, Some(location)) => {
            Err(format!("the resource has moved to {}. Set this URL", Location::without_password(location)))
        }
        (status, _) => {
            let text: String = String::from_utf8_lossy(&body).chars().take(SHOWN).collect();
            Err(format!("it responded with status {status}: {}", text.escape_debug()))
        }
    }
}

/// Returns the URL of an address.
pub fn url(HttpUrl { is_encrypted, host, port, path }: &HttpUrl) -> String {
    // IPv6 addresses need brackets.
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    format!("{}://{host}:{port}{path}", if *is_encrypted { "https" } else { "http" })
}

/// Returns a client that follows no redirect and uses no proxy. Reads the files that `tls` names.
///
/// # Errors
/// These files cannot be used.
#[expect(deprecated, reason = "the provider only fills a configuration that is never used")]
pub async fn client(tls: Option<TlsConfig>, timeouts: HttpTimeouts) -> Result<Client, String> {
    let read = move || match tls {
        Some(tls) => Settings::read("identity provider", tls, &read_file)
            .and_then(|own| own.identity_provider_client())
            .map_err(|error| error.to_string()),
        // Without this empty configuration, reqwest would load the system's root certificates, although a
        // plain HTTP request needs none.
        None => ClientConfig::builder_with_provider(ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .map(|builder| builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
            .map_err(|error| error.to_string()),
    };
    let tls = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())??;
    let builder = Client::builder()
        .use_preconfigured_tls(tls)
        .redirect(Policy::none())
        .no_proxy()
        .http1_title_case_headers();
    builder
        .connect_timeout(timeouts.connect)
        .timeout(timeouts.connect + timeouts.read)
        .read_timeout(timeouts.read)
        .build()
        .map_err(describe)
}

/// Describes an error by its root cause, because the outer errors only repeat the URL.
pub fn describe(error: reqwest::Error) -> String {
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    let cause = causes.last().map(ToString::to_string).unwrap_or_default();
    match (error.is_connect(), error.is_timeout()) {
        (true, true) => "cannot connect in time".into(),
        (true, false) => format!("cannot connect: {cause}"),
        (false, true) => "it does not answer in time".into(),
        (false, false) => format!("the request failed: {cause}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_config::KeyStoreConfig;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };
    use tokio_rustls::TlsAcceptor;

    use super::*;

    #[tokio::test]
    async fn explains_the_error_when_the_answer_is_wrong() {
        let long = format!("HTTP/1.1 200 OK\r\n\r\n{}", "x".repeat(2 * MAX_BYTES));
        for (answer, words) in [
            ("HTTP/1.1 302 Found\r\nLocation: http://a:b@c/\r\n\r\n", "moved to http://[hidden]@c/"),
            ("HTTP/1.1 401 No\r\n\r\nwho?\n", "status 401: who?\\n"),
            ("SSH-2.0-x\r\n", "the request failed"),
            (&long, "more than 1048576 bytes"),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let port = listener.local_addr().expect("an address").port();
            let answer = answer.to_owned();
            tokio::spawn(async move {
                let (mut stream, _) = listener.accept().await?;
                stream.read_buf(&mut Vec::with_capacity(1024)).await?;
                stream.write_all(answer.as_bytes()).await
            });
            let address = HttpUrl { is_encrypted: false, host: "127.0.0.1".into(), port, path: "/".into() };
            let why = request(&address, &TlsConfig::default(), HttpTimeouts::default(), None).await;
            assert!(why.as_ref().is_err_and(|why| why.contains(words)), "{words}: {why:?}");
        }
    }

    /// Sends a request to a server whose certificate is signed by the test CA.
    async fn request_with_tls(certificate: &str, trusted: &str) -> Result<Vec<u8>, String> {
        let store = |name: &str| KeyStoreConfig {
            format: "PEM".into(),
            location: Some(format!(
                "{}/../../security/tls/tests/certificates/{name}",
                env!("CARGO_MANIFEST_DIR")
            )),
            ..KeyStoreConfig::default()
        };
        let usual =
            TlsConfig { protocols: vec!["TLSv1.3".into()], checks_host_names: true, ..TlsConfig::default() };
        let own = TlsConfig { key_store: store(certificate), trust_store: store(trusted), ..usual.clone() };
        let own = Settings::read("server", own, &read_file).expect("a key");
        let acceptor = TlsAcceptor::from(Arc::new(own.server(&Arc::default()).expect("a key")));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        tokio::spawn(async move {
            let mut stream = acceptor.accept(listener.accept().await?.0).await?;
            stream.read_buf(&mut Vec::with_capacity(1024)).await?;
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await?;
            stream.flush().await?;
            stream.read_to_end(&mut Vec::new()).await
        });
        let address = HttpUrl { is_encrypted: true, host: "localhost".into(), port, path: "/".into() };
        request(&address, &TlsConfig { trust_store: store(trusted), ..usual }, HttpTimeouts::default(), None)
            .await
    }

    #[tokio::test]
    async fn checks_server_with_the_configured_trust_store() {
        assert_eq!(request_with_tls("server.pem", "ca.pem").await, Ok(b"ok".to_vec()));
        // The second certificate has its host only in the common name.
        for (certificate, trusted, cause) in
            [("server.pem", "friend.pem", "UnknownIssuer"), ("named.pem", "ca.pem", "not valid for name")]
        {
            let why = request_with_tls(certificate, trusted).await.expect_err(cause);
            assert!(why.contains(cause), "{why}");
        }
    }
}
