//! Tests of the authentication rule, for each kind of listener.

use ottla_config::{ConfigSources, FileText, load};

use super::*;

const CERTIFICATES: &str = "ssl.client.auth=required";

/// Returns a broker whose listeners for clients and for other brokers have these protocols.
pub(crate) fn broker(clients: &str, inner: &str, more: &str) -> BrokerConfig {
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required username=a password=b;";
    let text = format!(
        "node.id=1
         process.roles=broker
         controller.quorum.voters=2@localhost:1
         controller.listener.names=C
         listeners=CLIENTS://kafka:2,INNER://kafka:3
         inter.broker.listener.name=INNER
         listener.security.protocol.map=CLIENTS:{clients},INNER:{inner},C:PLAINTEXT
         sasl.enabled.mechanisms=PLAIN
         sasl.mechanism.inter.broker.protocol=PLAIN
         listener.name.clients.plain.sasl.jaas.config={module}
         listener.name.inner.plain.sasl.jaas.config={module}
         {more}"
    );
    let file = FileText { path: "server.properties", text: &text };
    load(&ConfigSources { file: Some(file), ..ConfigSources::default() }).expect("valid settings").broker
}

fn entrances(config: &BrokerConfig, named: Option<&str>) -> Result<Vec<AuthMethod>, String> {
    let login_listener = named.map(str::to_owned);
    Site { name: "web", has_tls: true, login_listener, ..Site::default() }.auth_methods(config, &Image::new())
}

fn password(listener: &str, needs_certificate: bool) -> Result<Vec<AuthMethod>, String> {
    Ok(vec![AuthMethod::Password { listener: listener.into(), needs_certificate }])
}

#[test]
fn is_open_only_when_there_is_neither_authentication_nor_an_acl() {
    assert_eq!(entrances(&broker("PLAINTEXT", "SSL", ""), None), Ok(vec![AuthMethod::Open]));
    let acls = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (inner, more) in [("PLAINTEXT", acls), ("SSL", CERTIFICATES), ("SASL_SSL", "")] {
        let why = entrances(&broker("PLAINTEXT", inner, more), None).expect_err("closed");
        assert!(why.contains("clients of CLIENTS do not authenticate"), "{why}");
        let remedy = if inner == "SASL_SSL" {
            "web.authentication.listener to INNER."
        } else {
            "add a listener with SASL."
        };
        assert!(why.ends_with(remedy), "{why}");
    }
}

#[test]
fn ignores_the_inner_listener_when_there_is_another() {
    assert_eq!(entrances(&broker("SASL_SSL", "SSL", CERTIFICATES), None), password("CLIENTS", false));
    assert_eq!(entrances(&broker("SSL", "SASL_SSL", CERTIFICATES), None), Ok(vec![AuthMethod::Certificate]));
}

#[test]
fn uses_only_one_listener_when_the_key_names_it() {
    assert_eq!(entrances(&broker("SASL_SSL", "SASL_SSL", ""), Some("inner")), password("INNER", false));
    assert_eq!(entrances(&broker("PLAINTEXT", "SASL_SSL", ""), Some("CLIENTS")), Ok(vec![AuthMethod::Open]));
    let why = entrances(&broker("PLAINTEXT", "PLAINTEXT", ""), Some("TYPO")).expect_err("closed");
    assert!(why.starts_with("This node has no listener TYPO."), "{why}");
}

#[test]
fn refuses_certificates_when_the_site_trusts_others() {
    let with = |key: &str| broker("SSL", "SSL", &format!("{CERTIFICATES}\nlistener.name.web.ssl.{key}"));
    assert_eq!(entrances(&with("keystore.location=own"), None), Ok(vec![AuthMethod::Certificate]));
    for key in ["truststore.location=other", "principal.mapping.rules=RULE:.*/root/"] {
        assert!(entrances(&with(key), None).expect_err(key).contains("has other TLS settings"));
    }
    let plain = Site { name: "web", ..Site::default() };
    let why = plain.auth_methods(&broker("SSL", "SSL", CERTIFICATES), &Image::new()).expect_err("closed");
    assert!(why.contains("Set ottla.web.ssl.enable=true"), "{why}");
}

#[test]
fn needs_password_and_certificate_when_clients_do() {
    let of_clients = format!("listener.name.clients.{CERTIFICATES}");
    entrances(&broker("SASL_SSL", "SSL", &of_clients), None).expect_err("the site asks for none");
    let of_both = format!("{of_clients}\nlistener.name.web.{CERTIFICATES}");
    assert_eq!(entrances(&broker("SASL_SSL", "SSL", &of_both), None), password("CLIENTS", true));
}
