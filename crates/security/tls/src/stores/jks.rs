//! Parses Java's legacy key store formats, JKS and JCEKS, which differ in how keys are encrypted. No
//! maintained library reads them.

use pkcs8::der::Decode;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rustls::pki_types::CertificateDer;
use sha1::{Digest, Sha1};

use super::encrypted;

/// First bytes of a JKS file.
pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// First bytes of a JCEKS file.
pub(super) const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
/// Length of a SHA-1 hash in bytes.
const HASH: usize = 20;

/// The entries of a store.
#[derive(Default)]
pub(super) struct JavaStore {
    pub(super) keys: Vec<KeyEntry>,
    pub(super) trusted: Vec<CertificateDer<'static>>,
    /// True if parsing stopped at a secret key, so that entries may be missing. A secret key is a serialized
    /// Java object, whose length cannot be determined without deserializing it.
    pub(super) has_secret_key: bool,
}

/// An encrypted private key and its certificates.
pub(super) struct KeyEntry {
    encrypted: Vec<u8>,
    is_jceks: bool,
    pub(super) chain: Vec<CertificateDer<'static>>,
}

impl JavaStore {
    /// Parses a whole file. Returns `None` if it is corrupt.
    pub(super) fn read(mut bytes: &[u8]) -> Option<Self> {
        let from = &mut bytes;
        let magic = take(from, 4)?;
        let version = number(from)?;
        let count = number(from)?;
        let is_jceks = magic == JCEKS_MAGIC;
        if !(is_jceks || magic == MAGIC) || !matches!(version, 1 | 2) {
            return None;
        }
        let mut store = Self::default();
        for _ in 0..count {
            let kind = number(from)?;
            let _alias = text(from)?;
            let _created = take(from, 8)?;
            // 1 is a private key, 2 a trusted certificate, and 3 a secret key.
            match kind {
                1 => {
                    let encrypted = data(from)?.to_vec();
                    let chain =
                        (0..number(from)?).map(|_| certificate(from, version)).collect::<Option<_>>()?;
                    store.keys.push(KeyEntry { encrypted, is_jceks, chain });
                }
                2 => store.trusted.push(certificate(from, version)?),
                3 if is_jceks => return Some(Self { has_secret_key: true, ..store }),
                _ => return None,
            }
        }
        Some(store)
    }
}

impl KeyEntry {
    /// Returns the key in PKCS #8 format, or `None` if the password is wrong.
    pub(super) fn decrypt(&self, password: &str) -> Option<Vec<u8>> {
        if self.is_jceks {
            return encrypted::decrypt(&self.encrypted, password).ok();
        }
        let info = EncryptedPrivateKeyInfo::from_der(&self.encrypted).ok()?;
        let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let hash = |more: &[u8]| Sha1::new().chain_update(&password).chain_update(more).finalize();
        // The octet string holds a salt, the key XORed with a chain of hashes that starts from the salt, and
        // a hash of the plain key, which shows whether the password is right.
        let (salt, rest) = info.encrypted_data.as_bytes().split_at_checked(HASH)?;
        let (encrypted, check) = rest.split_last_chunk::<HASH>()?;
        let mut mask = hash(salt);
        let mut key = Vec::with_capacity(encrypted.len());
        for part in encrypted.chunks(HASH) {
            key.extend(part.iter().zip(&mask).map(|(byte, mask)| byte ^ mask));
            mask = hash(&mask);
        }
        (hash(&key)[..] == check[..]).then_some(key)
    }
}

fn take<'a>(from: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    from.split_off(..length)
}

fn number(from: &mut &[u8]) -> Option<u32> {
    take(from, 4)?.try_into().ok().map(u32::from_be_bytes)
}

fn data<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = number(from)?;
    take(from, length as usize)
}

fn text<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take(from, 2)?.try_into().ok().map(u16::from_be_bytes)?;
    take(from, length.into())
}

fn certificate(from: &mut &[u8], version: u32) -> Option<CertificateDer<'static>> {
    if version == 2 {
        let _kind = text(from)?;
    }
    data(from).map(|bytes| bytes.to_vec().into())
}
