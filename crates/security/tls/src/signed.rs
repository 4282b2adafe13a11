//! Signature verification for the cases that webpki cannot handle: version 1 and 2 certificates, and
//! revocation lists.

use rustls::{crypto::WebPkiSupportedAlgorithms, pki_types::SignatureVerificationAlgorithm};
use x509_cert::{
    Certificate,
    der::{Any, AnyRef, Decode, Encode, asn1::BitString},
};

/// A public key of a certificate.
#[derive(Debug)]
pub(crate) struct PublicKey {
    /// The whole key (`SubjectPublicKeyInfo`), in DER encoding.
    pub(crate) info: Vec<u8>,
    /// Algorithm of the key, as a DER value without tag and length.
    pub(crate) algorithm: Vec<u8>,
    /// The key itself, in the encoding of its algorithm.
    pub(crate) bits: Vec<u8>,
}

impl PublicKey {
    /// Returns the key in a certificate of any version. `None` if the certificate is malformed.
    pub(crate) fn of(certificate: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(certificate).ok()?;
        let info = certificate.tbs_certificate().subject_public_key_info();
        Some(Self {
            info: info.to_der().ok()?,
            algorithm: Any::from_der(&info.algorithm.to_der().ok()?).ok()?.value().to_vec(),
            bits: info.subject_public_key.as_bytes()?.to_vec(),
        })
    }

    /// True if one of the algorithms fits this key and verifies the signature.
    pub(crate) fn verifies(
        &self,
        mut algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        algorithms.any(|algorithm| {
            *algorithm.public_key_alg_id() == self.algorithm[..]
                && algorithm.verify_signature(&self.bits, message, signature).is_ok()
        })
    }
}

/// A certificate or revocation list, split into the signed data, the signature algorithm and the signature.
#[derive(Debug)]
pub(crate) struct SignedData {
    /// The signed part, in DER encoding.
    pub(crate) bytes: Vec<u8>,
    /// Algorithm of the signature, as a DER value without tag and length.
    algorithm: Vec<u8>,
    signature: Vec<u8>,
}

impl SignedData {
    /// Splits a certificate or list in DER encoding. `None` if it is malformed.
    pub(crate) fn read(whole: &[u8]) -> Option<Self> {
        let parts = Vec::<AnyRef<'_>>::from_der(whole).ok()?;
        let [signed, algorithm, signature] = parts[..] else { return None };
        let signature: BitString = signature.decode_as().ok()?;
        Some(Self {
            bytes: signed.to_der().ok()?,
            algorithm: algorithm.value().to_vec(),
            signature: signature.as_bytes()?.to_vec(),
        })
    }

    /// True if the owner of the key has made the signature.
    pub(crate) fn is_signed_by(&self, key: &PublicKey, algorithms: &WebPkiSupportedAlgorithms) -> bool {
        let all = algorithms.all.iter().copied();
        let fitting = all.filter(|algorithm| *algorithm.signature_alg_id() == self.algorithm[..]);
        key.verifies(fitting, &self.bytes, &self.signature)
    }
}
