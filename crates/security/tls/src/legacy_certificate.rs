//! X.509 version 1 and version 2 certificates.

use std::ops::RangeInclusive;

use x509_cert::{
    Certificate,
    certificate::Version,
    der::{Any, Decode, Encode},
};

use crate::signed::SignedData;

/// An X.509 version 1 or 2 certificate, which has no extensions. `openssl x509 -req` creates version 1
/// certificates if no extensions are requested.
#[derive(Debug)]
pub(crate) struct LegacyCertificate {
    /// Name of the CA that has signed the certificate, as a DER value without tag and length.
    pub(crate) issuer: Vec<u8>,
    pub(crate) signed: SignedData,
    /// The validity period, in seconds since the Unix epoch.
    pub(crate) valid: RangeInclusive<u64>,
}

impl LegacyCertificate {
    /// Reads a certificate in DER encoding. `None` if its version is 3, or if it is malformed.
    pub(crate) fn read(certificate: &[u8]) -> Option<Self> {
        let parsed = Certificate::from_der(certificate).ok()?;
        let signed = parsed.tbs_certificate();
        let is_old = signed.version() != Version::V3 && signed.extensions().is_none();
        // The issuer is re-encoded below, so reject a certificate that does not re-encode to its original
        // bytes.
        if !is_old
            || parsed.signature_algorithm() != signed.signature()
            || parsed.to_der().ok()? != certificate
        {
            return None;
        }
        let valid = signed.validity();
        Some(Self {
            issuer: Any::from_der(&signed.issuer().to_der().ok()?).ok()?.value().to_vec(),
            signed: SignedData::read(certificate)?,
            valid: valid.not_before.to_unix_duration().as_secs()
                ..=valid.not_after.to_unix_duration().as_secs(),
        })
    }
}
