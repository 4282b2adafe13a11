//! Identity providers for OAUTHBEARER (KIP-768): the keys that sign tokens, and this node's own tokens.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use futures::future::BoxFuture;
use ottla_config::{HttpTimeouts, JwksSource, Location, TokenProvider, TokenSource};
use ottla_net::read_file;
use ottla_security_core::sasl::{KeySet, token_expiry, token_in_response, unsigned_token};
use ottla_types::{Clock, Millis};
use tokio::{sync::Mutex, time::Instant};

use crate::http::{self, PostBody};

/// Loads the keys (JWKS) with which the signatures of client tokens are verified.
///
/// # Errors
/// A message for the log.
pub fn signing_keys(source: &JwksSource) -> BoxFuture<'_, Result<KeySet, String>> {
    Box::pin(async move {
        let text = match &source.location {
            Location::File(path) => file(path).await?,
            Location::Web(address) => {
                http::request(address, &source.tls, HttpTimeouts::default(), None).await?
            }
        };
        KeySet::parse(&text)
    })
}

async fn file(path: &str) -> Result<Vec<u8>, String> {
    let path = path.to_owned();
    let read = tokio::task::spawn_blocking(move || read_file(&path)).await.map_err(|e| e.to_string())?;
    read.map_err(|e| format!("cannot read the file: {e}"))
}

/// The tokens with which this node authenticates to others.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    /// The identity provider, and the result of the last request to it. The lock is held during a request, so
    /// that concurrent callers do not each send one.
    last: Mutex<(Option<Box<TokenProvider>>, CachedToken)>,
}

#[derive(Default)]
enum CachedToken {
    #[default]
    None,
    /// A token, and the time at which it must be refreshed.
    Token(String, Millis),
    /// The error message, the time of the failure, the number of consecutive failures before it, and the last
    /// token.
    Failed(String, Instant, u32, Option<String>),
}

impl std::fmt::Debug for CachedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Logs must not contain tokens.
        f.write_str("CachedToken")
    }
}

impl Tokens {
    /// Returns a valid token. `random` adds jitter to the refresh time of a new token.
    ///
    /// # Errors
    /// A message for the log.
    pub(crate) async fn get(
        &self,
        source: &TokenSource,
        clock: &dyn Clock,
        random: u64,
    ) -> Result<String, String> {
        let provider = match source {
            TokenSource::Unsigned(claims, seconds) => {
                return Ok(unsigned_token(claims, clock.wall(), *seconds));
            }
            TokenSource::File(path) => {
                let describe_error = |why| format!("the token file {path}: {why}");
                let text = String::from_utf8(file(path).await.map_err(describe_error)?);
                return text.map(|text| text.trim().to_owned()).map_err(|e| describe_error(e.to_string()));
            }
            TokenSource::MskIam => return Err("only tools and mirrors can authenticate with IAM".into()),
            TokenSource::Provider(provider) => provider,
        };
        let mut state = self.last.lock().await;
        let (cached_provider, last) = &mut *state;
        // The configuration may name another provider now.
        if cached_provider.as_ref() != Some(provider) {
            *cached_provider = Some(provider.clone());
            *last = CachedToken::None;
        }
        let wall = clock.wall();
        // As in Kafka, a failed refresh is no error as long as the last token is valid.
        let valid = |token: &Option<String>| token.clone().filter(|it| token_expiry(it) > Some(wall));
        let (retries, previous) = match last {
            CachedToken::Token(token, renew) if wall < *renew => return Ok(token.clone()),
            CachedToken::Token(token, _) => (0, Some(token.clone())),
            CachedToken::Failed(why, at, retries, token)
                if at.elapsed() < provider.backoff.wait(*retries) =>
            {
                return valid(token).ok_or_else(|| why.clone());
            }
            CachedToken::Failed(_, _, retries, token) => (retries.saturating_add(1), token.clone()),
            CachedToken::None => (0, None),
        };
        match fetch(provider).await {
            Ok(token) => {
                let lifetime = token_expiry(&token).map_or(0, |expires| expires.since(wall).max(0));
                *last =
                    CachedToken::Token(token.clone(), wall.plus(provider.refresh.after_ms(lifetime, random)));
                Ok(token)
            }
            Err(why) => {
                let why =
                    format!("the identity provider {} has issued no token: {why}", provider.address.host);
                *last = CachedToken::Failed(why.clone(), Instant::now(), retries, previous.clone());
                valid(&previous).ok_or(why)
            }
        }
    }
}

