//! Finds out whether the running kernel encrypts, on a connection of this process to itself.
//!
//! The results of system calls prove nothing: sandboxes such as gVisor accept options that they do not
//! implement. Responses would then leave without encryption. So the probe decrypts a record that the kernel
//! has sent.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::OnceLock,
    time::Duration,
};

use ring::aead::{self, Aad, Algorithm, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rustls::{CipherSuite, ContentType};
use tracing::info;

use super::{attach, install};
use crate::tls::session::HEAD;

/// Oldest release of Linux that may encrypt. kTLS had many faults in the first releases with TLS 1.3.
const RELEASE_MIN: [u32; 2] = [5, 10];
/// Longest wait for the connection or for a record. After it, the kernel counts as one without kTLS.
const PATIENCE: Duration = Duration::from_secs(1);
/// Data of the probe's records.
const DATA: &[u8] = b"probe";

/// Abilities of the running kernel with one cipher suite.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Support {
    /// The kernel cannot encrypt.
    Missing,
    /// A connection must keep its first key.
    OneKey,
    /// A connection can get a new key. Linux 6.14 added this.
    NewKeys,
}

/// Returns the kernel's abilities. The first call for a suite tries them, and logs the result. A failure on a
/// client's connection would be too late, because rustls cannot take its keys back.
pub(crate) fn support(suite: CipherSuite) -> Support {
    static KNOWN: [OnceLock<Support>; 3] = [const { OnceLock::new() }; 3];
    let (known, cipher, algorithm) = match suite {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => {
            (&KNOWN[0], libc::TLS_CIPHER_AES_GCM_128, &aead::AES_128_GCM)
        }
        CipherSuite::TLS13_AES_256_GCM_SHA384 => {
            (&KNOWN[1], libc::TLS_CIPHER_AES_GCM_256, &aead::AES_256_GCM)
        }
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => {
            (&KNOWN[2], libc::TLS_CIPHER_CHACHA20_POLY1305, &aead::CHACHA20_POLY1305)
        }
        _ => return Support::Missing,
    };
    *known.get_or_init(|| match probe(cipher, algorithm) {
        Ok(support) => {
            info!("The kernel encrypts with {suite:?} (kTLS), so Fetch uses sendfile");
            support
        }
        Err(error) => {
            info!("Fetch copies records, because the kernel does not encrypt with {suite:?} (kTLS): {error}");
            Support::Missing
        }
    })
}

fn probe(cipher: u16, algorithm: &'static Algorithm) -> io::Result<Support> {
    if !is_new_enough(&rustix::system::uname().release().to_string_lossy()) {
        return Err(io::Error::other("it is older than Linux 5.10"));
    }
    let ends = connect_to_self()?;
    let remedy = |error| io::Error::other(format!("{error}. Run `modprobe tls`, and restart the broker"));
    attach(&ends.0).map_err(remedy)?;
    let set_key = |key: &[u8], nonce: &[u8], sequence| install(&ends.0, cipher, key, nonce, sequence);
    try_key(&ends, algorithm, 1, set_key)?;
    Ok(if try_key(&ends, algorithm, 2, set_key).is_ok() { Support::NewKeys } else { Support::OneKey })
}

/// True if a release such as `6.1.0-59-amd64` is at least [`RELEASE_MIN`].
fn is_new_enough(release: &str) -> bool {
    let numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse().unwrap_or(0));
    numbers.ge(RELEASE_MIN)
}

/// Returns both ends of a connection.
fn connect_to_self() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let sender = TcpStream::connect_timeout(&listener.local_addr()?, PATIENCE)?;
    // On Linux, this timeout also limits `accept`.
    socket2::SockRef::from(&listener).set_read_timeout(Some(PATIENCE))?;
    let (receiver, from) = listener.accept()?;
    if from != sender.local_addr()? {
        return Err(io::Error::other("another program disturbed the test"));
    }
    receiver.set_read_timeout(Some(PATIENCE))?;
    sender.set_nodelay(true)?;
    Ok((sender, receiver))
}

/// Sets a key that differs for each `number`, and sends a record.
///
/// # Errors
/// The record does not arrive, or is not encrypted with this key.
fn try_key(
    (sender, receiver): &(TcpStream, TcpStream),
    algorithm: &'static Algorithm,
    number: u8,
    set_key: impl Fn(&[u8], &[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    let key: Vec<u8> = (number..).take(algorithm.key_len()).collect();
    let mut nonce: [u8; NONCE_LEN] = std::array::from_fn(|at| 100 + at as u8);
    set_key(&key, &nonce, number.into())?;
    { sender }.write_all(DATA)?;
    let mut record = [0; 64];
    let length = { receiver }.read(&mut record)?;
    // TLS 1.3 combines the nonce with the number of the record.
    nonce[NONCE_LEN - 1] ^= number;
    let opened = record[..length].split_first_chunk_mut::<HEAD>().and_then(|(head, body)| {
        let key = LessSafeKey::new(UnboundKey::new(algorithm, &key).ok()?);
        key.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(*head), body).ok()
    });
    match opened.and_then(|content| content.split_last()) {
        Some((&kind, DATA)) if ContentType::from(kind) == ContentType::ApplicationData => Ok(()),
        _ => Err(io::Error::other("it accepts a key, but does not use it")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distrusts_a_kernel_that_ignores_the_key() {
        let ends = connect_to_self().expect("connected");
        let error = try_key(&ends, &aead::AES_128_GCM, 1, |_, _, _| Ok(())).expect_err("plaintext");
        assert!(error.to_string().contains("does not use it"), "{error}");
    }

    #[test]
    fn uses_only_kernels_since_5_10() {
        let releases =
            ["4.18.0-553.el8", "5.4.0", "5.9", "", "5.10", "5.14.0-70.el9", "6.1.0-59-amd64", "10.0"];
        assert_eq!(releases.map(is_new_enough), [false, false, false, false, true, true, true, true]);
    }
}
