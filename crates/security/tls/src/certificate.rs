//! Extracts names from X.509 certificates, and determines whether a certificate is a CA.

use std::fmt::Write as _;

use rustls::CertificateError;
use x509_cert::{
    Certificate,
    attr::AttributeTypeAndValue,
    certificate::Version,
    der::{Decode, Encode, Tag, Tagged},
    ext::pkix::{BasicConstraints, KeyUsage, SubjectAltName, name::GeneralName},
    name::Name,
};

/// The attributes that RFC 2253 writes with a keyword. All others are written with their OID.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The subject names of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateNames {
    /// Distinguished name, such as `CN=alice,O=Example`. Its format is that of Java's
    /// `X500Principal.getName`, because ACLs and the rules of `ssl.principal.mapping.rules` refer to it.
    pub subject: String,
    /// Common name, if there is one.
    pub common_name: Option<String>,
    /// Subject alternative names, each as its DER encoding.
    pub alternatives: Vec<Vec<u8>>,
    /// True if a subject alternative name is a DNS name, in which case the common name is not used as a host
    /// name. As in Java, IP addresses do not count.
    pub has_hosts: bool,
}

impl CertificateNames {
    /// Reads the names of a certificate in DER encoding. `None` if it is malformed.
    pub fn read(certificate: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(certificate).ok()?;
        let certificate = certificate.tbs_certificate();
        let names = certificate.get_extension::<SubjectAltName>().ok()?.map(|(_, names)| names.0);
        let names = names.unwrap_or_default();
        Some(Self {
            subject: distinguished_name(certificate.subject()),
            common_name: common_name(certificate.subject()),
            has_hosts: names.iter().any(|name| matches!(name, GeneralName::DnsName(_))),
            alternatives: names.iter().filter_map(|name| name.to_der().ok()).collect(),
        })
    }
}

/// True if a DER-encoded certificate may sign other certificates, and false if it is malformed. Certificates
/// before version 3 have no extension that says so, and count as CAs if they are self-issued, as old root
/// certificates are.
pub fn is_ca(certificate: &[u8]) -> bool {
    let Ok(certificate) = Certificate::from_der(certificate) else { return false };
    let certificate = certificate.tbs_certificate();
    if certificate.version() != Version::V3 {
        return certificate.issuer() == certificate.subject();
    }
    let constraints = certificate.get_extension::<BasicConstraints>();
    let usage = certificate.get_extension::<KeyUsage>();
    matches!(constraints, Ok(Some((_, constraints))) if constraints.ca)
        && usage.is_ok_and(|usage| usage.is_none_or(|(_, usage)| usage.key_cert_sign()))
}

/// Decodes a certificate in DER encoding.
pub(crate) fn parse(certificate: &[u8]) -> Result<Certificate, CertificateError> {
    Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)
}

/// Returns the last common name, which is the most specific one.
pub(crate) fn common_name(name: &Name) -> Option<String> {
    name.iter().filter(|attribute| attribute.oid.to_string() == KEYWORDS[0].0).last().and_then(text)
}

/// Formats a distinguished name according to RFC 2253, with the last component first.
pub(crate) fn distinguished_name(name: &Name) -> String {
    let parts: Vec<_> = name.iter_rdn().collect();
    let format = |part: &&x509_cert::name::RelativeDistinguishedName| {
        part.iter().map(attribute).collect::<Vec<_>>().join("+")
    };
    parts.iter().rev().map(format).collect::<Vec<_>>().join(",")
}

fn attribute(attribute: &AttributeTypeAndValue) -> String {
    let oid = attribute.oid.to_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| keyword);
    match (keyword, text(attribute)) {
        (Some(keyword), Some(text)) => format!("{keyword}={}", escape(&text)),
        _ => {
            let mut out = format!("{oid}=#");
            for byte in attribute.value.to_der().unwrap_or_default() {
                write!(out, "{byte:02x}").expect("a string takes all");
            }
            out
        }
    }
}

