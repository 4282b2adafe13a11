//! Certificate revocation lists (RFC 5280, section 5).
//!
//! Ottla does not use webpki's own revocation check, because that covers neither version 1 and 2 certificates
//! nor certificates in the trust store, uses only the first list with a CA's name, and verifies the list's
//! signature again in every handshake.

use std::{collections::HashSet, sync::OnceLock};

use ottla_types::{REVOCATION_LISTS, TlsConfig};
use rustls::{CertificateError, Error, crypto::WebPkiSupportedAlgorithms, pki_types::UnixTime};
use x509_cert::{
    certificate::TbsCertificate,
    crl::TbsCertList,
    der::{
        AnyRef, Decode, Encode, Tag, Tagged,
        oid::db::rfc5280::{ID_CE_DELTA_CRL_INDICATOR, ID_CE_ISSUING_DISTRIBUTION_POINT},
    },
    name::Name,
    time::Time,
};

use crate::{
    ReadFile, SettingsError,
    certificate::{distinguished_name, parse},
    signed::{PublicKey, SignedData},
    stores::sections,
    trust::{TrustStore, refusal},
};

/// A CA's name is truncated to this many characters in error messages.
const MAX_LOGGED_CHARS: usize = 200;

const CORRUPT: &str = "is corrupt, or it has no revocation list in PEM or DER format";

/// The revocation lists of a listener. Without any list, revocation is not checked.
#[derive(Debug, Default)]
pub struct RevocationLists(Vec<RevocationList>);

#[derive(Debug)]
struct RevocationList {
    issuer: Name,
    /// Serial numbers of the revoked certificates.
    serials: HashSet<Vec<u8>>,
    /// The list expires at this time.
    next_update: Option<Time>,
    signed: SignedData,
    /// Caches the key that has verified the list's signature. It is set lazily, because the keys of
    /// intermediate CAs become known only during a handshake.
    signer: OnceLock<Vec<u8>>,
}

impl RevocationLists {
    /// Reads all configured files. A list whose issuer is a trusted CA must be signed by that CA.
    pub(crate) fn read(
        config: &TlsConfig,
        trust: &TrustStore,
        files: ReadFile<'_>,
    ) -> Result<Self, SettingsError> {
        if config.demands_revocation_lists && config.revocation_lists.is_empty() {
            return Err(SettingsError(format!(
                "-Dcom.sun.net.ssl.checkRevocation=true requires revocation lists, and Ottla reads them \
                 only from files. Set {REVOCATION_LISTS}"
            )));
        }
        let mut all = Vec::new();
        for path in &config.revocation_lists {
            let unusable =
                |why: &str| SettingsError(format!("{path} {why}. Correct the file, or {REVOCATION_LISTS}"));
            let remark = if path.contains("://") { " (Ottla does not download lists)" } else { "" };
            let bytes = files(path).map_err(|why| unusable(&format!("cannot be read{remark}: {why}")))?;
            for list in split(bytes).ok_or_else(|| unusable(CORRUPT))? {
                let list = RevocationList::read(&list).map_err(unusable)?;
                let keys = trust.keys_of(&list.issuer);
                if !keys.is_empty() && !keys.iter().any(|key| list.is_signed_by(key, &trust.algorithms)) {
                    let ca = display_name(&list.issuer);
                    return Err(unusable(&format!(
                        "has a list issued by {ca} whose signature is wrong or not supported"
                    )));
                }
                all.push(list);
            }
        }
        Ok(Self(all))
    }

    /// True if revocation is not checked.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the earliest expiration time of any list, in seconds since the Unix epoch. `None` if none
    /// expires.
    pub fn next_update(&self) -> Option<u64> {
        self.0.iter().filter_map(|list| list.next_update).map(seconds).min()
    }

    /// Returns the names of the CAs that have a list.
    pub fn issuers(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|list| display_name(&list.issuer))
    }

    /// Returns a description of each list, for the log.
    pub fn describe(&self) -> Vec<String> {
        let describe = |list: &RevocationList| {
            let expiry = list.next_update.map_or("never".to_owned(), |time| time.to_string());
            format!("{}: {} revoked, expiry {expiry}", display_name(&list.issuer), list.serials.len())
        };
        self.0.iter().map(describe).collect()
    }

    /// Checks that no certificate on a path is revoked, and that each CA has a current list. The path begins
    /// with the peer's certificate, and ends with a trusted one.
    pub(crate) fn check(
        &self,
        path: &[&[u8]],
        algorithms: &WebPkiSupportedAlgorithms,
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.is_empty() {
            return Ok(());
        }
        for (position, certificate) in path.iter().enumerate() {
            let certificate = parse(certificate)?;
            let certificate = certificate.tbs_certificate();
            let mut lists: Vec<_> =
                self.0.iter().filter(|list| list.issuer == *certificate.issuer()).collect();
            if let Some(issuer) = path.get(position + 1) {
                let key = PublicKey::of(issuer).ok_or(CertificateError::BadEncoding)?;
                lists.retain(|list| list.is_signed_by(&key, algorithms));
                check_serial(certificate, &lists)?;
                check_current(certificate.issuer(), &lists, now)?;
            } else if certificate.issuer() != certificate.subject() {
                // A certificate in the trust store does not require a list, because its CA may be unknown,
                // but a list can still revoke it.
                check_serial(certificate, &lists)?;
            }
        }
        Ok(())
    }
}

