//! Checks the extensions that restrict what a certificate may be used for.

use x509_cert::{
    Certificate,
    der::{
        Decode,
        asn1::{BitStringRef, ObjectIdentifier},
        oid::db::rfc5280::{ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH},
    },
    ext::pkix::{ExtendedKeyUsage, KeyUsage},
};

/// The extension `nsCertType`, which is older than the extended key usage. Its first bit stands for TLS
/// clients.
const NETSCAPE_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");

/// Checks that a TLS client may use a certificate in DER encoding. As in Java, a missing extension permits
/// everything.
///
/// # Errors
/// The reason for the log, with the remedy. The client must be refused.
pub(crate) fn check_client_usage(certificate: &[u8]) -> Result<(), &'static str> {
    let malformed = |_| "it is malformed";
    let certificate = Certificate::from_der(certificate).map_err(malformed)?;
    let certificate = certificate.tbs_certificate();
    let usage = certificate.get_extension::<KeyUsage>().map_err(malformed)?;
    if usage.is_some_and(|(_, usage)| !usage.digital_signature()) {
        return Err("its key usage lacks digitalSignature. Issue it with that usage");
    }
    let purposes = certificate.get_extension::<ExtendedKeyUsage>().map_err(malformed)?;
    let is_for_clients = |purpose| [ID_KP_CLIENT_AUTH, ANY_EXTENDED_KEY_USAGE].contains(&purpose);
    if purposes.is_some_and(|(_, purposes)| !purposes.0.into_iter().any(is_for_clients)) {
        return Err("its extended key usage lacks clientAuth. Issue it with that usage");
    }
    for types in certificate.extensions().into_iter().flatten().filter(|one| one.extn_id == NETSCAPE_TYPE) {
        let types = BitStringRef::from_der(types.extn_value.as_bytes()).map_err(malformed)?;
        if types.bits().next() != Some(true) {
            return Err("its nsCertType lacks client. Issue it without nsCertType");
        }
    }
    Ok(())
}

/// True if the certificate has no key usage extension, or one that includes `digitalSignature`. CA keys are
/// often restricted to signing certificates.
pub(crate) fn may_sign_handshakes(certificate: &[u8]) -> bool {
    let usage =
        Certificate::from_der(certificate).and_then(|one| one.tbs_certificate().get_extension::<KeyUsage>());
    usage.is_ok_and(|usage| usage.is_none_or(|(_, usage)| usage.digital_signature()))
}
