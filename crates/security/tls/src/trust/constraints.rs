//! Applies name constraints (RFC 5280, section 4.2.1.10) to the names that webpki does not check.
//!
//! webpki checks the DNS names and IP addresses among the subject alternative names. This module adds URIs
//! and email addresses. Like Java, it also checks the peer's subject if alternative names are missing.

use core::net::IpAddr;

use rustls::{CertificateError, Error};
use x509_cert::{
    der::oid::db::rfc3280::EMAIL_ADDRESS,
    ext::pkix::{NameConstraints, SubjectAltName, constraints::name::GeneralSubtree, name::GeneralName},
};

use super::refusal;
use crate::certificate::{common_name, parse, text};

/// Maximum number of names that this module checks for one CA. A path with more is refused.
const MAX_NAMES: usize = 100;

/// The name constraints of the CAs on a path.
#[derive(Debug)]
pub(super) struct Constraints(Vec<NameConstraints>);

impl Constraints {
    /// Checks the names on a path, which begins with the peer's certificate and ends with a trusted one.
    pub(super) fn check(path: &[&[u8]]) -> Result<Self, Error> {
        let mut all = Vec::new();
        for (position, issuer) in path.iter().enumerate().skip(1) {
            let issuer = parse(issuer)?;
            let extension = issuer.tbs_certificate().get_extension::<NameConstraints>();
            let Some((_, constraints)) = extension.map_err(|_| CertificateError::BadEncoding)? else {
                continue;
            };
            // Java ignores the constraints of a trusted certificate, so the clients under it may have any
            // subject.
            let mut names = names_of(path[0], position + 1 < path.len())?;
            for below in &path[1..position] {
                names.extend(names_of(below, false)?);
            }
            if names.len() > MAX_NAMES {
                return Err(refusal("its chain has too many URIs and email addresses for name constraints"));
            }
            names.iter().try_for_each(|name| name.check(&constraints))?;
            all.push(constraints);
        }
        Ok(Self(all))
    }

    /// Checks a node's host name that appears only in the common name of its certificate.
    pub(super) fn check_host(&self, host: &str) -> Result<(), Error> {
        let name = Name::Host(host.trim_end_matches('.').to_owned());
        self.0.iter().try_for_each(|constraints| name.check(constraints))
    }
}

/// A name of a certificate's owner.
enum Name {
    Host(String),
    Address(Vec<u8>),
    Email(String),
    /// The host of a URI. `None` if it has no plain host name.
    Uri(Option<String>),
}

impl Name {
    /// Checks that this name is in no excluded subtree and, if there are permitted subtrees for its kind of
    /// name, that it is in one of them.
    fn check(&self, constraints: &NameConstraints) -> Result<(), Error> {
        let results = |subtrees: Option<&[GeneralSubtree]>, if_unclear: bool| -> Vec<bool> {
            subtrees
                .unwrap_or_default()
                .iter()
                .filter_map(|one| self.is_within(&one.base, if_unclear))
                .collect()
        };
        // A URI without a plain host name counts as not permitted and as excluded.
        let permitted = results(constraints.permitted_subtrees.as_deref(), false);
        let excluded = results(constraints.excluded_subtrees.as_deref(), true);
        if (permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true) {
            return Ok(());
        }
        let kind = match self {
            Self::Host(_) | Self::Address(_) => "its common name".to_owned(),
            Self::Email(_) => "an email address in its chain".to_owned(),
            Self::Uri(host) => {
                format!("a URI in its chain, with the host {:.200}", host.as_deref().unwrap_or("?"))
            }
        };
        Err(refusal(&format!("a name constraint of an issuer forbids {kind}. Use another name or issuer")))
    }

