//! Copies of certificates without three things that Java accepts and webpki refuses (ADR 0028).
//!
//! - `CA:TRUE` in a peer's own certificate. RFC 5280 asks for this flag in issuers, and permits it in others.
//! - The flag `critical` of `certificatePolicies`. Kafka itself demands no policy, and Ottla checks none.
//! - Name constraints on URIs and email addresses. `constraints.rs` checks them in the originals.
//!
//! A copy differs from its original in one byte for each of these. So webpki still makes all other checks.
//! Signatures are verified against the original (`signatures.rs`).

use std::ops::Range;

use rustls::pki_types::CertificateDer;
use x509_cert::{
    der::{
        AnyRef, Decode, Tag, TagNumber, Tagged,
        oid::{AssociatedOid, ObjectIdentifier},
    },
    ext::pkix::{BasicConstraints, CertificatePolicies, NameConstraints},
};

/// Tag of the extensions in the signed part of a certificate.
const EXTENSIONS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(3) };

/// Tags of email addresses and URIs in name constraints.
const HIDDEN_KINDS: [u8; 2] = [0x81, 0x86];

/// Tag of X.400 addresses. webpki does not read such a constraint, and applies it only to names of this kind.
const X400_ADDRESS: u8 = 0xa3;

/// A certificate, and its copy for webpki. The copy of a malformed certificate is unchanged.
#[derive(Debug)]
pub(super) struct Adapted<'a> {
    original: &'a [u8],
    pub(super) copy: CertificateDer<'static>,
    /// True if the copy has lost `CA:TRUE`.
    pub(super) hides_ca: bool,
    /// Position of the signed part in both.
    signed: Range<usize>,
}

impl<'a> Adapted<'a> {
    /// Adapts a peer's own certificate.
    pub(super) fn own(original: &'a [u8]) -> Self {
        Self::new(original, true)
    }

    /// Adapts the certificate of a CA. The copy keeps `CA:TRUE`.
    pub(super) fn issuer(original: &'a [u8]) -> Self {
        Self::new(original, false)
    }

    fn new(original: &'a [u8], is_own: bool) -> Self {
        let position = |part: &[u8]| part.as_ptr().addr() - original.as_ptr().addr();
        let signed = signed_part(original).unwrap_or(&original[..0]);
        let mut copy = original.to_vec();
        let mut hides_ca = false;
        for extension in extensions(signed).unwrap_or_default() {
            if let Some(flag) = critical_policies(&extension) {
                copy[position(flag)] = 0;
            }
            if !is_own {
                for name in hidden_constraints(&extension).unwrap_or_default() {
                    copy[position(name)] = X400_ADDRESS;
                }
            } else if let Some(flag) = ca_flag(&extension) {
                copy[position(flag)] = 0;
                hides_ca = true;
            }
        }
        let signed = position(signed)..position(signed) + signed.len();
        Self { original, copy: copy.into(), hides_ca, signed }
    }

    /// True if the copy differs from the original.
    pub(super) fn is_changed(&self) -> bool {
        *self.copy != *self.original
    }

    /// Returns the bytes that the issuer has signed, if `message` is the signed part of the copy.
    pub(super) fn signed_original(&self, message: &[u8]) -> Option<&'a [u8]> {
        (self.copy[self.signed.clone()] == *message).then(|| &self.original[self.signed.clone()])
    }
}

/// True if two different certificates have the same signed part in their copies. The signature of one could
/// then stand for the other one.
pub(super) fn has_twins(all: &[Adapted<'_>]) -> bool {
    all.iter().any(|one| {
        let copy = &one.copy[one.signed.clone()];
        let original = &one.original[one.signed.clone()];
        all.iter().filter_map(|other| other.signed_original(copy)).any(|other| other != original)
    })
}

/// Returns the first element of a certificate, with its tag and length.
fn signed_part(certificate: &[u8]) -> Option<&[u8]> {
    let parts = AnyRef::from_der(certificate).ok()?.value();
    let (_, rest) = AnyRef::from_der_partial(parts).ok()?;
    Some(&parts[..parts.len() - rest.len()])
}

/// Returns the fields of each extension: its number, the flag `critical` if it is set, and its value.
fn extensions(signed: &[u8]) -> Option<Vec<Vec<AnyRef<'_>>>> {
    let last = Vec::<AnyRef<'_>>::from_der(signed).ok()?.pop().filter(|last| last.tag() == EXTENSIONS)?;
    Vec::from_der(last.value()).ok()
}

/// Returns the byte of the flag `critical`, if the extension is `certificatePolicies`. As in Java, critical
/// policies must not have qualifiers, because those are conditions for people to read.
fn critical_policies<'a>(extension: &[AnyRef<'a>]) -> Option<&'a [u8]> {
    let [number, critical, value] = extension else { return None };
    let policies = decode::<CertificatePolicies>(number, value)?;
    if policies.0.iter().any(|policy| policy.policy_qualifiers.is_some()) {
        return None;
    }
    set_flag(critical)
}

/// Returns the byte of the flag `CA:TRUE`, if the extension is `basicConstraints`.
fn ca_flag<'a>(extension: &[AnyRef<'a>]) -> Option<&'a [u8]> {
    let [number, .., value] = extension else { return None };
    decode::<BasicConstraints>(number, value)?;
    set_flag(Vec::<AnyRef<'a>>::from_der(value.value()).ok()?.first()?)
}

/// Returns the URIs and email addresses with their tags, if the extension is `nameConstraints`.
fn hidden_constraints<'a>(extension: &[AnyRef<'a>]) -> Option<Vec<&'a [u8]>> {
    let [number, .., value] = extension else { return None };
    decode::<NameConstraints>(number, value)?;
    let mut names = Vec::new();
    for subtrees in Vec::<AnyRef<'a>>::from_der(value.value()).ok()? {
        let mut rest = subtrees.value();
        while let Ok((subtree, after)) = AnyRef::from_der_partial(rest) {
            if subtree.value().first().is_some_and(|tag| HIDDEN_KINDS.contains(tag)) {
                names.push(subtree.value());
            }
            rest = after;
        }
    }
    Some(names)
}

fn decode<'a, T: AssociatedOid + Decode<'a>>(number: &AnyRef<'a>, value: &AnyRef<'a>) -> Option<T> {
    number.decode_as::<ObjectIdentifier>().ok().filter(|number| *number == T::OID)?;
    T::from_der(value.value()).ok()
}

fn set_flag<'a>(field: &AnyRef<'a>) -> Option<&'a [u8]> {
    (field.tag() == Tag::Boolean && field.value() == [0xff]).then(|| field.value())
}
