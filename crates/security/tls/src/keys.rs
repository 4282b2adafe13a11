//! This node's private keys and certificates, and the selection of one of them for a connection.

use std::sync::Arc;

use pkcs8::{
    ObjectIdentifier, PrivateKeyInfoRef,
    der::{
        Any, AnyRef, Encode, Tag, TagNumber,
        asn1::{BitString, OctetStringRef},
    },
};
use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tracing::warn;

use crate::{CertificateNames, SettingsError, signed::PublicKey, stores::Identity};

mod p521_key;

/// The type of RSA keys that may only sign with PSS.
const RSASSA_PSS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.10");

/// All keys of a key store, of which there is at least one. A store often has both an RSA key for old clients
/// and an elliptic curve key.
#[derive(Debug)]
pub(crate) struct Keys(Vec<Arc<CertifiedKey>>);

impl Keys {
    /// Returns `None` if the key store has no key.
    pub(crate) fn new(
        identities: Vec<Identity>,
        provider: &CryptoProvider,
    ) -> Result<Option<Arc<Self>>, SettingsError> {
        let mut keys = Vec::new();
        let mut unusable = None;
        for result in identities.into_iter().map(|identity| certified(identity, provider)) {
            match result {
                Ok(key) => keys.push(key),
                Err(error) => unusable = Some(error),
            }
        }
        match unusable {
            Some(error) if keys.is_empty() => Err(error),
            // Java also ignores keys with obsolete algorithms.
            Some(SettingsError(why)) => {
                warn!("Ignoring an unusable key and using the other keys in the key store: {why}");
                Ok(Some(Arc::new(Self(keys))))
            }
            None => Ok((!keys.is_empty()).then(|| Arc::new(Self(keys)))),
        }
    }

    /// Returns the names in each certificate, or `None` for a malformed certificate.
    pub(crate) fn names(&self) -> Vec<Option<CertificateNames>> {
        self.0.iter().map(|key| CertificateNames::read(key.cert.first()?)).collect()
    }

    /// Goes through the peer's signature schemes in its order of preference, and returns the first key that
    /// supports one and satisfies `fits`.
    ///
    /// P-521 keys are the last resort, because they are slow and because, in TLS 1.2, offering their scheme
    /// does not imply support for the curve.
    fn choose(
        &self,
        schemes: &[SignatureScheme],
        fits: impl Fn(&CertifiedKey) -> bool,
    ) -> Option<Arc<CertifiedKey>> {
        let signs = |key: &CertifiedKey, scheme| key.key.choose_scheme(&[scheme]).is_some();
        let first = |scheme: &SignatureScheme| self.0.iter().find(|key| signs(key, *scheme) && fits(key));
        let is_p521 = |scheme: &&SignatureScheme| **scheme == SignatureScheme::ECDSA_NISTP521_SHA512;
        let others = schemes.iter().filter(|scheme| !is_p521(scheme));
        others.chain(schemes.iter().find(is_p521)).find_map(first).cloned()
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // If no key is suitable, return the first one, so that rustls fails the handshake with the usual
        // alert.
        self.choose(client.signature_schemes(), |_| true).or_else(|| self.0.first().cloned())
    }
}

