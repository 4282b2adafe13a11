//! Tests of chains that plain rustls refuses, and of forgeries of them. The script
//! `tests/certificates/chains/create` shows their extensions.

use std::sync::Arc;

use super::{signatures::MAX_SLOW_SIGNATURES, *};
use crate::{
    CertificateNames, Settings,
    tests::{assert_refused, certificates, in_year, provider, trusting, verify_at},
};

const FAMILIES: [&str; 5] = ["ca-flag", "policy", "sha512", "p521", "pss"];

fn read(file: &str) -> Vec<CertificateDer<'static>> {
    certificates(&format!("chains/{file}.pem"))
}

fn named(file: &str, name: &str) -> CertificateDer<'static> {
    let fits = |one: &CertificateDer<'_>| {
        CertificateNames::read(one).expect("names").subject == format!("CN={name}")
    };
    read(file).into_iter().find(fits).expect(name)
}

/// Returns settings that trust the root of a family.
fn trust(family: &str) -> Settings {
    trusting(&format!("chains/{family}-ca.pem"))
}

/// A chain that a peer sends, and the situation in which it is checked.
struct Case {
    trust: Settings,
    own: CertificateDer<'static>,
    others: Vec<CertificateDer<'static>>,
    year: u64,
    host: &'static str,
}

impl Case {
    fn new(family: &str, name: &str) -> Self {
        Self {
            trust: trust(family),
            own: named(family, name),
            others: read(family),
            year: 2050,
            host: "localhost",
        }
    }

    /// Verifies the chain twice: as a client's chain, and as a node's.
    fn verify(&self) -> [Result<(), String>; 2] {
        let chain: Vec<_> = [&self.own].into_iter().chain(&self.others).cloned().collect();
        verify_at(&self.trust, &Arc::default(), &chain, self.host, self.year)
    }

    #[track_caller]
    fn assert_refused(&self, cause: &str) {
        for result in self.verify() {
            assert_refused(&result, cause);
        }
    }
}

/// Returns a copy with a bit flipped in the last byte, which belongs to the signature.
fn with_wrong_signature(certificate: &[u8]) -> CertificateDer<'static> {
    let mut copy = certificate.to_vec();
    *copy.last_mut().expect("a signature") ^= 1;
    copy.into()
}

/// Verifies `shown` against a self-signed root, bypassing the special rule for certificates that are
/// themselves in the trust store.
fn verify_with(root: &CertificateDer<'_>, shown: &CertificateDer<'_>, role: PeerRole) -> Result<(), String> {
    let trust =
        TrustStore::new(vec![root.clone().into_owned()], provider().signature_verification_algorithms);
    let shown = Chain { role, end_entity: shown, intermediates: &[], now: in_year(2050) };
    let result = chain::verify(&shown, &trust, &RevocationLists::default());
    result.map(drop).map_err(|error| error.to_string())
}

#[test]
fn refuses_chain_when_a_signature_is_wrong() {
    for family in FAMILIES {
        let good = || Case::new(family, "good");
        Case { own: with_wrong_signature(&good().own), ..good() }.assert_refused("is wrong");
        Case { others: vec![with_wrong_signature(&named(family, "issuer"))], ..good() }
            .assert_refused("is wrong");
        let mut renamed = good().own.to_vec();
        let name = renamed.windows(4).position(|part| part == b"good").expect("the name");
        renamed[name] = b'm';
        Case { own: renamed.into(), ..good() }.assert_refused("is wrong");
    }
}

/// The genuine certificate is also in the chain, so its valid signature is available to the verifier.
#[test]
fn refuses_chain_when_the_peer_has_changed_a_flag() {
    for family in ["ca-flag", "policy"] {
        let good = Case::new(family, "good");
        Case { own: AdaptedCertificate::end_entity(&good.own).copy, ..good }.assert_refused("is wrong");
    }
}

/// All three certificates have `CN=localhost` and no alternative names.
#[test]
fn refuses_common_name_when_a_name_constraint_forbids_it() {
    let [free, via_issuer, via_root, issuer] = read("common-name").try_into().expect("four certificates");
    let verify = |own| {
        let others = vec![issuer.clone()];
        Case { trust: trust("common-name"), own, others, year: 2050, host: "localhost" }.verify()
    };
    assert_eq!(verify(free), [Ok(()), Ok(())]);
    for result in verify(via_issuer) {
        assert_refused(&result, "forbids its common name");
    }
    // As in Java, the constraints of a trusted certificate do not cover a client's subject.
    let [client, node] = verify(via_root);
    assert_eq!(client, Ok(()));
    assert_refused(&node, "forbids its common name");
}

#[test]
fn refuses_chain_when_it_is_not_valid_now() {
    for family in FAMILIES {
        Case { year: 2200, ..Case::new(family, "good") }.assert_refused("expired");
        Case { year: 2000, ..Case::new(family, "good") }.assert_refused("not valid yet");
    }
}

