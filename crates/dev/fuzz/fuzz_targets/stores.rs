//! Fuzzes key stores, trust stores and revocation lists. The first byte selects the format: inline PEM text,
//! or a PEM, PKCS12 or JKS file with the password `secret`. If the first byte is 128 or more, the file
//! contains revocation lists.

#![no_main]

use std::{env::temp_dir, fs, process};

use libfuzzer_sys::fuzz_target;
use ottla_config::{KeyStoreConfig, TlsConfig};
use ottla_net::Tls;

fuzz_target!(|data: &[u8]| {
    let [kind, rest @ ..] = data else { return };
    let secret = || Some("secret".to_owned());
    let mut config = TlsConfig::default();
    let mut store = KeyStoreConfig::default();
    config.protocols = vec!["TLSv1.3".into()];
    config.key_password = secret();
    let path = temp_dir().join(format!("ottla-fuzz-{}", process::id()));
    if *kind >= 128 {
        fs::write(&path, rest).expect("a writable directory");
        config.revocation_lists = vec![path.to_str().expect("a text").to_owned()];
        store.format = "PEM".into();
        store.location = Some(format!(
            "{}/../../security/tls/tests/certificates/cases/good.pem",
            env!("CARGO_MANIFEST_DIR")
        ));
    } else if kind % 3 == 0 {
        let text = String::from_utf8_lossy(rest).into_owned();
        store.format = "PEM".into();
        store.certificates = Some(text.clone());
        config.key = Some(text);
    } else {
        fs::write(&path, rest).expect("a writable directory");
        store.format = if kind % 3 == 1 { "PEM" } else { "JKS" }.into();
        store.password = if kind % 3 == 2 { secret() } else { None };
        store.location = Some(path.to_str().expect("a text").to_owned());
    }
    config.key_store = store.clone();
    config.trust_store = store;
    let _ = Tls::new("FUZZ", config, true);
    let _ = fs::remove_file(path);
});
