//! Checks that a peer has signed the handshake with the key of its certificate.

use rustls::{
    CertificateError, DigitallySignedStruct, Error,
    client::danger::HandshakeSignatureValid,
    crypto::{
        WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
        verify_tls13_signature_with_raw_key,
    },
    pki_types::{CertificateDer, SubjectPublicKeyInfoDer},
};
use webpki::EndEntityCert;

use crate::signed::PublicKey;

/// Checks the signature in a handshake of TLS 1.2.
pub(super) fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(key) = key_if_unparsable_by_webpki(certificate) else {
        return verify_tls12_signature(message, certificate, signature, algorithms);
    };
    let schemes = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
    let fitting = schemes.flat_map(|(_, algorithms)| algorithms.iter().copied());
    if key.verifies(fitting, message, signature.signature()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Checks the signature in a handshake of TLS 1.3.
pub(super) fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(key) = key_if_unparsable_by_webpki(certificate) else {
        return verify_tls13_signature(message, certificate, signature, algorithms);
    };
    verify_tls13_signature_with_raw_key(
        message,
        &SubjectPublicKeyInfoDer::from(key.info),
        signature,
        algorithms,
    )
}

/// Returns the public key of a certificate that webpki cannot parse, because of an old X.509 version or a
/// critical policy. Returns `None` if webpki can parse it.
fn key_if_unparsable_by_webpki(certificate: &CertificateDer<'_>) -> Option<PublicKey> {
    EndEntityCert::try_from(certificate).err().and_then(|_| PublicKey::of(certificate))
}