#[test]
fn refuses_node_when_its_name_is_another_one() {
    for family in FAMILIES {
        let [client, node] = Case { host: "good", ..Case::new(family, "good") }.verify();
        assert_eq!(client, Ok(()), "{family}");
        assert_refused(&node, "not valid for name");
    }
}

#[test]
fn refuses_chain_when_its_root_is_not_trusted() {
    for family in FAMILIES {
        let good = || Case::new(family, "good");
        Case { others: Vec::new(), ..good() }.assert_refused("UnknownIssuer");
        // All roots have the same name.
        let stranger = trust(if family == "policy" { "ca-flag" } else { "policy" });
        let others = [read(family), read(&format!("{family}-ca"))].concat();
        Case { trust: stranger, others, ..good() }.assert_refused("signature");
    }
}

#[test]
fn refuses_chain_when_an_extension_forbids_it() {
    for family in FAMILIES {
        for (name, cause) in [
            ("via-no-ca", "may not sign"),
            ("via-no-signer", "may not sign"),
            ("via-elsewhere", "name constraint"),
            ("via-too-deep", "pathlen"),
            ("mail", "extended key usage"),
            ("unknown", "critical extension"),
        ] {
            Case { own: named(&format!("{family}-refused"), name), ..Case::new(family, "good") }
                .assert_refused(cause);
        }
    }
}

#[test]
fn verifies_each_signature_that_ring_lacks() {
    for one in read("signatures") {
        assert_eq!(verify_with(&one, &one, PeerRole::Client), Ok(()), "{:?}", CertificateNames::read(&one));
        assert_refused(&verify_with(&one, &with_wrong_signature(&one), PeerRole::Client), "is wrong");
    }
}

#[test]
fn refuses_weak_signatures_and_further_conditions() {
    for (name, cause) in [
        ("sha1", "SHA-1"),
        ("short", "an issuer has an RSA key of fewer than 2048 bits"),
        ("only-issuer", "digitalSignature"),
        ("qualifier", "critical extension"),
        ("explicit", "critical extension"),
    ] {
        let one = named("refused", name);
        for owner in [PeerRole::Client, PeerRole::Server] {
            assert_refused(&verify_with(&one, &one, owner), cause);
        }
    }
}

#[test]
fn gives_up_when_a_chain_needs_many_slow_signatures() {
    let after_forgeries = |family, count| {
        let issuer = named(family, "issuer");
        let others = [vec![with_wrong_signature(&issuer); count], vec![issuer]].concat();
        Case { others, ..Case::new(family, "good") }
    };
    // The genuine chain needs two signature checks.
    assert_eq!(after_forgeries("sha512", MAX_SLOW_SIGNATURES - 2).verify(), [Ok(()), Ok(())]);
    after_forgeries("sha512", MAX_SLOW_SIGNATURES - 1).assert_refused("too many checks");
    assert_eq!(after_forgeries("policy", MAX_SLOW_SIGNATURES - 1).verify(), [Ok(()), Ok(())]);
}

#[test]
fn refuses_a_chain_when_it_has_too_many_certificates() {
    let with_unused = |count| {
        let mut case = Case::new("policy", "good");
        case.others = [vec![named("policy", "issuer")], vec![CertificateDer::from(vec![]); count]].concat();
        case
    };
    assert_eq!(with_unused(MAX_CHAIN - 2).verify(), [Ok(()), Ok(())]);
    with_unused(MAX_CHAIN - 1).assert_refused("more than 10 certificates");
}

#[test]
fn gives_up_when_many_cas_have_the_same_name() {
    // Each copy of the root has a different key, and is a candidate issuer of every other copy.
    let root = read("sha512-ca").remove(0);
    let key = crate::signed::PublicKey::of(&root).expect("a key").bits;
    let at = root.windows(key.len()).position(|bytes| bytes == &key[..]).expect("the key") + key.len() - 1;
    let with_key = |byte: u8| {
        let mut copy = root.to_vec();
        copy[at] ^= byte;
        CertificateDer::from(copy)
    };
    let others = (1..9).map(with_key).chain([named("sha512", "issuer")]).collect();
    Case { others, trust: trusting("ca.pem"), ..Case::new("sha512", "good") }
        .assert_refused("too many checks");
}

#[test]
fn changes_only_the_flag_when_a_certificate_is_corrupt() {
    for family in ["ca-flag", "policy"] {
        let good = named(family, "good");
        for (position, byte) in
            (0..good.len()).flat_map(|position| [0, 1, 0x30, 0xff].map(|byte| (position, byte)))
        {
            let mut corrupted = good.to_vec();
            corrupted[position] = byte;
            let copy = AdaptedCertificate::end_entity(&corrupted).copy;
            let changes: Vec<_> = corrupted.iter().zip(copy.iter()).filter(|(old, new)| old != new).collect();
            assert!(matches!(changes[..], [] | [(0xff, 0)]), "{family} {position}");
        }
    }
}