impl RevocationList {
    /// Reads a list in DER encoding. The error says what is wrong with its file.
    fn read(whole: &[u8]) -> Result<Self, &'static str> {
        let signed = SignedData::read(whole).ok_or(CORRUPT)?;
        let list = decode(&signed.bytes).ok_or(CORRUPT)?;
        let entries = list.revoked_certificates.unwrap_or_default();
        let of_entries = entries.iter().filter_map(|entry| entry.crl_entry_extensions.as_ref());
        let partial = [ID_CE_DELTA_CRL_INDICATOR, ID_CE_ISSUING_DISTRIBUTION_POINT];
        let mut extensions = list.crl_extensions.iter().chain(of_entries).flatten();
        // Such a list may not contain all certificates that its CA has revoked.
        if extensions.any(|one| one.critical || partial.contains(&one.extn_id)) {
            return Err(
                "has a delta list, an issuingDistributionPoint or a critical extension, which are not supported",
            );
        }
        let serials = entries.iter().map(|entry| entry.serial_number.as_bytes().to_vec()).collect();
        Ok(Self {
            issuer: list.issuer,
            serials,
            next_update: list.next_update,
            signed,
            signer: OnceLock::new(),
        })
    }

    /// True if the owner of the key has signed the list.
    fn is_signed_by(&self, key: &PublicKey, algorithms: &WebPkiSupportedAlgorithms) -> bool {
        if let Some(signer) = self.signer.get() {
            return *signer == key.info;
        }
        let is_signer = self.signed.is_signed_by(key, algorithms);
        if is_signer {
            self.signer.get_or_init(|| key.info.clone());
        }
        is_signer
    }
}

/// Returns the lists of a file, each in DER encoding. `None` if it has none, or a malformed one.
fn split(file: Vec<u8>) -> Option<Vec<Vec<u8>>> {
    // The length fields of DER are not valid UTF-8, which distinguishes it from PEM.
    let Ok(text) = str::from_utf8(&file) else { return Some(vec![file]) };
    sections(text, "X509 CRL").collect::<Option<Vec<_>>>().filter(|lists| !lists.is_empty())
}

/// Decodes the signed part of a list. Version 1 omits the version field, which the library requires, so it is
/// inserted first.
fn decode(signed: &[u8]) -> Option<TbsCertList> {
    let mut fields = Vec::<AnyRef<'_>>::from_der(signed).ok()?;
    if fields.first()?.tag() != Tag::Integer {
        fields.insert(0, AnyRef::new(Tag::Integer, &[0]).ok()?);
    }
    TbsCertList::from_der(&fields.to_der().ok()?).ok()
}

fn check_serial(certificate: &TbsCertificate, lists: &[&RevocationList]) -> Result<(), Error> {
    let serial = certificate.serial_number();
    if lists.iter().any(|list| list.serials.contains(serial.as_bytes())) {
        let owner = display_name(certificate.subject());
        let ca = display_name(certificate.issuer());
        // Print the serial number without colons, as in OpenSSL's index file.
        let serial = serial.to_string().replace(':', "");
        return Err(refusal(&format!(
            "the certificate of {owner} (serial {serial}) is revoked by the CA {ca}"
        )));
    }
    Ok(())
}

/// Fails unless at least one of the CA's `lists` has not expired.
fn check_current(ca: &Name, lists: &[&RevocationList], now: UnixTime) -> Result<(), Error> {
    if lists.iter().any(|list| list.next_update.is_none_or(|time| now.as_secs() < seconds(time))) {
        return Ok(());
    }
    let problem = if lists.is_empty() { "has signed no revocation list" } else { "has only an expired list" };
    Err(refusal(&format!(
        "the CA {} {problem} in {REVOCATION_LISTS}. Add its current list",
        display_name(ca)
    )))
}

fn seconds(time: Time) -> u64 {
    time.to_unix_duration().as_secs()
}

pub(crate) fn display_name(name: &Name) -> String {
    distinguished_name(name).chars().take(MAX_LOGGED_CHARS).collect()
}

#[cfg(test)]
mod tests;
