//! The verifiers that rustls calls during a handshake.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::{Chain, PeerRole, TrustStore, adapted::AdaptedCertificate, constraints::Constraints, handshake};
use crate::{CertificateNames, RevocationLists, SettingsError};

/// Verifies client certificates.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trust: Arc<TrustStore>,
    lists: Arc<RevocationLists>,
    /// True if clients without a certificate are refused.
    required: bool,
    /// Subjects of all trusted certificates. A Java client sends its certificate only if the subject or
    /// issuer is in this list.
    subjects: Vec<DistinguishedName>,
}

impl ClientVerifier {
    pub(crate) fn new(
        trust: Arc<TrustStore>,
        lists: Arc<RevocationLists>,
        required: bool,
    ) -> Result<Self, SettingsError> {
        let subjects = store_of(&trust.certificates).subjects();
        if subjects.is_empty() {
            let problem = "ssl.client.auth needs trusted certificates. Set ssl.truststore.location";
            return Err(SettingsError(problem.into()));
        }
        Ok(Self { trust, lists, required, subjects })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust
            .verify(&Chain { role: PeerRole::Client, end_entity, intermediates: others, now }, &self.lists)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls12(message, certificate, signature, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls13(message, certificate, signature, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// Verifies the server certificates of other nodes, or of identity providers.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    trust: Arc<TrustStore>,
    lists: Arc<RevocationLists>,
    checks_host_names: bool,
    /// If set, certificates are verified against these CAs by rustls' rules instead of Java's, unless the
    /// certificate itself is in the trust store.
    strict: Option<RootCertStore>,
}

impl ServerVerifier {
    pub(crate) fn nodes(
        trust: Arc<TrustStore>,
        lists: Arc<RevocationLists>,
        checks_host_names: bool,
    ) -> Self {
        Self { trust, lists, checks_host_names, strict: None }
    }

    pub(crate) fn identity_providers(trust: Arc<TrustStore>, checks_host_names: bool) -> Self {
        let strict = Some(store_of(&trust.cas));
        Self { trust, lists: Arc::default(), checks_host_names, strict }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = self.strict.as_ref()
            && !self.trust.has(end_entity)
        {
            super::check_length(others)?;
            let parsed = ParsedCertificate::try_from(end_entity)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                others,
                now,
                self.trust.algorithms.all,
            )?;
            if self.checks_host_names {
                verify_server_name(&parsed, host)?;
            }
        } else {
            let constraints = self.trust.verify(
                &Chain { role: PeerRole::Server, end_entity, intermediates: others, now },
                &self.lists,
            )?;
            if self.checks_host_names {
                verify_host(end_entity, host, &constraints)?;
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
        handshake::verify_tls12(message, certificate, signature, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls13(message, certificate, signature, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

fn store_of(certificates: &[CertificateDer<'static>]) -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates.iter().cloned());
    store
}

/// Checks that a subject alternative name matches the host. As in Java, the common name is the fallback.
fn verify_host(
    certificate: &CertificateDer<'_>,
    host: &ServerName<'_>,
    constraints: &Constraints,
) -> Result<(), Error> {
    let verify =
        |one: &CertificateDer<'_>| Some(verify_server_name(&ParsedCertificate::try_from(one).ok()?, host));
    // webpki can parse a certificate with a critical policy only as an adapted copy, and cannot parse an old
    // X.509 version at all.
    let error = match verify(certificate)
        .or_else(|| verify(&AdaptedCertificate::end_entity(certificate).copy))
    {
        Some(Ok(())) => return Ok(()),
        Some(Err(error)) => error,
        None => CertificateError::NotValidForNameContext { expected: host.to_owned(), presented: Vec::new() }
            .into(),
    };
    match host {
        ServerName::DnsName(host) if has_common_name(certificate, host.as_ref()) => {
            constraints.check_host(host.as_ref())
        }
        _ => Err(error),
    }
}

/// True if the certificate has no host names except its common name, and that is `host`.
fn has_common_name(certificate: &[u8], host: &str) -> bool {
    let names = CertificateNames::read(certificate).filter(|names| !names.has_hosts);
    let Some(name) = names.and_then(|names| names.common_name) else { return false };
    match name.strip_prefix("*.") {
        // A wildcard matches exactly one label.
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(host),
    }
}
