//! Unusual certificates of clients and nodes. `tests/certificates/unusual/create` shows their extensions.

use std::sync::Arc;

use ottla_types::TlsConfig;
use rustls::pki_types::ServerName;

use crate::tests::*;

/// Verifies a chain in the year 2050, both as a client's chain and as a node's.
fn verify(name: &str, trusted: &str) -> [Result<(), String>; 2] {
    let settings = trusting(&format!("unusual/{trusted}.pem"));
    let chain = certificates(&format!("unusual/{name}.pem"));
    verify_at(&settings, &Arc::default(), &chain, "localhost", 2050)
}

/// compat-tests presents the same chains to Kafka.
#[test]
fn decides_each_prepared_chain_and_names_the_cause() {
    let settings = trusting("cases/trusted.pem");
    let all = prepared();
    let mut wrong = Vec::new();
    assert!(all.len() > 150);
    for ChainCase { name, results, chain } in all {
        let found = verify_at(&settings, &Arc::default(), &chain, "localhost", 2050);
        for (expected, found) in results.iter().zip(found) {
            let found = found.err().unwrap_or("accepted".into());
            if !found.contains(expected.as_str()) {
                wrong.push(format!("{name}: {found}, instead of {expected}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn checks_identity_providers_with_the_rules_of_rustls() {
    let accepts = |name: &str, checks_host_names: bool| {
        let trust_store = store("PEM", "cases/trusted.pem", None);
        let verifier = usable(TlsConfig { trust_store, checks_host_names, ..config("server.pem") })
            .identity_provider_verifier();
        let chain = prepared_chain(name);
        let host = ServerName::try_from("localhost").expect("a host");
        verifier.verify_server_cert(&chain[0], &chain[1..], &host, &[], in_year(2050)).is_ok()
    };
    for name in ["usual", "issuer", "trusted"] {
        assert!(accepts(name, true), "{name}");
    }
    for name in ["CA flag", "critical policy", "version 1", "expired", "forged, usual: false root"] {
        assert!(!accepts(name, false), "{name}");
    }
    for name in ["host: in CN", "host: another one", "trusted, for another host"] {
        assert!(!accepts(name, true) && accepts(name, false), "{name}");
    }
}

#[test]
fn refuses_old_certificates_that_are_corrupt_or_expired() {
    let clients = trusting("ca.pem").client_verifier(&Arc::default()).expect("roots");
    let valid = certificates("version1.pem").remove(0);
    clients.verify_client_cert(&valid, &[], in_year(2050)).expect("signed by the CA");
    for year in [2000, 2200] {
        clients.verify_client_cert(&valid, &[], in_year(year)).expect_err("not valid at that time");
    }
    for byte in 0..valid.len() {
        let mut corrupted = valid.to_vec();
        corrupted[byte] ^= 1;
        clients.verify_client_cert(&corrupted.into(), &[], in_year(2050)).expect_err("damaged");
    }
}

/// Java's clients send their certificate only if the server names it or its issuer.
#[test]
fn names_trusted_certificate_when_it_is_no_ca() {
    let clients = trusting("friend.pem").client_verifier(&Arc::default()).expect("a certificate");
    assert_eq!(clients.root_hint_subjects().len(), 1);
}

#[test]
fn refuses_chain_when_an_issuer_may_not_sign() {
    assert_eq!(verify("via-signer", "ca"), [Ok(()), Ok(())]);
    for result in verify("via-no-signer", "ca") {
        assert_refused(&result, "keyCertSign");
    }
}

#[test]
fn refuses_client_when_its_usage_is_another_one() {
    for (name, cause) in
        [("encipher", "digitalSignature"), ("netscape-server", "nsCertType"), ("server-only", "clientAuth")]
    {
        assert_refused(&verify(name, "ca")[0], cause);
        // Java does not check the usage of a certificate that is in the trust store.
        assert_eq!(verify(name, name)[0], Ok(()), "{name}");
    }
}

#[test]
fn refuses_node_when_its_chain_is_not_for_servers() {
    assert_eq!(verify("server-only", "ca")[1], Ok(()));
    for name in ["client-only", "via-mail"] {
        assert_refused(&verify(name, "ca")[1], "serverAuth");
    }
}

#[test]
fn accepts_extended_key_usages_that_java_accepts() {
    for name in ["any-usage", "via-servers"] {
        assert_eq!(verify(name, "ca"), [Ok(()), Ok(())], "{name}");
        for result in verify(name, "ca-flag") {
            assert_refused(&result, "UnknownIssuer");
        }
    }
}

#[test]
fn accepts_ca_flags_policies_and_sha512() {
    for name in ["ca-flag", "policy", "sha512"] {
        assert_eq!(verify(name, "ca"), [Ok(()), Ok(())], "{name}");
    }
}

#[test]
fn names_the_cause_when_a_certificate_is_not_supported() {
    for (name, cause) in [("via-directory", "dirName"), ("rsa1024", "2048 bits")] {
        for result in verify(name, "ca") {
            assert_refused(&result, cause);
        }
    }
}
