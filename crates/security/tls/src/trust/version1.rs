//! Accepts certificates of the X.509 versions 1 and 2, as Java does. webpki refuses them.
//!
//! Such a certificate must be signed directly by a trusted CA.

use rustls::{CertificateError, Error, pki_types::UnixTime};

use super::{TrustStore, refusal};
use crate::{legacy_certificate::LegacyCertificate, signed::PublicKey};

/// Checks that the certificate is valid at `now`. Returns the certificate of the trusted CA that has signed
/// it.
pub(super) fn signer<'a>(
    certificate: &LegacyCertificate,
    trust: &'a TrustStore,
    now: UnixTime,
) -> Result<&'a [u8], Error> {
    if now.as_secs() < *certificate.valid.start() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now.as_secs() > *certificate.valid.end() {
        return Err(CertificateError::Expired.into());
    }
    let mut error = refusal(
        "it has version 1 or 2, and no trusted CA without name constraints has signed it directly. Check the trust \
         store, or issue it with a subjectAltName",
    );
    for (ca, anchor) in trust.cas.iter().zip(&trust.anchors) {
        // Skip a CA with name constraints. webpki cannot check them for these versions.
        if *anchor.subject != certificate.issuer[..] || anchor.name_constraints.is_some() {
            continue;
        }
        if PublicKey::of(ca).is_some_and(|key| certificate.signed.is_signed_by(&key, &trust.algorithms)) {
            return Ok(&**ca);
        }
        error = CertificateError::BadSignature.into();
    }
    Err(error)
}
