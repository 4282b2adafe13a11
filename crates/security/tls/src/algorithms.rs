//! Signature algorithms that Java supports but ring does not: ECDSA with SHA-512, the curve P-521, and
//! RSA-PSS with other salt lengths.
//!
//! They are verified with the RustCrypto libraries, which are slower than ring and are therefore used only
//! for the algorithms that ring lacks.

use std::sync::{LazyLock, OnceLock};

use p521::ecdsa::signature::{Verifier, hazmat::PrehashVerifier};
use pkcs8::der::{Any, Decode, Encode, Tag, TagNumber, asn1::UintRef};
use rsa::{BoxedUint, pss};
use rustls::{
    SignatureScheme,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id},
};
use sha2::{Digest, Sha256, Sha384, Sha512, digest::FixedOutputReset};

/// The RSA-PSS salt length in bytes if the algorithm identifier does not specify one (RFC 4055).
const DEFAULT_SALT: u16 = 20;

/// Common RSA key sizes in bytes. They determine the salt lengths to support, because OpenSSL before 3.1 uses
/// the longest salt that fits the key.
const RSA_KEY_BYTES: [u16; 3] = [256, 384, 512];

static ADDED: LazyLock<Vec<Algorithm>> = LazyLock::new(|| {
    let mut all = vec![
        Algorithm::ecdsa(Key::P521, Hash::Sha512),
        Algorithm::ecdsa(Key::P521, Hash::Sha384),
        Algorithm::ecdsa(Key::P521, Hash::Sha256),
        Algorithm::ecdsa(Key::P384, Hash::Sha512),
        Algorithm::ecdsa(Key::P256, Hash::Sha512),
    ];
    for (hash, hash_bytes) in [(Hash::Sha256, 32), (Hash::Sha384, 48), (Hash::Sha512, 64)] {
        let longest = RSA_KEY_BYTES.map(|key| key - hash_bytes - 2);
        all.extend(longest.into_iter().chain([DEFAULT_SALT]).filter_map(|salt| Algorithm::pss(hash, salt)));
    }
    all
});

/// Returns ring's algorithms, followed by those of this module. Peers prefer the earlier ones.
pub(crate) fn extend(ring: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    static ALL: OnceLock<WebPkiSupportedAlgorithms> = OnceLock::new();
    *ALL.get_or_init(|| {
        let added = || ADDED.iter().map(|one| one as &dyn SignatureVerificationAlgorithm);
        let last = (SignatureScheme::ECDSA_NISTP521_SHA512, &[][..]);
        // In TLS 1.2, a scheme permits every curve. In TLS 1.3, rustls uses only the first algorithm of a
        // scheme.
        let mapping = ring.mapping.iter().copied().chain([last]).map(|(scheme, own)| {
            let signature = match scheme {
                SignatureScheme::ECDSA_NISTP256_SHA256 => alg_id::ECDSA_SHA256,
                SignatureScheme::ECDSA_NISTP384_SHA384 => alg_id::ECDSA_SHA384,
                SignatureScheme::ECDSA_NISTP521_SHA512 => alg_id::ECDSA_SHA512,
                _ => return (scheme, own),
            };
            let more = added().filter(|one| one.signature_alg_id() == signature);
            (scheme, &*own.iter().copied().chain(more).collect::<Vec<_>>().leak())
        });
        WebPkiSupportedAlgorithms {
            all: ring.all.iter().copied().chain(added()).collect::<Vec<_>>().leak(),
            mapping: mapping.collect::<Vec<_>>().leak(),
        }
    })
}

/// True if the algorithm is implemented by this module rather than by ring.
pub(crate) fn is_slow(algorithm: &dyn SignatureVerificationAlgorithm) -> bool {
    let names = (algorithm.public_key_alg_id(), algorithm.signature_alg_id());
    ADDED.iter().any(|one| (one.public_key_alg_id(), one.name) == names)
}

#[derive(Clone, Copy, Debug)]
enum Key {
    P256,
    P384,
    P521,
    /// RSA-PSS with a salt of this many bytes.
    Rsa(u16),
}

#[derive(Clone, Copy, Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug)]
struct Algorithm {
    key: Key,
    hash: Hash,
    /// The signature algorithm identifier used in certificates, which webpki compares byte for byte.
    name: AlgorithmIdentifier,
}

impl Algorithm {
    fn ecdsa(key: Key, hash: Hash) -> Self {
        let name = match hash {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        };
        Self { key, hash, name }
    }

    /// Builds an RSA-PSS algorithm by taking the standard identifier for this hash and replacing its last
    /// parameter, the salt length.
    fn pss(hash: Hash, salt: u16) -> Option<Self> {
        let usual = match hash {
            Hash::Sha256 => alg_id::RSA_PSS_SHA256,
            Hash::Sha384 => alg_id::RSA_PSS_SHA384,
            Hash::Sha512 => alg_id::RSA_PSS_SHA512,
        };
        let (number, parameters) = Any::from_der_partial(&usual).ok()?;
        let mut parameters = Vec::<Any>::from_der(parameters).ok()?;
        parameters.pop();
        if salt != DEFAULT_SALT {
            let tag = Tag::ContextSpecific { constructed: true, number: TagNumber(2) };
            parameters.push(Any::new(tag, salt.to_der().ok()?).ok()?);
        }
        let name = [number.to_der().ok()?, parameters.to_der().ok()?].concat();
        Some(Self { key: Key::Rsa(salt), hash, name: AlgorithmIdentifier::from_slice(name.leak()) })
    }

    fn verify<H: Digest + FixedOutputReset>(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Option<()> {
        macro_rules! ecdsa {
            ($curve:ident) => {{
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
                let signature = $curve::ecdsa::Signature::from_der(signature).ok()?;
                key.verify_prehash(&H::digest(message), &signature).ok()
            }};
        }
        match self.key {
            Key::P256 => ecdsa!(p256),
            Key::P384 => ecdsa!(p384),
            Key::P521 => ecdsa!(p521),
            Key::Rsa(salt) => {
                let key = pss::VerifyingKey::<H>::new_with_salt_len(rsa_key(key)?, salt.into());
                key.verify(message, &pss::Signature::try_from(signature).ok()?).ok()
            }
        }
    }
}

/// Parses an RSA key of 2048 to 4096 bits. Shorter keys are insecure, and longer ones are too slow to verify.
fn rsa_key(key: &[u8]) -> Option<rsa::PublicKey> {
    let [modulus, exponent] = Vec::<UintRef<'_>>::from_der(key).ok()?[..] else { return None };
    let number = |number: UintRef<'_>| BoxedUint::from_be_slice_vartime(number.as_bytes());
    rsa::PublicKey::new_with_size_limits(number(modulus), number(exponent), 2048..=4096).ok()
}

impl SignatureVerificationAlgorithm for Algorithm {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let verify = match self.hash {
            Hash::Sha256 => Self::verify::<Sha256>,
            Hash::Sha384 => Self::verify::<Sha384>,
            Hash::Sha512 => Self::verify::<Sha512>,
        };
        verify(self, key, message, signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.key {
            Key::P256 => alg_id::ECDSA_P256,
            Key::P384 => alg_id::ECDSA_P384,
            Key::P521 => alg_id::ECDSA_P521,
            Key::Rsa(_) => alg_id::RSA_ENCRYPTION,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.name
    }
}
