//! Decides which certificates of clients and of other nodes are accepted.
//!
//! rustls verifies certificates more strictly than Java, but certificates that work with Kafka must also work
//! with Ottla. ADR 0028 lists each check that is relaxed for this reason.
//!
//! A certificate is verified in one of three ways: it is itself in the trust store, it is a version 1 or 2
//! certificate (`version1`), or webpki builds its path (`chain`). All three end in
//! [`TrustStore::check_path`].

use std::sync::OnceLock;

use rustls::{
    Error,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, TrustAnchor, UnixTime},
};
use x509_cert::name::Name;

use self::{adapted::AdaptedCertificate, causes::Subjects, constraints::Constraints};
pub(crate) use self::{
    causes::refusal,
    verifiers::{ClientVerifier, ServerVerifier},
};
use crate::{
    RevocationLists,
    certificate::{is_ca, parse},
    legacy_certificate::LegacyCertificate,
    revocation::display_name,
    signed::PublicKey,
};

mod adapted;
mod causes;
mod chain;
mod constraints;
mod handshake;
mod signatures;
mod verifiers;
mod version1;

/// Maximum number of certificates that a peer may send, as in Java. A longer chain is refused.
const MAX_CHAIN: usize = 10;

/// The trusted certificates.
#[derive(Debug)]
pub(crate) struct TrustStore {
    /// All trusted certificates.
    certificates: Vec<CertificateDer<'static>>,
    /// The trusted certificates that are CAs. webpki does not check this for trust anchors.
    cas: Vec<CertificateDer<'static>>,
    /// The same CAs in the same order, as trust anchors for webpki, with their name constraints on URIs and
    /// email addresses hidden from it.
    anchors: Vec<TrustAnchor<'static>>,
    /// The subjects of all trusted certificates, which are needed only to explain a rejection.
    subjects: OnceLock<Subjects>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
}

/// The side of the connection that presents a certificate.
#[derive(Clone, Copy)]
enum PeerRole {
    Client,
    Server,
}

/// The certificates that a peer presents, and the time of the handshake.
struct Chain<'a> {
    role: PeerRole,
    end_entity: &'a CertificateDer<'a>,
    intermediates: &'a [CertificateDer<'a>],
    now: UnixTime,
}

impl TrustStore {
    pub(crate) fn new(
        certificates: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let with_anchor = |ca: &CertificateDer<'static>| {
            let copy = AdaptedCertificate::issuer(ca).copy;
            let anchor = webpki::anchor_from_trusted_cert(&copy).ok()?;
            Some((ca.clone(), anchor.to_owned()))
        };
        let (cas, anchors) = certificates.iter().filter(|known| is_ca(known)).filter_map(with_anchor).unzip();
        Self { certificates, cas, anchors, subjects: OnceLock::new(), algorithms }
    }

    /// Returns the keys of the trusted CAs with this name.
    pub(crate) fn keys_of(&self, name: &Name) -> Vec<PublicKey> {
        let named =
            self.cas.iter().filter(|ca| parse(ca).is_ok_and(|ca| ca.tbs_certificate().subject() == name));
        named.filter_map(|ca| PublicKey::of(ca)).collect()
    }

    /// Returns the names of the trusted CAs, for the log.
    pub(crate) fn ca_names(&self) -> impl Iterator<Item = String> {
        self.cas.iter().filter_map(|ca| Some(display_name(parse(ca).ok()?.tbs_certificate().subject())))
    }

    /// True if the certificate itself is in the trust store.
    fn has(&self, certificate: &[u8]) -> bool {
        self.certificates.iter().any(|known| **known == *certificate)
    }

    /// Checks that a certificate is either trusted directly or chains to a trusted CA. Returns the name
    /// constraints of its CAs.
    fn verify(&self, chain: &Chain<'_>, lists: &RevocationLists) -> Result<Constraints, Error> {
        let own: &[u8] = chain.end_entity;
        check_length(chain.intermediates)?;
        if self.has(own) {
            return self.check_path(&[own], lists, chain.now);
        }
        match LegacyCertificate::read(own) {
            Some(old) => self.check_path(&[own, version1::signer(&old, self, chain.now)?], lists, chain.now),
            None => chain::verify(chain, self, lists),
        }
    }

    /// Checks name constraints and revocation on a path whose signatures are already verified. The path
    /// begins with the peer's certificate and ends with a trusted one.
    fn check_path(
        &self,
        path: &[&[u8]],
        lists: &RevocationLists,
        now: UnixTime,
    ) -> Result<Constraints, Error> {
        let constraints = Constraints::check(path)?;
        lists.check(path, &self.algorithms, now)?;
        Ok(constraints)
    }
}

/// Rejects a chain with too many certificates, because path building reads each of them many times.
fn check_length(others: &[CertificateDer<'_>]) -> Result<(), Error> {
    if others.len() < MAX_CHAIN {
        return Ok(());
    }
    Err(refusal(&format!("its chain has more than {MAX_CHAIN} certificates. Remove unused CAs from it")))
}

#[cfg(test)]
mod attack_tests;
#[cfg(test)]
mod tests;
