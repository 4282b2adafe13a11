//! Measures the minimum cost of TLS with a thread that only encrypts or decrypts, without sockets. This is a
//! lower bound for any broker that uses the same library.

use std::{hint::black_box, io::Write, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use rustix::time::{ClockId, clock_gettime};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    server::UnbufferedServerConnection,
    unbuffered::{ConnectionState, EncodeError, UnbufferedStatus},
};

use crate::args::Args;

const TOTAL: usize = 1 << 30;
/// Number of bytes that are decrypted or encrypted together. They fit into the processor's cache, as in a
/// broker.
const BLOCK: usize = 128 << 10;

/// Returns the settings of a client that trusts the certificates in a file.
#[expect(deprecated, reason = "the broker uses ring, too")]
pub fn client(ca: &str) -> Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(ca).with_context(|| ca.to_owned())? {
        roots.add(certificate?)?;
    }
    Ok(Arc::new(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth()))
}

/// Measures the minimum CPU seconds per GB that a server needs. The `certificate` argument names a PEM file
/// that contains the certificate and its private key.
#[expect(deprecated, reason = "the broker uses ring, too")]
pub fn run(args: &Args) -> Result<()> {
    let store = args.text("certificate")?;
    let chain = CertificateDer::pem_file_iter(store)?.collect::<Result<_, _>>()?;
    let config = ServerConfig::builder().with_no_client_auth();
    let config = config.with_single_cert(chain, PrivateKeyDer::from_pem_file(store)?)?;
    let mut server = UnbufferedServerConnection::new(Arc::new(config))?;
    let ca = args.ca().context("ca=... is missing")?;
    let mut client = ClientConnection::new(client(ca)?, ServerName::try_from("localhost")?)?;
    client.set_buffer_limit(None);
    shake_hands(&mut client, &mut server)?;

    let data: Vec<u8> = (0..BLOCK).map(|i| (i * 31 % 251) as u8).collect();
    let mut sent = Vec::new();
    let mut out = vec![0; 2 * BLOCK];
    let mut decrypting = Duration::ZERO;
    let mut encrypting = Duration::ZERO;
    let mut seen = 0;
    for _ in 0..TOTAL / BLOCK {
        client.writer().write_all(&data)?;
        send(&mut client, &mut sent)?;
        let began = cpu();
        receive(&mut server, &mut sent, &mut Vec::new(), |payload| seen += black_box(payload).len())?;
        decrypting += cpu() - began;
        let began = cpu();
        let ConnectionState::WriteTraffic(mut writer) = server.process_tls_records(&mut []).state? else {
            anyhow::bail!("the server cannot send");
        };
        writer.encrypt(black_box(&data), &mut out)?;
        black_box(&out);
        encrypting += cpu() - began;
    }
    ensure!(seen == TOTAL, "{seen} bytes were decrypted");
    let suite = client.negotiated_cipher_suite().context("no cipher suite")?.suite();
    let per_gb = |time: Duration| time.as_secs_f64() / (TOTAL as f64 / 1e9);
    println!(
        "{{\"suite\": \"{suite:?}\", \"decrypt\": {:.3}, \"encrypt\": {:.3}}}",
        per_gb(decrypting),
        per_gb(encrypting)
    );
    Ok(())
}

/// Returns the CPU time of this thread.
fn cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}

fn shake_hands(client: &mut ClientConnection, server: &mut UnbufferedServerConnection) -> Result<()> {
    let mut to_server = Vec::new();
    while client.is_handshaking() || server.is_handshaking() {
        send(client, &mut to_server)?;
        let mut to_client = Vec::new();
        receive(server, &mut to_server, &mut to_client, |_| {})?;
        let mut rest = &to_client[..];
        while !rest.is_empty() {
            client.read_tls(&mut rest)?;
            client.process_new_packets()?;
        }
    }
    Ok(())
}

/// Appends the client's records to `to_server`.
fn send(client: &mut ClientConnection, to_server: &mut Vec<u8>) -> Result<()> {
    while client.wants_write() {
        client.write_tls(to_server)?;
    }
    Ok(())
}

/// Passes TLS records to the server and removes them from `input`. Calls `data` for each payload, and appends
/// the server's TLS protocol messages to `output`.
fn receive(
    server: &mut UnbufferedServerConnection,
    input: &mut Vec<u8>,
    output: &mut Vec<u8>,
    mut data: impl FnMut(&[u8]),
) -> Result<()> {
    let mut used = 0;
    loop {
        let UnbufferedStatus { discard, state } = server.process_tls_records(&mut input[used..]);
        let mut ends = false;
        match state? {
            ConnectionState::EncodeTlsData(mut message) => {
                if let Err(EncodeError::InsufficientSize(size)) = message.encode(&mut []) {
                    let at = output.len();
                    output.resize(at + size.required_size, 0);
                    message.encode(&mut output[at..])?;
                }
            }
            ConnectionState::TransmitTlsData(messages) => messages.done(),
            ConnectionState::ReadTraffic(mut records) => {
                while let Some(record) = records.next_record() {
                    data(record?.payload);
                }
            }
            _ => ends = true,
        }
        used += discard;
        if ends {
            input.drain(..used);
            return Ok(());
        }
    }
}
