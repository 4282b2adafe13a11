//! The system calls of kTLS: the kernel encrypts all bytes that are written to a socket (ADR 0023).

use std::{
    io::{self, IoSlice},
    os::fd::AsFd,
};

use libc::c_int;
use rustls::{ConnectionTrafficSecrets, ContentType};
use socket2::{MsgHdr, SockRef};

use super::option::set_option;
use crate::tls::offload::SendKey;

pub(super) use probe::{Support, support};

mod probe;

/// Prepares a socket for a key. Until it has one, the socket works as before.
pub(super) fn attach(socket: &impl AsFd) -> io::Result<()> {
    set_option(socket, libc::SOL_TCP, libc::TCP_ULP, b"tls")
}

/// Lets the kernel encrypt all further bytes with this key.
pub(super) fn set_key(socket: &impl AsFd, (sequence, secrets): &SendKey) -> io::Result<()> {
    let (cipher, key, nonce) = match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (libc::TLS_CIPHER_AES_GCM_128, key, iv),
        ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (libc::TLS_CIPHER_AES_GCM_256, key, iv),
        ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => {
            (libc::TLS_CIPHER_CHACHA20_POLY1305, key, iv)
        }
        _ => return Err(io::ErrorKind::Unsupported.into()),
    };
    install(socket, cipher, key.as_ref(), nonce.as_ref(), *sequence)
}

/// Passes a key in the layout of the kernel's `tls12_crypto_info_*`, which TLS 1.3 uses, too.
fn install(socket: &impl AsFd, cipher: u16, key: &[u8], nonce: &[u8], sequence: u64) -> io::Result<()> {
    // With AES, the kernel calls the first four bytes of the nonce its salt.
    let (salt, rest) = nonce.split_at(if cipher == libc::TLS_CIPHER_CHACHA20_POLY1305 { 0 } else { 4 });
    let version = libc::TLS_1_3_VERSION.to_ne_bytes();
    let cipher = cipher.to_ne_bytes();
    let value = [&version, &cipher, rest, key, salt, &sequence.to_be_bytes()].concat();
    set_option(socket, libc::SOL_TLS, libc::TLS_TX, &value)
}

/// Sends a short message of TLS itself, in a record of its own.
///
/// # Errors
/// `WouldBlock` if the socket's buffer is full.
pub(super) fn send_message(socket: &impl AsFd, kind: ContentType, message: &[u8]) -> io::Result<()> {
    // A `cmsghdr` of the kernel, with one byte of data.
    let length = size_of::<usize>() + 2 * size_of::<c_int>() + 1;
    let level = libc::SOL_TLS.to_ne_bytes();
    let name = libc::TLS_SET_RECORD_TYPE.to_ne_bytes();
    let control = [&length.to_ne_bytes()[..], &level, &name, &[kind.into()]].concat();
    let slices = [IoSlice::new(message)];
    let header = MsgHdr::new().with_buffers(&slices).with_control(&control);
    let sent = SockRef::from(socket).sendmsg(&header, libc::MSG_NOSIGNAL)?;
    if sent == message.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
}