impl ResolvesClientCert for Keys {
    /// Prefers a key whose chain names one of the CAs that the server accepts.
    fn resolve(&self, cas: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let has_accepted_ca =
            |key: &CertifiedKey| cas.iter().any(|name| key.cert.iter().any(|one| contains(one, name)));
        self.choose(schemes, has_accepted_ca).or_else(|| self.choose(schemes, |_| true))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Loads a private key, and checks that it matches its certificate.
///
/// This replaces rustls' own function, which rejects X.509 version 1 certificates. Kafka accepts them, and
/// they are common as test certificates.
fn certified(identity: Identity, provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, SettingsError> {
    let Identity { key, chain, source } = identity;
    if PrivateKeyInfoRef::try_from(key.secret_der()).is_ok_and(|key| key.algorithm.oid == RSASSA_PSS) {
        let why = "keys of the type RSASSA-PSS are not supported. Create a key of the type RSA";
        return Err(SettingsError(format!("{source}: {why}")));
    }
    let load = |key| provider.key_provider.load_private_key(key);
    // Load the key as a P-521 key, or else with ring. If ring rejects it, retry with the public key added.
    let completed = chain.first().and_then(|own| with_public_key(key.secret_der(), own));
    let on_p521 = p521_key::load(key.secret_der());
    let key = on_p521.map_or_else(|| load(key), Ok).or_else(|error| completed.ok_or(error).and_then(load));
    let key = key.map_err(|error| SettingsError(format!("{source}: {error}")))?;
    let has = |public: &[u8]| chain.first().is_some_and(|own| contains(own, public));
    if key.public_key().is_some_and(|public| !has(&public)) {
        return Err(SettingsError(format!(
            "{source}: the private key does not belong to the certificate. Its certificate must be the first of the chain"
        )));
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// Adds the certificate's public key to an elliptic curve private key, because Java's keytool omits it and
/// ring requires it.
fn with_public_key(key: &[u8], certificate: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let mut key = PrivateKeyInfoRef::try_from(key).ok()?;
    let public = BitString::from_bytes(&PublicKey::of(certificate)?.bits).ok()?.to_der().ok()?;
    let tag = Tag::ContextSpecific { constructed: true, number: TagNumber(1) };
    let public = Any::new(tag, public).ok()?.to_der().ok()?;
    let private = AnyRef::try_from(key.private_key.as_bytes()).ok()?;
    let both = Any::new(Tag::Sequence, [private.value(), &public].concat()).ok()?.to_der().ok()?;
    key.private_key = OctetStringRef::new(&both).ok()?;
    Some(PrivatePkcs8KeyDer::from(key.to_der().ok()?).into())
}

/// True if the certificate contains this DER-encoded key or name. A byte search is enough, because the
/// certificate uses the same encoding.
fn contains(certificate: &CertificateDer<'_>, part: &[u8]) -> bool {
    certificate.windows(part.len()).any(|window| window == part)
}

#[cfg(test)]
mod tests {
    use ottla_types::TlsConfig;
    use rustls::SignatureScheme::{ECDSA_NISTP256_SHA256, ED25519, RSA_PKCS1_SHA256, RSA_PSS_SHA256};

    use super::*;
    use crate::{stores::identities, tests::*};

    /// Settings with a key store that has two keys: `CN=ec` and `CN=rsa`.
    fn both() -> TlsConfig {
        let store = store("PKCS12", "both.p12", Some("secret"));
        TlsConfig { key_store: store.clone(), trust_store: store, ..config("server.pem") }
    }

    fn subject(certificate: &CertificateDer<'_>) -> String {
        CertificateNames::read(certificate).expect("names").subject
    }

    #[test]
    fn chooses_p521_only_when_no_other_key_fits() {
        let provider = provider();
        let read = |settings| identities(&settings, &read_file).expect("a key store");
        let found = [config("chains/p521.pem"), both()].into_iter().flat_map(read).collect();
        let keys = Keys::new(found, &provider).expect("usable").expect("three keys");
        let p521 = SignatureScheme::ECDSA_NISTP521_SHA512;
        for (schemes, expected) in [([p521, RSA_PSS_SHA256], "CN=rsa"), ([p521, ED25519], "CN=good")] {
            assert_eq!(subject(&keys.choose(&schemes, |_| true).expect("a key").cert[0]), expected);
        }
    }

    #[test]
    fn client_shows_the_certificate_that_fits_the_server() {
        let provider = provider();
        let found = identities(&both(), &read_file).expect("a key store");
        let keys = Keys::new(found, &provider).expect("usable").expect("two keys");
        // The encoded name CN=rsa, which has issued the certificate of the same name.
        let issuer = b"\x30\x0e\x31\x0c\x30\x0a\x06\x03\x55\x04\x03\x13\x03rsa";
        for (cas, schemes, expected) in [
            (&[][..], &[ECDSA_NISTP256_SHA256, RSA_PSS_SHA256][..], Some("CN=ec")),
            (&[], &[ED25519, RSA_PKCS1_SHA256, ECDSA_NISTP256_SHA256], Some("CN=rsa")),
            (&[&issuer[..]], &[ECDSA_NISTP256_SHA256, RSA_PSS_SHA256], Some("CN=rsa")),
            (&[b"other"], &[ECDSA_NISTP256_SHA256, RSA_PSS_SHA256], Some("CN=ec")),
            (&[], &[ED25519], None),
        ] {
            let chosen = ResolvesClientCert::resolve(&*keys, cas, schemes);
            assert_eq!(chosen.map(|key| subject(&key.cert[0])).as_deref(), expected, "{schemes:?}");
        }
    }
}
