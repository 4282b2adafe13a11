//! TLS 1.3 after the kernel has taken over the encryption of responses (kTLS, ADR 0023).
//!
//! rustls then only derives keys. This module decrypts the client's records with rustls' ciphers, and decides
//! when the kernel needs a new key. It does no I/O.

use rustls::{
    AlertDescription, ConnectionTrafficSecrets, ContentType, Error, ProtocolVersion, Tls13CipherSuite,
    crypto::cipher::{AeadKey, InboundOpaqueMessage, Iv, MessageDecrypter},
    kernel::KernelConnection,
    server::{ServerConnectionData, UnbufferedServerConnection},
};

use super::session::{HEAD, RECORD_DATA};

/// The message that announces a new key, and asks for none (RFC 8446, section 4.6.3).
pub(crate) const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];
/// The message that announces a new key, and asks the other side for one, too.
const KEY_REQUEST: [u8; 5] = [24, 0, 0, 1, 1];
/// Maximum number of successive records without data. Beyond it, the connection ends.
const WITHOUT_DATA_MAX: u8 = 32;

/// Key with which the kernel encrypts, and the number of its first record.
pub(crate) type SendKey = (u64, ConnectionTrafficSecrets);

/// Keys of a connection whose responses the kernel encrypts.
pub(crate) struct Offload {
    keys: KernelConnection<ServerConnectionData>,
    suite: &'static Tls13CipherSuite,
    decrypter: Box<dyn MessageDecrypter>,
    /// Number of the client's next record.
    sequence: u64,
    /// Start of a key update whose rest is in the next record.
    update: Vec<u8>,
    /// Number of records since the last one with data.
    without_data: u8,
    /// Number of bytes that the kernel may still encrypt with its key. 0 if the client has asked for a new
    /// key.
    allowance: u64,
}

impl Offload {
    /// Takes the keys from rustls. Returns the one for the kernel, too.
    ///
    /// # Errors
    /// The connection does not use TLS 1.3, or its settings forbid this step.
    pub(crate) fn begin(connection: UnbufferedServerConnection) -> Result<(Self, SendKey), Error> {
        let (secrets, keys) = connection.dangerous_into_kernel_connection()?;
        let suite = keys.negotiated_cipher_suite().tls13().ok_or_else(unsupported)?;
        let (sequence, receive_key) = secrets.rx;
        let decrypter = decrypter(suite, receive_key)?;
        let allowance = allowance(suite, secrets.tx.0);
        let offload =
            Self { keys, suite, decrypter, sequence, update: Vec::new(), without_data: 0, allowance };
        Ok((offload, secrets.tx))
    }

    /// Decrypts one whole record in place. Returns its data, which can be empty, or `None` at the client's
    /// end.
    ///
    /// # Errors
    /// The record is damaged, or the client broke the rules of TLS.
    pub(crate) fn open<'a>(&mut self, record: &'a mut [u8]) -> Result<Option<&'a [u8]>, Error> {
        // The ciphers assume these bytes, so they would not notice a change.
        let Some(([23, 3, 3, _, _], body)) = record.split_first_chunk_mut::<HEAD>() else {
            return Err(Error::DecryptError);
        };
        let body = InboundOpaqueMessage::new(ContentType::ApplicationData, ProtocolVersion::TLSv1_2, body);
        let message = self.decrypter.decrypt(body, self.sequence)?;
        self.sequence += 1;
        let has_data = message.typ == ContentType::ApplicationData && !message.payload.is_empty();
        self.without_data = if has_data { 0 } else { self.without_data + 1 };
        if self.without_data > WITHOUT_DATA_MAX {
            return Err(misbehaved("too many records without data"));
        }
        match (message.typ, message.payload) {
            (ContentType::Handshake, part @ [_, ..]) => self.update_key(part).map(|()| Some(&[][..])),
            _ if !self.update.is_empty() => Err(misbehaved("an incomplete key update")),
            (ContentType::ApplicationData, data) => Ok(Some(data)),
            (ContentType::Alert, [_, description]) => match AlertDescription::from(*description) {
                AlertDescription::CloseNotify => Ok(None),
                // Java sends this before it closes a connection.
                AlertDescription::UserCanceled => Ok(Some(&[])),
                description => Err(Error::AlertReceived(description)),
            },
            _ => Err(misbehaved("an unexpected message")),
        }
    }

    /// Receives a key update, or a part of one. After the handshake, clients may send no other message.
    fn update_key(&mut self, part: &[u8]) -> Result<(), Error> {
        self.update.extend_from_slice(part);
        if !KEY_UPDATE.starts_with(&self.update) && !KEY_REQUEST.starts_with(&self.update) {
            return Err(misbehaved("an unexpected message"));
        }
        if self.update.len() < KEY_UPDATE.len() {
            return Ok(());
        }
        if std::mem::take(&mut self.update) == KEY_REQUEST {
            self.allowance = 0;
        }
        let (sequence, key) = self.keys.update_rx_secret()?;
        self.decrypter = decrypter(self.suite, key)?;
        self.sequence = sequence;
        Ok(())
    }

    /// Counts bytes that the kernel will encrypt next. Returns a new key if they need one. The kernel must
    /// then send [`KEY_UPDATE`] with the old key, and use the new one.
    ///
    /// # Errors
    /// rustls cannot derive a key.
    pub(crate) fn spend(&mut self, bytes: u64) -> Result<Option<SendKey>, Error> {
        if self.allowance > bytes {
            self.allowance -= bytes;
            return Ok(None);
        }
        let key = self.keys.update_tx_secret()?;
        self.allowance = allowance(self.suite, key.0).saturating_sub(bytes);
        Ok(Some(key))
    }
}

/// Returns the number of bytes that a key may encrypt after `records` records. For AES, that is 256 GiB in
/// all.
fn allowance(suite: &Tls13CipherSuite, records: u64) -> u64 {
    suite.common.confidentiality_limit.saturating_sub(records).saturating_mul(RECORD_DATA as u64)
}

fn decrypter(
    suite: &Tls13CipherSuite,
    key: ConnectionTrafficSecrets,
) -> Result<Box<dyn MessageDecrypter>, Error> {
    let (key, nonce) = key_and_nonce(key)?;
    Ok(suite.aead_alg.decrypter(key, nonce))
}

pub(super) fn key_and_nonce(secrets: ConnectionTrafficSecrets) -> Result<(AeadKey, Iv), Error> {
    match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv }
        | ConnectionTrafficSecrets::Aes256Gcm { key, iv }
        | ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => Ok((key, iv)),
        _ => Err(unsupported()),
    }
}

fn unsupported() -> Error {
    Error::General("the kernel cannot encrypt with this cipher suite".into())
}

fn misbehaved(sent: &str) -> Error {
    Error::General(format!("the client sent {sent}"))
}

#[cfg(test)]
mod tests;
