//! Fuzzes the settings and names that determine a client's identity. The first byte selects the kind of
//! input: JAAS login modules, JAAS files, principal mapping rules, or certificates.

#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_config::{SaslCredentials, parse_login_file};
use ottla_security_core::{KerberosNameRules, PrincipalRules};
use ottla_tls::{CertificateNames, is_ca};

/// Distinguished names of clients.
const NAMES: [&str; 4] = ["", "CN=ann", "CN=ann\\,b,OU=Users+O=x,C=DE", "O=\u{e4}\u{1f600},CN="];

fuzz_target!(|data: &[u8]| {
    let [kind, rest @ ..] = data else { return };
    let text = String::from_utf8_lossy(rest);
    match kind % 4 {
        0 => {
            let mechanism = ["PLAIN", "SCRAM-SHA-256", "OAUTHBEARER", "GSSAPI"][text.len() % 4];
            drop(SaslCredentials::of_client(&|key| match key {
                "sasl.mechanism" => Some(mechanism.into()),
                "sasl.jaas.config" => Some(text.clone().into_owned()),
                _ => None,
            }));
        }
        1 => drop(parse_login_file(&text)),
        2 => {
            if let Ok(rules) = KerberosNameRules::parse(&[text.clone().into_owned()]) {
                ["ann@A", "ann/host@A", "@", "a/b/c@A"].iter().for_each(|name| drop(rules.user(name, "A")));
            }
            let Ok(rules) = PrincipalRules::parse(&text) else { return };
            NAMES.iter().for_each(|name| drop(rules.user(name)));
        }
        _ => {
            if let Some(names) = CertificateNames::read(rest) {
                assert!(names.common_name.is_none() || !names.subject.is_empty());
            }
            let _ = is_ca(rest);
        }
    }
});
