//! Decides which certificates of clients and of other nodes are accepted.
//!
//! rustls checks certificates more strictly than Java. Clusters that work with Kafka must also work here:
//! - Java accepts every certificate that is itself in the trust store, for example a self-signed one. Only
//!   certificates of authorities can also sign others.
//! - If a certificate has no DNS names, Java takes the host name from the common name.
//! - Java accepts certificates of X.509 version 1.
//! - Java accepts `CA:TRUE` in a peer's own certificate, and critical policies.

use std::sync::Arc;

use ottla_config::TlsConfig;
use ottla_security::{CertificateNames, OldCertificate, is_authority};
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use self::{
    adapted::Adapted,
    chain::{Issuers, Owner},
};
use super::{
    stores::{self, StoreError},
    version1,
};

mod adapted;
mod chain;
mod signatures;

/// The trusted certificates.
#[derive(Debug)]
pub(super) struct Trust {
    /// All trusted certificates.
    certificates: Vec<CertificateDer<'static>>,
    /// The trusted certificates that may sign others. rustls does not check whether they may.
    roots: RootCertStore,
    provider: Arc<CryptoProvider>,
}

impl Trust {
    /// Reads the trust store.
    pub(super) fn new(config: &TlsConfig, provider: &Arc<CryptoProvider>) -> Result<Self, StoreError> {
        let certificates = stores::trusted(config)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().filter(|known| is_authority(known)).cloned());
        Ok(Self { certificates, roots, provider: provider.clone() })
    }

    /// Returns the checks for certificates of clients.
    pub(super) fn for_clients(
        self: &Arc<Self>,
        required: bool,
    ) -> Result<Arc<dyn ClientCertVerifier>, StoreError> {
        let mut all = RootCertStore::empty();
        all.add_parsable_certificates(self.certificates.iter().cloned());
        if all.is_empty() {
            let problem = "ssl.client.auth needs trusted certificates. Set ssl.truststore.location";
            return Err(StoreError(problem.into()));
        }
        Ok(Arc::new(Clients { trust: self.clone(), required, subjects: all.subjects() }))
    }

    /// Returns the checks for certificates of other nodes.
    pub(super) fn for_nodes(self: &Arc<Self>, checks_host_names: bool) -> Arc<dyn ServerCertVerifier> {
        Arc::new(Nodes { trust: self.clone(), checks_host_names })
    }

    fn algorithms(&self) -> &WebPkiSupportedAlgorithms {
        &self.provider.signature_verification_algorithms
    }

    /// Checks that a certificate is trusted itself, or that a trusted authority vouches for it.
    fn verify(
        &self,
        owner: Owner,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Issuers, Error> {
        if self.certificates.iter().any(|known| **known == **certificate) {
            return Ok(Issuers::default());
        }
        match OldCertificate::read(certificate) {
            Some(old) => version1::verify_certificate(&old, &self.roots, self.algorithms(), now)
                .map(|()| Issuers::default()),
            None => chain::verify(owner, certificate, others, &self.roots, self.algorithms(), now),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = self.algorithms();
        verify_tls12_signature(message, &Adapted::own(certificate).copy, signature, algorithms).or_else(
            |error| {
                let old = OldCertificate::read(certificate).ok_or(error)?;
                version1::verify_tls12(&old, message, signature, algorithms)
            },
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = self.algorithms();
        verify_tls13_signature(message, &Adapted::own(certificate).copy, signature, algorithms).or_else(
            |error| {
                let old = OldCertificate::read(certificate).ok_or(error)?;
                version1::verify_tls13(&old, message, signature, algorithms)
            },
        )
    }
}

#[derive(Debug)]
struct Clients {
    trust: Arc<Trust>,
    /// True if clients without a certificate are refused.
    required: bool,
    /// Names of all trusted certificates. Java's clients send a certificate only if its name or issuer is here.
    subjects: Vec<DistinguishedName>,
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(Owner::Client, certificate, others, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms().supported_schemes()
    }
}

#[derive(Debug)]
struct Nodes {
    trust: Arc<Trust>,
    checks_host_names: bool,
}

impl ServerCertVerifier for Nodes {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let issuers = self.trust.verify(Owner::Server, certificate, others, now)?;
        let adapted = Adapted::own(certificate);
        let parsed = ParsedCertificate::try_from(&adapted.copy);
        if self.checks_host_names
            && let Err(error) = parsed.and_then(|parsed| verify_server_name(&parsed, host))
        {
            if !has_common_name(certificate, host) {
                return Err(error);
            }
            // webpki applies name constraints only to alternative names.
            if issuers.have_name_constraints {
                return Err(chain::refusal(
                    "its host is only in the common name, but an issuer has name constraints. Issue it with a subjectAltName",
                ));
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms().supported_schemes()
    }
}

/// True if the certificate has no host names except its common name, and that is `host`.
fn has_common_name(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    let Some(names) = CertificateNames::read(certificate).filter(|names| !names.has_hosts) else {
        return false;
    };
    let ServerName::DnsName(host) = host else { return false };
    let Some(name) = names.common_name else { return false };
    let host = host.as_ref();
    match name.strip_prefix("*.") {
        // A wildcard stands for one label.
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod attack_tests;
#[cfg(test)]
mod tests;