    /// True if this name is in the subtree of `base`. `None` if they are of different kinds. `if_unclear` is
    /// the result for a URI without a plain host name.
    fn is_within(&self, base: &GeneralName, if_unclear: bool) -> Option<bool> {
        Some(match (self, base) {
            (Self::Host(host), GeneralName::DnsName(base)) => {
                matches_domain(host, base.as_str())
                    || ends_with_ignore_case(host, &format!(".{}", base.as_str()))
            }
            (Self::Address(address), GeneralName::IpAddress(base)) => {
                let (network, mask) = base.as_bytes().split_at(base.as_bytes().len() / 2);
                let mut bytes = address.iter().zip(network).zip(mask);
                network.len() == address.len()
                    && bytes.all(|((own, network), mask)| own & mask == network & mask)
            }
            (Self::Email(address), GeneralName::Rfc822Name(base)) if base.as_str().contains('@') => {
                address.eq_ignore_ascii_case(base.as_str())
            }
            (Self::Email(address), GeneralName::Rfc822Name(base)) => {
                matches_domain(without_user(address), base.as_str())
            }
            (Self::Uri(host), GeneralName::UniformResourceIdentifier(base)) => {
                host.as_ref().map_or(if_unclear, |host| matches_domain(host, base.as_str()))
            }
            _ => return None,
        })
    }
}

/// Returns the URIs and email addresses of a certificate and, if `with_subject` is set, the names in its
/// subject.
fn names_of(certificate: &[u8], with_subject: bool) -> Result<Vec<Name>, Error> {
    let certificate = parse(certificate)?;
    let certificate = certificate.tbs_certificate();
    let extension =
        certificate.get_extension::<SubjectAltName>().map_err(|_| CertificateError::BadEncoding)?;
    let alternatives = extension.map(|(_, names)| names.0).unwrap_or_default();
    let convert = |name: &GeneralName| match name {
        GeneralName::Rfc822Name(address) => Some(Name::Email(address.as_str().to_owned())),
        GeneralName::UniformResourceIdentifier(uri) => {
            Some(Name::Uri(host_of(uri.as_str()).map(str::to_owned)))
        }
        _ => None,
    };
    let mut names: Vec<_> = alternatives.iter().filter_map(convert).collect();
    if with_subject {
        names.extend(
            common_name(certificate.subject()).and_then(|name| common_name_as_host(name, &alternatives)),
        );
    }
    if with_subject && alternatives.is_empty() {
        let addresses = certificate.subject().iter().filter(|attribute| attribute.oid == EMAIL_ADDRESS);
        names.extend(addresses.filter_map(text).map(Name::Email));
    }
    Ok(names)
}

/// Returns the common name as a host or an IP address if it looks like one, unless the certificate has an
/// alternative name of that kind.
fn common_name_as_host(name: String, alternatives: &[GeneralName]) -> Option<Name> {
    let has_hosts = alternatives.iter().any(|one| matches!(one, GeneralName::DnsName(_)));
    let has_addresses = alternatives.iter().any(|one| matches!(one, GeneralName::IpAddress(_)));
    // Java treats numbers such as 1234 as IP addresses.
    let is_number = name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    match name.parse::<IpAddr>() {
        Ok(IpAddr::V4(address)) if !has_addresses => Some(Name::Address(address.octets().to_vec())),
        Ok(IpAddr::V6(address)) if !has_addresses => Some(Name::Address(address.octets().to_vec())),
        Err(_) if !has_hosts && !is_number && is_host(&name) => Some(Name::Host(name)),
        _ => None,
    }
}

/// Returns the host of `scheme://user@host:port/path`. `None` if there is no plain host name.
fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    without_user(authority).split(':').next().filter(|host| is_host(host))
}

fn without_user(address: &str) -> &str {
    address.rsplit_once('@').map_or(address, |(_, host)| host)
}

/// True if each label contains only letters, digits and hyphens, and does not begin with a hyphen.
fn is_host(name: &str) -> bool {
    name.split('.').all(|label| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    })
}

/// True if `base` is the host itself, or a parent domain such as `.example.com`. An empty `base` matches
/// every host.
fn matches_domain(host: &str, base: &str) -> bool {
    if base.is_empty() || base.starts_with('.') {
        ends_with_ignore_case(host, base)
    } else {
        host.eq_ignore_ascii_case(base)
    }
}

fn ends_with_ignore_case(host: &str, end: &str) -> bool {
    let start = host.len().checked_sub(end.len());
    start.is_some_and(|start| host.as_bytes()[start..].eq_ignore_ascii_case(end.as_bytes()))
}
