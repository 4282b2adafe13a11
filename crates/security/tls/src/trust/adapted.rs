//! Patches copies of certificates so that webpki accepts three things that Java accepts (ADR 0028):
//!
//! - `CA:TRUE` in a peer's end-entity certificate. RFC 5280 requires this flag in issuers, and permits it in
//!   other certificates.
//! - A `certificatePolicies` extension marked `critical`. Kafka requires no policy, and Ottla checks none.
//! - Name constraints on URIs and email addresses, which `constraints.rs` checks on the originals instead.
//!
//! Each of these is hidden by changing a single byte in the copy, so webpki still performs all its other
//! checks. Because the change invalidates the issuer's signature, `signatures.rs` verifies signatures against
//! the original.

use std::ops::Range;

use rustls::pki_types::CertificateDer;
use x509_cert::{
    der::{
        AnyRef, Decode, Tag, TagNumber, Tagged,
        oid::{AssociatedOid, ObjectIdentifier},
    },
    ext::pkix::{BasicConstraints, CertificatePolicies, NameConstraints},
};

/// DER tag of the extensions in the signed part of a certificate (`TBSCertificate`).
const EXTENSIONS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(3) };

/// Tags of email addresses and URIs in name constraints.
const HIDDEN_KINDS: [u8; 2] = [0x81, 0x86];

/// Tag of X.400 addresses, which replaces a tag of [`HIDDEN_KINDS`] in the copy. webpki does not parse such a
/// constraint, and applies it only to X.400 names.
const X400_ADDRESS: u8 = 0xa3;

/// A certificate and its patched copy for webpki. A malformed certificate is copied unchanged.
#[derive(Debug)]
pub(super) struct AdaptedCertificate<'a> {
    original: &'a [u8],
    pub(super) copy: CertificateDer<'static>,
    /// True if `CA:TRUE` was cleared in the copy.
    pub(super) hides_ca: bool,
    /// Byte range of the signed part, which is the same in the original and the copy.
    signed: Range<usize>,
}

impl<'a> AdaptedCertificate<'a> {
    /// Adapts a peer's end-entity certificate.
    pub(super) fn end_entity(original: &'a [u8]) -> Self {
        Self::new(original, true)
    }

    /// Adapts the certificate of a CA. The copy keeps `CA:TRUE`.
    pub(super) fn issuer(original: &'a [u8]) -> Self {
        Self::new(original, false)
    }

    /// Patches a copy in place. The parsers return slices of `original`, so the address of a slice gives the
    /// position of the byte to change.
    fn new(original: &'a [u8], is_end_entity: bool) -> Self {
        let position = |part: &[u8]| part.as_ptr().addr() - original.as_ptr().addr();
        let signed = signed_part(original).unwrap_or(&original[..0]);
        let mut copy = original.to_vec();
        let mut hides_ca = false;
        for extension in extensions(signed).unwrap_or_default() {
            if let Some(flag) = critical_policies(&extension) {
                copy[position(flag)] = 0;
            }
            if !is_end_entity {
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

/// True if the copies of two different certificates have the same signed part. The signature of one could
/// then be accepted for the other.
pub(super) fn has_colliding_copies(all: &[AdaptedCertificate<'_>]) -> bool {
    all.iter().any(|one| {
        let copy = &one.copy[one.signed.clone()];
        let original = &one.original[one.signed.clone()];
        all.iter().filter_map(|other| other.signed_original(copy)).any(|other| other != original)
    })
}

/// Returns the signed part (`TBSCertificate`) of a certificate, including its tag and length.
fn signed_part(certificate: &[u8]) -> Option<&[u8]> {
    let parts = AnyRef::from_der(certificate).ok()?.value();
    let (_, rest) = AnyRef::from_der_partial(parts).ok()?;
    Some(&parts[..parts.len() - rest.len()])
}

/// Returns the fields of each extension: its OID, the `critical` flag if it is set, and its value.
fn extensions(signed: &[u8]) -> Option<Vec<Vec<AnyRef<'_>>>> {
    let last = Vec::<AnyRef<'_>>::from_der(signed).ok()?.pop().filter(|last| last.tag() == EXTENSIONS)?;
    Vec::from_der(last.value()).ok()
}

/// Returns the byte of the `critical` flag, if the extension is `certificatePolicies`. As in Java, critical
/// policies must not have qualifiers, because those are conditions that a person would have to read.
fn critical_policies<'a>(extension: &[AnyRef<'a>]) -> Option<&'a [u8]> {
    let [oid, critical, value] = extension else { return None };
    let policies = decode::<CertificatePolicies>(oid, value)?;
    if policies.0.iter().any(|policy| policy.policy_qualifiers.is_some()) {
        return None;
    }
    set_flag(critical)
}

/// Returns the byte of the flag `CA:TRUE`, if the extension is `basicConstraints`.
fn ca_flag<'a>(extension: &[AnyRef<'a>]) -> Option<&'a [u8]> {
    let [oid, .., value] = extension else { return None };
    decode::<BasicConstraints>(oid, value)?;
    set_flag(Vec::<AnyRef<'a>>::from_der(value.value()).ok()?.first()?)
}

/// Returns the URIs and email addresses with their tags, if the extension is `nameConstraints`.
fn hidden_constraints<'a>(extension: &[AnyRef<'a>]) -> Option<Vec<&'a [u8]>> {
    let [oid, .., value] = extension else { return None };
    decode::<NameConstraints>(oid, value)?;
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

fn decode<'a, T: AssociatedOid + Decode<'a>>(oid: &AnyRef<'a>, value: &AnyRef<'a>) -> Option<T> {
    oid.decode_as::<ObjectIdentifier>().ok().filter(|oid| *oid == T::OID)?;
    T::from_der(value.value()).ok()
}

fn set_flag<'a>(field: &AnyRef<'a>) -> Option<&'a [u8]> {
    (field.tag() == Tag::Boolean && field.value() == [0xff]).then(|| field.value())
}
