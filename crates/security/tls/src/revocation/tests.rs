//! Tests revocation on each code path of the verifier. `tests/certificates/cases/create` generates the lists.

use std::sync::Arc;

use super::*;
use crate::tests::{assert_refused, config, prepared, prepared_chain, read_file, trusting, verify_at};

fn with_files(names: &[&str]) -> TlsConfig {
    let revocation_lists = names.iter().map(|name| format!("cases/{name}")).collect();
    TlsConfig { revocation_lists, ..config("server.pem") }
}

fn read(config: &TlsConfig, files: ReadFile<'_>) -> Result<RevocationLists, String> {
    trusting("cases/trusted.pem").read_lists(config, files).map_err(|error| error.to_string())
}

/// Verifies a prepared chain in the year 2050, once as a client's chain and once as a node's.
fn verify(name: &str, files: &[&str]) -> [Result<(), String>; 2] {
    let lists = Arc::new(read(&with_files(files), &read_file).expect("usable lists"));
    verify_at(&trusting("cases/trusted.pem"), &lists, &prepared_chain(name), "localhost", 2050)
}

#[track_caller]
fn assert_both_refused(name: &str, files: &[&str], cause: &str) {
    for result in verify(name, files) {
        assert_refused(&result, cause);
    }
}

#[test]
fn refuses_each_kind_of_chain_when_it_is_revoked() {
    let settings = trusting("cases/trusted.pem");
    let lists = Arc::new(read(&with_files(&["current.crl"]), &read_file).expect("usable lists"));
    let listed: Vec<_> = prepared().into_iter().filter(|one| one.name.starts_with("listed")).collect();
    assert_eq!(listed.len(), 12);
    for one in listed {
        for result in verify_at(&settings, &lists, &one.chain, "localhost", 2050) {
            match result {
                Ok(()) => assert!(one.name.contains("good"), "{}", one.name),
                Err(why) => {
                    assert!(one.name.contains("revoked") && why.contains("is revoked"), "{}: {why}", one.name)
                }
            }
        }
    }
}

#[test]
fn reads_der_and_version_1_and_several_files() {
    for files in [&["der.crl"][..], &["version1.crl"], &["empty.crl", "der.crl"], &["expired.crl", "der.crl"]]
    {
        assert_eq!(verify("listed, good: usual", files), [Ok(()), Ok(())], "{files:?}");
        assert_both_refused("listed, revoked: usual", files, "is revoked");
    }
}

#[test]
fn refuses_chain_when_a_ca_has_signed_no_list() {
    for name in ["usual", "CA flag", "version 1"] {
        assert_both_refused(name, &["current.crl"], "CN=Cases Root has signed no revocation list");
    }
    // These lists have the name of the CA, but another key has signed them.
    assert_both_refused("renewed root", &["current.crl"], "CN=Lists Root has signed no");
    assert_both_refused("listed, good: SPIFFE", &["forged-issuer.crl"], "CN=issuer has signed no");
    assert_eq!(verify("trusted", &["current.crl"]), [Ok(()), Ok(())]);
}

#[test]
fn refuses_chain_when_its_list_has_expired() {
    for kind in ["usual", "CA flag", "version 1"] {
        assert_both_refused(&format!("listed, good: {kind}"), &["expired.crl"], "has only an expired list");
    }
    let lists = read(&with_files(&["current.crl", "expired.crl"]), &read_file).expect("usable lists");
    // The first second of the year 2021.
    assert_eq!(lists.next_update(), Some(1_609_459_200));
}

#[test]
fn names_the_file_when_it_is_unusable() {
    for (name, cause) in [
        ("missing.crl", "cannot be read"),
        ("trusted.pem", "it has no revocation list"),
        ("forged.crl", "CN=Lists Root whose signature is wrong"),
        ("delta.crl", "delta list"),
        ("partial.crl", "issuingDistributionPoint"),
    ] {
        let why = read(&with_files(&["empty.crl", name]), &read_file).expect_err(name);
        assert!(why.starts_with(&format!("cases/{name} ")) && why.contains(cause), "{why}");
    }
}

#[test]
fn refuses_file_when_its_end_is_missing() {
    let settings = trusting("cases/trusted.pem");
    let config = with_files(&["any"]);
    for name in ["cases/der.crl", "cases/empty.crl"] {
        let whole = read_file(name).expect("a file");
        // The last byte of PEM is a line break.
        for end in 0..whole.len() - 1 {
            assert!(settings.read_lists(&config, &|_| Ok(whole[..end].to_vec())).is_err(), "{name} {end}");
        }
    }
}

#[test]
fn needs_a_file_when_javas_option_demands_lists() {
    let demanding = |names: &[&str]| TlsConfig { demands_revocation_lists: true, ..with_files(names) };
    let why = read(&demanding(&[]), &read_file).expect_err("no lists");
    assert!(why.ends_with("Set ottla.ssl.crl.location"), "{why}");
    assert!(!read(&demanding(&["empty.crl"]), &read_file).expect("a list").is_empty());
}
