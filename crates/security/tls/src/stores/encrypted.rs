//! Decrypts PKCS #8 private keys.
//!
//! The pkcs8 library supports only the current encryption scheme (PBES2). This module adds the older schemes,
//! which many Kafka keys use because old Java versions support nothing else.

use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit, block_padding::Pkcs7};
use des::{Des, TdesEde3};
use md5::{Digest, Md5};
use pkcs8::{
    EncryptedPrivateKeyInfoRef, ObjectIdentifier, PrivateKeyInfoRef,
    der::Decode,
    pkcs5::{pbes1::PBE_WITH_MD5_AND_DES_CBC_OID, pbes2::PBES2_OID},
};
use pkcs12::{
    PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC, PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC,
    PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC,
    kdf::{Pkcs12KeyType, derive_key_utf8},
    pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams},
};
use rc2::Rc2;
use sha1::Sha1;

/// Maximum iteration count for key derivation in the older schemes. Keys that need more are not supported.
const MAX_ITERATIONS: i32 = 1_000_000;

/// Size of a block of DES and RC2 in bytes.
const BLOCK: usize = 8;

/// Java's own scheme `PBEWithMD5AndTripleDES`, for the keys in JCEKS files.
const JCEKS_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.19.1");

/// Reason why a key cannot be decrypted.
pub(super) enum DecryptError {
    Malformed,
    WrongPassword,
    /// The scheme with this OID, or one of its parameters, is not supported.
    Unsupported(ObjectIdentifier),
}

/// Returns the key in an `EncryptedPrivateKeyInfo`. Both are in DER encoding.
pub(super) fn decrypt(encrypted: &[u8], password: &str) -> Result<Vec<u8>, DecryptError> {
    let info = EncryptedPrivateKeyInfo::from_der(encrypted).map_err(|_| DecryptError::Malformed)?;
    let scheme = info.encryption_algorithm.oid;
    let data = info.encrypted_data.as_bytes();
    let parameters = || {
        let any = info.encryption_algorithm.parameters.as_ref();
        let parameters: Pkcs12PbeParams =
            any.and_then(|any| any.decode_as().ok()).ok_or(DecryptError::Malformed)?;
        let is_bounded = (1..=MAX_ITERATIONS).contains(&parameters.iterations);
        is_bounded.then_some(parameters).ok_or(DecryptError::Unsupported(scheme))
    };
    let key = match scheme {
        PBES2_OID => {
            let info = EncryptedPrivateKeyInfoRef::try_from(encrypted)
                .map_err(|_| DecryptError::Unsupported(scheme))?;
            info.decrypt(password).ok().map(|key| key.as_bytes().to_vec())
        }
        PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC => {
            with_sha1::<TdesEde3>(data, password, &parameters()?, 24)
        }
        PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC => with_sha1::<Rc2>(data, password, &parameters()?, 16),
        PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC => with_sha1::<Rc2>(data, password, &parameters()?, 5),
        PBE_WITH_MD5_AND_DES_CBC_OID => with_md5(data, password, &parameters()?),
        JCEKS_OID => with_md5_twice(data, password, &parameters()?),
        _ => return Err(DecryptError::Unsupported(scheme)),
    };
    // A wrong password can lead to valid padding by chance.
    key.filter(|key| PrivateKeyInfoRef::try_from(&key[..]).is_ok()).ok_or(DecryptError::WrongPassword)
}

/// Decrypts with a scheme of RFC 7292, appendix C.
fn with_sha1<C: BlockCipherDecrypt + KeyInit>(
    data: &[u8],
    password: &str,
    parameters: &Pkcs12PbeParams,
    key_bytes: usize,
) -> Option<Vec<u8>> {
    let Pkcs12PbeParams { salt, iterations } = parameters;
    let derive =
        |kind, bytes| derive_key_utf8::<Sha1>(password, salt.as_bytes(), kind, *iterations, bytes).ok();
    with_key::<C>(data, &derive(Pkcs12KeyType::EncryptionKey, key_bytes)?, &derive(Pkcs12KeyType::Iv, BLOCK)?)
}

/// Decrypts with PBES1 of RFC 8018, section 6.1.
fn with_md5(data: &[u8], password: &str, parameters: &Pkcs12PbeParams) -> Option<Vec<u8>> {
    let first = Md5::new().chain_update(password).chain_update(parameters.salt.as_bytes()).finalize();
    let hash = (1..parameters.iterations).fold(first, |hash, _| Md5::digest(hash));
    with_key::<Des>(data, &hash[..BLOCK], &hash[BLOCK..])
}

/// Decrypts with the JCEKS scheme. Each half of the salt is used to derive one hash, and the two hashes
/// together form the key and the IV.
fn with_md5_twice(data: &[u8], password: &str, parameters: &Pkcs12PbeParams) -> Option<Vec<u8>> {
    let next = |last: &[u8]| Md5::new().chain_update(last).chain_update(password).finalize();
    let derive = |half| (1..parameters.iterations).fold(next(half), |hash, _| next(&hash));
    let (first, second) = parameters.salt.as_bytes().split_at_checked(BLOCK / 2)?;
    let hashes = [derive(first), derive(second)].concat();
    with_key::<TdesEde3>(data, &hashes[..3 * BLOCK], &hashes[3 * BLOCK..])
}

fn with_key<C: BlockCipherDecrypt + KeyInit>(data: &[u8], key: &[u8], iv: &[u8]) -> Option<Vec<u8>> {
    cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?.decrypt_padded_vec::<Pkcs7>(data).ok()
}
