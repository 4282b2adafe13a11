//! Requests to identity providers over HTTP/1.1. Each has its own connection, because they are rare.

use std::sync::Arc;

use ottla_config::{Location, TlsConfig, WebAddress, WebTimeouts};
use ottla_net::read_file;
use ottla_pki::Settings;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::TlsConnector;

/// Maximum size of a response in bytes. A longer one is refused.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of headers of a response.
const MAX_HEADERS: usize = 100;
/// Maximum number of characters of a failed response in an error.
const SHOWN: usize = 200;

/// Content of a POST request.
pub(crate) struct Form<'a> {
    /// Value of the header `Authorization`.
    pub(crate) authorization: &'a str,
    /// Names and values in URL encoding.
    pub(crate) body: &'a str,
}

#[derive(Debug, PartialEq, Eq)]
struct Response {
    status: u16,
    /// Address of the document, if the server has moved it.
    location: Option<String>,
    body: Vec<u8>,
}

/// Gets a document, or sends a form and returns the answer.
///
/// # Errors
/// A message for the log: the server cannot be reached or trusted, or does not answer with success.
pub(crate) async fn request(
    address: &WebAddress,
    tls: &TlsConfig,
    timeouts: WebTimeouts,
    form: Option<Form<'_>>,
) -> Result<Vec<u8>, String> {
    let request = write(address, form);
    let (deadline, late) = (Instant::now() + timeouts.connect, "cannot connect in time");
    let stream = timeout_at(deadline, TcpStream::connect((&*address.host, address.port))).await;
    let stream = stream.map_err(|_| late)?.map_err(|e| format!("cannot connect: {e}"))?;
    let answer = if address.is_encrypted {
        let host = ServerName::try_from(address.host.clone()).map_err(|e| e.to_string())?;
        let connector = timeout_at(deadline, connector(tls.clone())).await.map_err(|_| late)??;
        let stream = timeout_at(deadline, connector.connect(host, stream)).await.map_err(|_| late)?;
        let stream = stream.map_err(|e| format!("SSL handshake failed: {e}"))?;
        timeout(timeouts.read, exchange(stream, request.as_bytes())).await
    } else {
        timeout(timeouts.read, exchange(stream, request.as_bytes())).await
    };
    let Response { status, location, body } = answer.map_err(|_| "it does not answer in time")??;
    match (status, location) {
        (200 | 201, _) => Ok(body),
        (300..400, Some(location)) => {
            Err(format!("the document has moved to {}. Set this URL", Location::without_password(&location)))
        }
        _ => {
            let text: String = String::from_utf8_lossy(&body).chars().take(SHOWN).collect();
            Err(format!("it answered with status {status}: {}", text.escape_debug()))
        }
    }
}

/// Reads the files that the settings name.
async fn connector(tls: TlsConfig) -> Result<TlsConnector, String> {
    let read =
        move || Settings::read("identity provider", tls, &read_file).and_then(|own| own.provider_client());
    let client = tokio::task::spawn_blocking(read).await.map_err(|e| e.to_string())?;
    Ok(Arc::new(client.map_err(|e| e.to_string())?).into())
}

fn write(WebAddress { host, port, path, .. }: &WebAddress, form: Option<Form<'_>>) -> String {
    // IPv6 addresses need brackets.
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    let common = format!("Host: {host}:{port}\r\nAccept: application/json\r\nConnection: close\r\n");
    match form {
        None => format!("GET {path} HTTP/1.1\r\n{common}\r\n"),
        Some(Form { authorization, body }) => format!(
            "POST {path} HTTP/1.1\r\n{common}Authorization: {authorization}\r\nContent-Length: {}\r\n\
             Content-Type: application/x-www-form-urlencoded\r\n\r\n{body}",
            body.len()
        ),
    }
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &[u8],
) -> Result<Response, String> {
    let lost = |e: std::io::Error| format!("the connection was lost: {e}");
    stream.write_all(request).await.map_err(lost)?;
    stream.flush().await.map_err(lost)?;
    let mut bytes = Vec::new();
    loop {
        let is_end = stream.read_buf(&mut bytes).await.map_err(lost)? == 0;
        if bytes.len() > MAX_BYTES {
            return Err(format!("the answer has more than {MAX_BYTES} bytes"));
        }
        // Responses are short, so they are complete after few attempts.
        if let Some(response) = parse(&bytes, is_end)? {
            return Ok(response);
        }
        if is_end {
            return Err("the answer ends too early".into());
        }
    }
}