/// Returns the value of an attribute, or `None` if it is not a string.
pub(crate) fn text(attribute: &AttributeTypeAndValue) -> Option<String> {
    let bytes = attribute.value.value();
    match attribute.value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => String::from_utf8(bytes.to_vec()).ok(),
        // Java reads this type as ISO 8859-1.
        Tag::TeletexString => Some(bytes.iter().map(|byte| char::from(*byte)).collect()),
        Tag::BmpString => {
            let units: Vec<u16> = bytes.as_chunks().0.iter().map(|&pair| u16::from_be_bytes(pair)).collect();
            String::from_utf16(&units).ok()
        }
        _ => None,
    }
}

/// Escapes special characters, and leading and trailing spaces, with a backslash. NUL becomes `\00`.
fn escape(text: &str) -> String {
    let first = text.len() - text.trim_start_matches(' ').len();
    let last = text.trim_end_matches(' ').len();
    let mut out = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        if c == '\0' {
            out.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(c) || (c == ' ' && (at < first || at >= last)) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

#[cfg(test)]
mod tests {
    use base64::{Engine, engine::general_purpose::STANDARD};

    use super::*;

    /// Made by openssl.
    const CERTIFICATE: &str = "\
        MIIDLTCCAtKgAwIBAgIUPnuy34L5Gonvwsskk02Uw2nZ0jUwCgYIKoZIzj0EAwIwgdgxCzAJBgNVBAYTAkRFMQ8wDQYDVQQIDAZC\
        ZXJsaW4xDjAMBgNVBAcMBUvDtmxuMRgwFgYDVQQKDA9BLCBCK0M9IngiOyA8eT4xEjAQBgNVBAsMCSAgT3BzICMxIDEXMBUGCgmS\
        JomT8ixkARkWB2V4YW1wbGUxEjAQBgoJkiaJk/IsZAEBDAJ1MTEUMBIGCSqGSIb3DQEJARYFYUBiLmMxCzAJBgNVBAwMAkRyMRYw\
        CAYDVQQLDAFiMAoGA1UEAwwDYm9iMRIwEAYDVQQDDAkjQWwvaWNlPTEwIBcNMjYxMjIyMjExNjUwWhgPMjEyNjExMjgyMTE2NTBa\
        MIHYMQswCQYDVQQGEwJERTEPMA0GA1UECAwGQmVybGluMQ4wDAYDVQQHDAVLw7ZsbjEYMBYGA1UECgwPQSwgQitDPSJ4IjsgPHk+\
        MRIwEAYDVQQLDAkgIE9wcyAjMSAxFzAVBgoJkiaJk/IsZAEZFgdleGFtcGxlMRIwEAYKCZImiZPyLGQBAQwCdTExFDASBgkqhkiG\
        9w0BCQEWBWFAYi5jMQswCQYDVQQMDAJEcjEWMAgGA1UECwwBYjAKBgNVBAMMA2JvYjESMBAGA1UEAwwJI0FsL2ljZT0xMFkwEwYH\
        KoZIzj0CAQYIKoZIzj0DAQcDQgAEqNTQoZTyirS/3M8avspz9KZvH4aHlTnpS3gU2ld3rNpmvmmel+dMhHRpDgb5NQGK4sUhyTm7\
        hpdbKz5d6JZf0qN2MHQwHQYDVR0OBBYEFBbYlXpi4Mzl4D6gBEjwyMKGbxMwMB8GA1UdIwQYMBaAFBbYlXpi4Mzl4D6gBEjwyMKG\
        bxMwMA8GA1UdEwEB/wQFMAMBAf8wIQYDVR0RBBowGIIJYS5leGFtcGxlhwQKAAAHgQV4QHkuejAKBggqhkjOPQQDAgNJADBGAiEA\
        lzK8RBv5gVZRgKgLxB3d2zgQ40WIWvMg2mY5bwp1iR0CIQDy6/SJBrHL64E4DVofJDKNUFCeynT7r+7f4o4DSOlwAQ==";

    #[test]
    fn writes_names_as_java_does() {
        let certificate = STANDARD.decode(CERTIFICATE).expect("base64");
        let names = CertificateNames::read(&certificate).expect("a certificate");
        // The output of `X500Principal.getName()`.
        assert_eq!(
            names.subject,
            "CN=\\#Al/ice\\=1,OU=b+CN=bob,2.5.4.12=#0c024472,1.2.840.113549.1.9.1=#16056140622e63,UID=u1,\
             DC=example,OU=\\ \\ Ops \\#1\\ ,O=A\\, B\\+C\\=\\\"x\\\"\\; \\<y\\>,L=K\u{f6}ln,ST=Berlin,C=DE"
        );
        assert_eq!(names.common_name.as_deref(), Some("#Al/ice=1"));
        assert_eq!((names.alternatives.len(), names.has_hosts), (3, true));
        for end in 0..certificate.len() {
            assert_eq!(CertificateNames::read(&certificate[..end]), None);
        }
    }

    /// Returns the names of `CERTIFICATE` after replacing the last `old` by `new`, which has the same length.
    fn changed(old: &[u8], new: &[u8]) -> CertificateNames {
        let mut certificate = STANDARD.decode(CERTIFICATE).expect("base64");
        let at = certificate.windows(old.len()).rposition(|bytes| bytes == old).expect("present");
        certificate[at..at + old.len()].copy_from_slice(new);
        CertificateNames::read(&certificate).expect("a certificate")
    }

    #[test]
    fn escapes_nul_when_the_subject_has_it() {
        let subject = changed(b"Berlin", b"Ber\0in").subject;
        assert!(subject.ends_with(",ST=Ber\\00in,C=DE"), "{subject}");
    }

    #[test]
    fn has_no_hosts_when_only_an_address_is_named() {
        // The host name becomes an email address. The IP address stays.
        let names = changed(b"\x82\x09a.example", b"\x81\x09a@example");
        assert_eq!((names.alternatives.len(), names.has_hosts), (3, false));
    }

    /// Made by openssl. They differ in their extensions, versions and issuers.
    const CAS: [(&str, bool, &str); 7] = [
        (
            "cA=true, keyCertSign",
            true,
            "MIH7MIGuoAMCAQICFEPLfAVNUQvUskl+jex8AL1Odn40MAUGAytlcDAMMQowCAYDVQQDDAFhMCAXDTI2MTIyMjIyMjQwMloYDzIxMjYxMTI4\
             MjIyNDAyWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAAiDG67DoFZ2wCV9x3DTwfgewP/v9Az5ckz2DTCzn9AyjIDAeMA8GA1UdEwEB/wQF\
             MAMBAf8wCwYDVR0PBAQDAgIEMAUGAytlcANBAOjfLoFEoKvD7/bWMZ1xPWiIV4BGFZRcZ3SpXLEIQhu8Tq3VonMoyhIszSuuJdAX/0EEq383\
             WYuksLQiRgiSPw0=",
        ),
        (
            "cA=true, digitalSignature",
            false,
            "MIH7MIGuoAMCAQICFB2655DptCI37RzaBdONHU0wiepQMAUGAytlcDAMMQowCAYDVQQDDAFhMCAXDTI2MTIyMjIyMjQwMloYDzIxMjYxMTI4\
             MjIyNDAyWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAAiDG67DoFZ2wCV9x3DTwfgewP/v9Az5ckz2DTCzn9AyjIDAeMA8GA1UdEwEB/wQF\
             MAMBAf8wCwYDVR0PBAQDAgeAMAUGAytlcANBAAei2GYeqOvXmwH0kAbplB+TTpGuVwKzX2gSbqBB9hgozL7VSxgsmevmrgwwum6MYisxg1wD\
             7RSph5AMKWP/aAs=",
        ),
        (
            "cA=true",
            true,
            "MIHuMIGhoAMCAQICFEsv7PUrF8ndg0VrY/9IGvWw5ri9MAUGAytlcDAMMQowCAYDVQQDDAFhMCAXDTI2MTIyMjIyMjQwMloYDzIxMjYxMTI4\
             MjIyNDAyWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAAiDG67DoFZ2wCV9x3DTwfgewP/v9Az5ckz2DTCzn9AyjEzARMA8GA1UdEwEB/wQF\
             MAMBAf8wBQYDK2VwA0EApL0ROC3V/M1sJ1X7LFQPb8TDRABzc2vlEchfSEvNqv+S4d0aBU9seiXiaj+9fXbhjeF9zWsW6x2rhnBuco8vCg==",
        ),
        (
            "keyCertSign",
            false,
            "MIHqMIGdoAMCAQICFCH7hNP9CT1h3gR3P0o8LrHpYQFNMAUGAytlcDAMMQowCAYDVQQDDAFhMCAXDTI2MTIyMjIyMjQwMloYDzIxMjYxMTI4\
             MjIyNDAyWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAAiDG67DoFZ2wCV9x3DTwfgewP/v9Az5ckz2DTCzn9AyjDzANMAsGA1UdDwQEAwIC\
             BDAFBgMrZXADQQCgkHiTmoC17xNzI47qGfWnWuvujlJLuR3QzgancyXjA0LEUsytyIDXmnOt6ooMIq/dN7bV//opFOZagAfHzv0K",
        ),
        (
            "cA=false",
            false,
            "MIHoMIGboAMCAQICFHHNuSdkHk1q9S8qbVjAKBwFR7k7MAUGAytlcDAMMQowCAYDVQQDDAFhMCAXDTI2MTIyMjIyMjQwMloYDzIxMjYxMTI4\
             MjIyNDAyWjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAAiDG67DoFZ2wCV9x3DTwfgewP/v9Az5ckz2DTCzn9AyjDTALMAkGA1UdEwQCMAAw\
             BQYDK2VwA0EAMYJrmVw5gIM3MwI7qlKbytpRuj1E/bQwjXZZtRcnaNO7pwaQTQgkTWKo4GK/hBiNr4kp++zAMh2irikiOg7FBQ==",
        ),
        (
            "version 1",
            true,
            "MIHUMIGHAhQ+I5Pg4iyX4z87DmZZRDGXjSWBvjAFBgMrZXAwDDEKMAgGA1UEAwwBYTAgFw0yNjEyMjIyMjI0MDJaGA8yMTI2MTEyODIyMjQw\
             MlowDDEKMAgGA1UEAwwBYTAqMAUGAytlcAMhAAIgxuuw6BWdsAlfcdw08H4HsD/7/QM+XJM9g0ws5/QMMAUGAytlcANBAKj7ALylvL8EHh6Y\
             Sqgfu9glAD14jOAA4h+l08YaZVHQYVpqvn3wSThvx/y4FStXXtQoUKMAQVJo75+xarLk2gY=",
        ),
        (
            "version 1, signed by another one",
            false,
            "MIHUMIGHAhQdUyXvAwMoivfl5EQnitoL13BhZDAFBgMrZXAwDDEKMAgGA1UEAwwBYTAgFw0yNjEyMjUxODMxMzVaGA8yMTI2MTIwMTE4MzEz\
             NVowDDEKMAgGA1UEAwwBYjAqMAUGAytlcAMhAMvn+TherA3TbnbtTnf3kBKgQgAeI/yK63huExIlTZrTMAUGAytlcANBAMehXhFuFKbZK+GN\
             9osh572xw5TdPlmsezKsQ1Om4jH95TD2DiU8atQiMLxmrF1kj97Dfg67C/8punbDo/XkKg0=",
        ),
    ];

    #[test]
    fn knows_certificates_that_may_sign_others() {
        for (extensions, expected, certificate) in CAS {
            let certificate = STANDARD.decode(certificate).expect("base64");
            assert_eq!(is_ca(&certificate), expected, "{extensions}");
            assert!(!is_ca(&certificate[1..]));
        }
    }
}