/// Requests a token with the client credentials grant.
async fn fetch(provider: &TokenProvider) -> Result<String, String> {
    let id = provider.client_id.clone();
    let secret = provider.client_secret.0.clone();
    let (id, secret) = if provider.encodes_client { (encode(&id), encode(&secret)) } else { (id, secret) };
    let authorization = format!("Basic {}", BASE64_STANDARD.encode(format!("{id}:{secret}")));
    let scope = provider.scope.as_ref().map_or(String::new(), |scope| format!("&scope={}", encode(scope)));
    let body = format!("grant_type=client_credentials{scope}");
    let form = PostBody { authorization: &authorization, body: &body };
    let response = http::request(&provider.address, &provider.tls, provider.timeouts, Some(form)).await?;
    token_in_response(&response)
}

/// Encodes a text for a URL or a form.
fn encode(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'*' | b'-' | b'.' | b'_' => char::from(byte).to_string(),
        b' ' => "+".into(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_config::{HttpUrl, Secret, TlsConfig, TokenRefresh};
    use ottla_types::{Backoff, SystemClock};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
        sync::mpsc,
    };

    use super::*;

    /// Starts a server that sends the next of `answers` on each connection. Returns its address, and the
    /// requests that it receives.
    async fn serve(answers: Vec<String>) -> (HttpUrl, mpsc::Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let (requests, received) = mpsc::channel(10);
        tokio::spawn(async move {
            for answer in answers {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let mut request = vec![0; 4096];
                let length = stream.read(&mut request).await.expect("a request");
                request.truncate(length);
                requests.send(String::from_utf8(request).expect("text")).await.expect("a receiver");
                stream.write_all(answer.as_bytes()).await.expect("sent");
            }
        });
        (HttpUrl { is_encrypted: false, host: "127.0.0.1".into(), port, path: "/token?a=b".into() }, received)
    }

    fn ok(body: &str) -> String {
        format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    }

    fn source(address: HttpUrl) -> TokenSource {
        TokenSource::Provider(Box::new(TokenProvider {
            address,
            tls: TlsConfig::default(),
            client_id: "me".into(),
            client_secret: Secret("a b".into()),
            scope: Some("read write".into()),
            encodes_client: true,
            refresh: TokenRefresh { factor: 0.8, ..TokenRefresh::default() },
            timeouts: HttpTimeouts::default(),
            backoff: Backoff::from_millis(3_600_000, 3_600_000),
        }))
    }

    #[tokio::test]
    async fn keeps_a_token_for_most_of_its_life() {
        let clock = SystemClock::new();
        let token = |name: &str, seconds| {
            let claims = [("sub".to_owned(), ottla_config::Claim::Text(name.into()))];
            unsigned_token(&claims.into(), clock.wall(), seconds)
        };
        let short = token("a", 0);
        let long = token("b", 1000);
        let answers = [&short, &long].map(|token| ok(&format!("{{\"access_token\":\"{token}\"}}")));
        let (address, mut requests) = serve(answers.into()).await;
        let tokens = Tokens::default();
        let source = source(address.clone());
        for expected in [&short, &long, &long] {
            assert_eq!(tokens.get(&source, &clock, 0).await.as_ref(), Ok(expected));
        }
        let request = requests.recv().await.expect("a request");
        assert!(request.starts_with("POST /token?a=b HTTP/1.1\r\n"), "{request}");
        assert!(request.contains(&format!("Host: 127.0.0.1:{}\r\n", address.port)), "{request}");
        let client = BASE64_STANDARD.encode("me:a+b");
        assert!(request.contains(&format!("Authorization: Basic {client}\r\n")), "{request}");
        assert!(request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=read+write"), "{request}");
    }

    #[tokio::test]
    async fn uses_the_last_token_when_its_refresh_fails() {
        let clock = SystemClock::new();
        let token = unsigned_token(&Default::default(), clock.wall(), 1000);
        let (address, mut requests) =
            serve(vec![ok(&format!("{{\"access_token\":\"{token}\"}}")), ok("{}")]).await;
        let TokenSource::Provider(mut provider) = source(address) else { panic!("no provider") };
        provider.refresh.factor = 0.0;
        let tokens = Tokens::default();
        let source = TokenSource::Provider(provider);
        for _ in 0..3 {
            assert_eq!(tokens.get(&source, &clock, 0).await.as_ref(), Ok(&token));
        }
        assert!(requests.try_recv().is_ok() && requests.try_recv().is_ok(), "it tried to refresh");
    }

    #[tokio::test]
    async fn remembers_a_failure_for_a_while() {
        let (address, _requests) =
            serve(vec!["HTTP/1.1 401 No\r\nContent-Length: 5\r\n\r\nwrong".into(), ok("{}")]).await;
        let tokens = Tokens::default();
        let source = source(address);
        for _ in 0..2 {
            let why = tokens.get(&source, &SystemClock::new(), 0).await.expect_err("no token");
            assert!(why.ends_with("has issued no token: it responded with status 401: wrong"), "{why}");
        }
    }

    #[tokio::test]
    async fn doubles_the_wait_when_the_provider_fails_again() {
        let (address, _requests) = serve(vec![ok("{}"); 3]).await;
        let TokenSource::Provider(mut provider) = source(address) else { panic!("no provider") };
        let backoff = Backoff::from_millis(2, 5);
        provider.backoff = backoff;
        let tokens = Tokens::default();
        let source = TokenSource::Provider(provider);
        for expected in [2, 4, 5] {
            tokens.get(&source, &SystemClock::new(), 0).await.expect_err("no token");
            let CachedToken::Failed(_, _, retries, _) = tokens.last.lock().await.1 else {
                panic!("no failure")
            };
            let wait = backoff.wait(retries);
            assert_eq!(wait.as_millis(), expected);
            tokio::time::sleep(wait).await;
        }
    }

    #[tokio::test]
    async fn gives_up_when_a_timeout_of_the_provider_ends() {
        let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = silent.local_addr().expect("an address").port();
        let short = Duration::from_millis(1);
        let long = Duration::from_secs(3600);
        // With TLS, the connection includes a handshake that never ends.
        for (is_encrypted, timeouts, expected) in [
            (false, HttpTimeouts { connect: long, read: short }, "it does not answer in time"),
            (true, HttpTimeouts { connect: short, read: long }, "cannot connect in time"),
        ] {
            let address = HttpUrl { is_encrypted, host: "127.0.0.1".into(), port, path: "/".into() };
            let TokenSource::Provider(mut provider) = source(address) else { panic!("no provider") };
            provider.timeouts = timeouts;
            provider.tls.protocols = vec!["TLSv1.3".into()];
            let fetched = tokio::time::timeout(Duration::from_secs(9), fetch(&provider)).await;
            assert_eq!(fetched.expect("ends before the default timeout"), Err(expected.to_owned()));
        }
    }

    #[tokio::test]
    async fn hides_password_when_the_provider_redirects() {
        let moved =
            "HTTP/1.1 302 Found\r\nLocation: https://me:secret@new/token\r\nContent-Length: 0\r\n\r\n";
        let (address, _requests) = serve(vec![moved.into()]).await;
        let why =
            Tokens::default().get(&source(address), &SystemClock::new(), 0).await.expect_err("no token");
        assert!(why.ends_with("has moved to https://[hidden]@new/token. Set this URL"), "{why}");
    }

    #[tokio::test]
    async fn reads_keys_and_tokens_from_files() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let path = home.path().join("token").to_string_lossy().into_owned();
        std::fs::write(&path, "a.b.c\n").expect("written");
        let source = TokenSource::File(path.clone());
        let clock = SystemClock::new();
        assert_eq!(Tokens::default().get(&source, &clock, 0).await.as_deref(), Ok("a.b.c"));
        std::fs::write(&path, r#"{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"}]}"#).expect("written");
        let url = format!("file://{path}");
        let mut source = JwksSource {
            url,
            location: Location::File(path),
            tls: TlsConfig::default(),
            refresh_ms: 1,
            backoff: Backoff::from_millis(1, 1),
        };
        assert_ne!(signing_keys(&source).await, Ok(KeySet::default()));
        source.location = Location::File(home.path().to_string_lossy().into_owned());
        assert!(signing_keys(&source).await.is_err(), "a directory");
    }
}