/// Parses a response. `is_end` is true if the server has closed the connection. Returns `None` if the
/// response is not complete.
fn parse(bytes: &[u8], is_end: bool) -> Result<Option<Response>, String> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut head = httparse::Response::new(&mut headers);
    let malformed = |e| format!("the answer is not HTTP: {e}");
    let httparse::Status::Complete(length) = head.parse(bytes).map_err(malformed)? else { return Ok(None) };
    let (rest, status) = (&bytes[length..], head.code.unwrap_or_default());
    let header = |name: &str| {
        let found = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
        Some(String::from_utf8_lossy(found.value).trim().to_owned())
    };
    let body = if header("transfer-encoding").is_some_and(|coding| coding.eq_ignore_ascii_case("chunked")) {
        chunks(rest)?
    } else if let Some(length) = header("content-length") {
        let length: usize = length.parse().map_err(|_| "the answer has a malformed length")?;
        rest.get(..length).map(<[u8]>::to_vec)
    } else {
        is_end.then(|| rest.to_vec())
    };
    Ok(body.map(|body| Response { status, location: header("location"), body }))
}

/// Joins the chunks of a body. Returns `None` if some are missing.
fn chunks(mut rest: &[u8]) -> Result<Option<Vec<u8>>, String> {
    let malformed = || "the answer has a malformed chunk".to_owned();
    let mut body = Vec::new();
    loop {
        let size = httparse::parse_chunk_size(rest).map_err(|_| malformed())?;
        let httparse::Status::Complete((start, size)) = size else { return Ok(None) };
        if size == 0 {
            return Ok(Some(body));
        }
        let size = usize::try_from(size).ok().filter(|size| *size <= MAX_BYTES).ok_or_else(malformed)?;
        let Some((chunk, after)) = rest[start..].split_at_checked(size) else { return Ok(None) };
        let Some((line_end, after)) = after.split_first_chunk::<2>() else { return Ok(None) };
        if line_end != b"\r\n" {
            return Err(malformed());
        }
        body.extend_from_slice(chunk);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::KeyStoreConfig;
    use proptest::prelude::*;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    fn response(status: u16, body: &str) -> Response {
        Response { status, location: None, body: body.into() }
    }

    #[test]
    fn parses_each_kind_of_body() {
        let cases = [
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nabc", response(200, "ab")),
            (
                "HTTP/1.1 200 OK\r\ntransfer-encoding: Chunked\r\n\r\n2\r\nab\r\n1;x\r\nc\r\n0\r\n\r\n",
                response(200, "abc"),
            ),
            ("HTTP/1.1 401 No\r\nContent-Length: 0\r\n\r\n", response(401, "")),
        ];
        for (text, expected) in cases {
            for length in 0..text.len() - 4 {
                let parsed = parse(&text.as_bytes()[..length], false);
                assert_eq!(parsed, Ok(None), "{length} bytes of {text}");
            }
            assert_eq!(parse(text.as_bytes(), false), Ok(Some(expected)), "{text}");
        }
        let open = b"HTTP/1.0 200 OK\r\n\r\nabc";
        assert_eq!((parse(open, false), parse(open, true)), (Ok(None), Ok(Some(response(200, "abc")))));
    }

    #[test]
    fn refuses_malformed_answers() {
        for text in [
            "SSH-2.0-x\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nabc",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\nabc",
        ] {
            assert!(parse(text.as_bytes(), false).is_err(), "{text}");
        }
    }

    /// Requests a document from a server whose certificate the CA of the tests has signed.
    async fn request_with_tls(certificate: &str, trusted: &str) -> Result<Vec<u8>, String> {
        let store = |name: &str| KeyStoreConfig {
            format: "PEM".into(),
            location: Some(format!("{}/../pki/tests/certificates/{name}", env!("CARGO_MANIFEST_DIR"))),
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
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await?;
            stream.flush().await?;
            stream.read_to_end(&mut Vec::new()).await
        });
        let address = WebAddress { is_encrypted: true, host: "localhost".into(), port, path: "/".into() };
        request(&address, &TlsConfig { trust_store: store(trusted), ..usual }, WebTimeouts::default(), None)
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

    proptest! {
        #[test]
        fn reads_any_answer_without_a_panic(body in "(ffff)?[0-9a-f\r\n;]{0,30}") {
            let text = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{body}");
            let _ = (parse(text.as_bytes(), true), parse(body.as_bytes(), true));
        }
    }
}
