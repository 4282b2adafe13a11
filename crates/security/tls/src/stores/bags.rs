//! Finds the chain of each private key in a PKCS12 file, whose certificates have no order.
//!
//! The p12-keystore library links certificates only by name, which is ambiguous because a renewed CA often
//! keeps its name. Like Java, this module therefore also compares key identifiers.

use p12_keystore::{Certificate, Pkcs12Archive, PrivateKeyBag};
use rustls::pki_types::CertificateDer;
use x509_cert::{
    der::{Decode, asn1::OctetString},
    ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier},
};

/// Returns the private keys in the order of their aliases, each with its chain. A key without a certificate
/// has an empty chain.
pub(super) fn chains(archive: &Pkcs12Archive) -> Vec<(&[u8], Vec<CertificateDer<'static>>)> {
    let own = |key: &PrivateKeyBag| {
        let id = key.local_key_id.as_ref()?;
        archive.certs.iter().find(|bag| bag.local_key_id.as_ref() == Some(&id.0)).map(|bag| &bag.cert)
    };
    let mut keys: Vec<_> = archive.keys.iter().map(|key| (key, own(key))).collect();
    keys.sort_by_key(|&(key, own)| key.friendly_name.as_deref().or(own.map(Certificate::subject)));
    let chain = |own| chain_of(own, archive).iter().map(|one| one.as_der().to_vec().into()).collect();
    keys.into_iter().map(|(key, own)| (key.key.as_der(), own.map(chain).unwrap_or_default())).collect()
}

/// Follows the issuers from the key's own certificate, until one is self-issued or its issuer is missing.
fn chain_of<'a>(own: &'a Certificate, archive: &'a Pkcs12Archive) -> Vec<&'a Certificate> {
    let mut chain = vec![own];
    let mut last = own;
    while last.issuer() != last.subject() {
        let unused = archive.certs.iter().filter(|bag| !bag.trusted && !chain.contains(&&bag.cert));
        let named = unused.map(|bag| &bag.cert).filter(|one| one.subject() == last.issuer());
        let wanted = issuer_key_id(last);
        // Prefer the first certificate with the issuer's key identifier, and fall back to the first with its
        // name.
        let Some(issuer) = named.min_by_key(|one| wanted.is_none() || key_id(one) != wanted) else { break };
        chain.push(issuer);
        last = issuer;
    }
    chain
}

fn key_id(certificate: &Certificate) -> Option<OctetString> {
    let parsed = x509_cert::Certificate::from_der(certificate.as_der()).ok()?;
    Some(parsed.tbs_certificate().get_extension::<SubjectKeyIdentifier>().ok()??.1.0)
}

fn issuer_key_id(certificate: &Certificate) -> Option<OctetString> {
    let parsed = x509_cert::Certificate::from_der(certificate.as_der()).ok()?;
    parsed.tbs_certificate().get_extension::<AuthorityKeyIdentifier>().ok()??.1.key_identifier
}
