//! Unusual key stores. Most have the key of `server.pem`.

use super::*;
use crate::tests::{config, read_file, store, usable};

fn settings(format: &str, name: &str, password: Option<&str>, key_password: Option<&str>) -> TlsConfig {
    let store = store(format, &format!("unusual/{name}"), password);
    let key_password = key_password.map(Into::into);
    TlsConfig { key_store: store.clone(), trust_store: store, key_password, ..config("server.pem") }
}

#[track_caller]
fn assert_has_the_key(settings: &TlsConfig) {
    let found = identities(settings, &read_file).expect("a key");
    let expected = identities(&config("server.pem"), &read_file);
    assert_eq!(found[0].chain[0], expected.expect("a key")[0].chain[0]);
    // This checks that the key belongs to the certificate.
    usable(settings.clone());
}

#[track_caller]
fn assert_refused(settings: &TlsConfig, cause: &str) {
    let SettingsError(why) = identities(settings, &read_file).err().expect(cause);
    assert!(why.contains(cause), "{why}");
}

#[test]
fn decrypts_pem_keys_of_old_schemes() {
    for scheme in ["sha1-3des", "sha1-rc2-128", "sha1-rc2-40", "md5-des"] {
        let with = |password| settings("PEM", &format!("pbe-{scheme}.pem"), None, Some(password));
        assert_has_the_key(&with("secret"));
        assert_refused(&with("wrong"), "the password is wrong. Correct ssl.key.password");
    }
}

#[test]
fn reads_pkcs12_when_the_password_is_empty() {
    assert_has_the_key(&settings("PKCS12", "empty-password.p12", Some(""), None));
}

#[test]
fn reads_pkcs12_when_the_key_has_its_own_password() {
    let with = |password, key_password| settings("PKCS12", "key-password.p12", Some(password), key_password);
    assert_has_the_key(&with("secret", Some("other1")));
    assert_refused(&with("wrong", Some("other1")), "Correct ssl.keystore.password");
    for key_password in [None, Some("wrong")] {
        assert_refused(&with("secret", key_password), "Correct ssl.key.password");
    }
}

#[test]
fn finds_the_issuer_when_two_cas_have_its_name() {
    let found =
        identities(&settings("PKCS12", "same-name.p12", Some("secret"), None), &read_file).expect("a key");
    let expected =
        trusted(&settings("PEM", "same-name.pem", None, None), &read_file).expect("the true chain");
    assert_eq!(found[0].chain, expected);
}

#[test]
fn reads_jceks_as_key_store_and_trust_store() {
    let with = |key_password| settings("JCEKS", "server.jceks", Some("secret"), key_password);
    assert_has_the_key(&with(None));
    assert_refused(&with(Some("wrong")), "Correct ssl.key.password");
}

#[test]
fn names_the_command_that_converts_an_unsupported_store() {
    assert_refused(&settings("JCEKS", "secret-key.jceks", Some("secret"), None), "keytool -importkeystore");
    assert_refused(&settings("PEM", "pbe-sha1-rc4-128.pem", None, Some("secret")), "-v2 aes-256-cbc");
}
