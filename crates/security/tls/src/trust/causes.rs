//! Explains why a certificate was refused, and how to fix it. Nothing here affects whether it is accepted.

use std::{collections::HashMap, sync::Arc};

use rustls::{CertificateError, Error, OtherError, pki_types::CertificateDer};
use webpki::DerTypeId;
use x509_cert::name::Name;

use super::{Chain, TrustStore};
use crate::certificate::{distinguished_name, is_ca, parse};

pub(super) const MAY_NOT_SIGN: &str = "an issuer in its chain may not sign certificates. Issuers need CA:TRUE, and \
                                       keyCertSign if they have a key usage";

/// Certificate subjects, keyed by their text in lower case and without spaces. The flag is true for CAs.
pub(super) type Subjects = HashMap<String, (Name, bool)>;

/// Returns an error with this cause.
pub(crate) fn refusal(why: &str) -> Error {
    CertificateError::Other(OtherError(Box::<dyn std::error::Error + Send + Sync>::from(why).into())).into()
}

/// Turns a webpki error into the error that is logged. Its kind also determines the TLS alert that the peer
/// receives.
pub(super) fn explain(error: webpki::Error, chain: &Chain<'_>, trust: &TrustStore) -> Error {
    use webpki::Error as E;
    refusal(match error {
        E::UnknownIssuer => {
            return similar_issuer(chain, trust).map_or(CertificateError::UnknownIssuer.into(), refusal);
        }
        E::TrailingData(DerTypeId::CertificateExtensions) => {
            "its chain has a unique identifier, or malformed extensions. Issue that certificate without them"
        }
        E::BadDer | E::TrailingData(_) => return CertificateError::BadEncoding.into(),
        E::BadDerTime => "its chain has a date before 1970, or a malformed one. Issue that certificate again",
        E::CertExpired { time, not_after } => {
            return CertificateError::ExpiredContext { time, not_after }.into();
        }
        E::CertNotValidYet { time, not_before } => {
            return CertificateError::NotValidYetContext { time, not_before }.into();
        }
        // webpki also tries the other CA of the same name, and the resulting signature error hides the real
        // one.
        E::InvalidSignatureForPublicKey
            if chain.intermediates.iter().any(|one| is_self_issued(one) && !trust.has(one)) =>
        {
            "its chain has a self-issued certificate that has version 1 or exceeds a pathlen, or a signature is \
             wrong. Check the trust store"
        }
        E::InvalidSignatureForPublicKey => {
            "a signature in its chain is wrong, or an issuer has an RSA key of fewer than 2048 bits or of the type \
             RSASSA-PSS. Check the trust store"
        }
        E::EndEntityUsedAsCa => MAY_NOT_SIGN,
        E::PathLenConstraintViolated => "its chain has more CAs than the pathlen of an issuer permits",
        E::UnsupportedCertVersion => {
            "its chain has an untrusted certificate of version 1 or 2. These cannot sign others, or have extensions"
        }
        E::RequiredEkuNotFoundContext(_) => {
            "an extended key usage in its chain lacks serverAuth. Issue that certificate with serverAuth"
        }
        E::UnsupportedCriticalExtension => {
            "its chain has an unsupported critical extension, such as policyConstraints. Do not mark that one as critical"
        }
        E::NameConstraintViolation => {
            "a name constraint of an issuer forbids its names, or is of an unsupported kind, such as dirName. Use \
             another issuer"
        }
        E::UnsupportedSignatureAlgorithmContext(_)
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "its chain has an unsupported signature, such as SHA-1, or RSA-PSS with an unusual salt. Sign it with SHA-256"
        }
        other => return CertificateError::Other(OtherError(Arc::new(other))).into(),
    })
}

/// Explains an unknown issuer whose name matches, exactly or nearly, a certificate in the trust store or in
/// the chain.
fn similar_issuer(chain: &Chain<'_>, trust: &TrustStore) -> Option<&'static str> {
    let trusted = trust.subjects.get_or_init(|| subjects(&trust.certificates));
    let sent = subjects(chain.intermediates);
    let all = [chain.end_entity].into_iter().chain(chain.intermediates);
    all.filter(|one| !is_self_issued(one)).find_map(|one| {
        let certificate = parse(one).ok()?;
        let issuer = certificate.tbs_certificate().issuer();
        let text = normalized_name(issuer);
        let (name, may_sign) = trusted.get(&text).or_else(|| sent.get(&text))?;
        if name == issuer {
            return (!*may_sign).then_some(MAY_NOT_SIGN);
        }
        Some(
            "an issuer's name in its chain is encoded differently in the CA's own certificate: string type, case or \
             spaces. Issue it with the CA's exact name",
        )
    })
}

fn subjects(certificates: &[CertificateDer<'_>]) -> Subjects {
    let entry = |one: &CertificateDer<'_>| {
        let name = parse(one).ok()?.tbs_certificate().subject().clone();
        Some((normalized_name(&name), (name, is_ca(one))))
    };
    certificates.iter().filter_map(entry).collect()
}

fn normalized_name(name: &Name) -> String {
    distinguished_name(name).to_lowercase().replace([' ', '\\'], "")
}

fn is_self_issued(certificate: &[u8]) -> bool {
    parse(certificate).is_ok_and(|one| one.tbs_certificate().issuer() == one.tbs_certificate().subject())
}
