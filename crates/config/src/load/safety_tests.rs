//! Tests of settings that must not be ignored silently.

use super::*;
use crate::{
    Overrides, SaslCredentials, SecurityProtocol, TokenSource, inherited_refusals, validate_topic_overrides,
};

const BASE: &str = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
                    listeners=IN://:9092,CONTROLLER://:9093\ninter.broker.listener.name=IN\n\
                    listener.security.protocol.map=IN:SSL,CONTROLLER:PLAINTEXT\n";
const UNSIGNED: &str = "listener.security.protocol.map=IN:SASL_SSL,CONTROLLER:PLAINTEXT\n\
    sasl.enabled.mechanisms=OAUTHBEARER\nsasl.mechanism.inter.broker.protocol=OAUTHBEARER\n\
    listener.name.in.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule \
    required unsecuredLoginStringClaim_sub=\"a\" clientId=\"a\" clientSecret=\"b\";\n\
    sasl.oauthbearer.jwks.endpoint.url=https://a/keys\nsasl.oauthbearer.token.endpoint.url=https://a/token\n\
    sasl.oauthbearer.expected.issuer=a\nsasl.oauthbearer.expected.audience=b\n";
const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";

fn signed() -> String {
    format!(
        "{UNSIGNED}listener.name.in.oauthbearer.sasl.server.callback.handler.class={OAUTH}ValidatorCallbackHandler\n\
         listener.name.in.oauthbearer.sasl.login.callback.handler.class={OAUTH}LoginCallbackHandler\n"
    )
}

fn start(text: &str, variables: &[(&str, &str)]) -> Result<LoadedConfig, String> {
    let text = format!("{BASE}{text}");
    let environment: Vec<_> = variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    let file = Some(FileText { path: "f", text: &text });
    load(&ConfigSources { file, environment: &environment, ..ConfigSources::default() })
        .map_err(|errors| errors.to_string())
}

fn with_options(text: &str, options: &str) -> Result<LoadedConfig, String> {
    start(text, &[("KAFKA_OPTS", options)])
}

#[test]
fn refuses_java_options_that_restrict_something() {
    for option in [
        "\"-Djava.security.properties==/hunter2\"",
        "-Djava.security.krb5.realm=hunter2",
        "-XX:VMOptionsFile=/hunter2",
        "@/hunter2",
    ] {
        for variable in ["KAFKA_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS", "JAVA_TOOL_OPTIONS", "EXTRA_ARGS"] {
            let refused = start("", &[(variable, &format!("-Xmx1g {option}"))]).map(drop).expect_err(option);
            assert!(refused.starts_with(&format!("environment variable {variable}: ")), "{refused}");
            assert!(refused.contains("; ") && !refused.contains("hunter2"), "{refused}");
        }
    }
}

#[test]
fn accepts_java_options_that_restrict_nothing() {
    let options = "-Dcom.sun.net.ssl.checkRevocation=false -Djavax.net.debug=ssl -Dsun.security.krb5.debug=true \
                   -Dcom.sun.management.jmxremote.ssl=true -Djavax.net.ssl.keyStorePassword=a -javaagent:/a.jar \
                   -Djava.security.egd=file:/dev/./urandom -Djdk.tls.client.protocols=hunter2 \
                   -Djavax.net.ssl.trustStoreType=pkcs12 -Dorg.apache.kafka.automatic.config.providers=none";
    let warning =
        "environment variable KAFKA_OPTS: -Djdk.tls.client.protocols has no effect: Ottla has no JVM";
    assert_eq!(with_options("", options).unwrap().warnings, [warning]);
}

#[test]
fn demands_revocation_lists_when_javas_option_is_on() {
    let option = "-Dcom.sun.net.ssl.checkRevocation";
    for (value, expected) in [("TRUE", true), ("false", false)] {
        let layers = with_options("", &format!("{option}={value}")).unwrap().broker.layers;
        assert_eq!(layers.tls_config("IN", SecurityProtocol::Ssl).demands_revocation_lists, expected);
    }
    let refused = with_options(&signed(), &format!("{option}=true")).map(drop).unwrap_err();
    assert!(refused.contains("checkRevocation for identity providers"), "{refused}");
}

#[test]
fn uses_javas_trust_store_when_no_other_is_set() {
    let options = "-Djavax.net.ssl.trustStore=/java -Djavax.net.ssl.trustStorePassword=p";
    let of_listener = |text: &str| {
        let layers = with_options(text, options).unwrap().broker.layers;
        let store = layers.tls_config("IN", SecurityProtocol::Ssl).trust_store;
        (store.location, store.password)
    };
    assert_eq!(of_listener(""), (Some("/java".into()), Some("p".into())));
    assert_eq!(of_listener("listener.name.in.ssl.truststore.location=/own"), (Some("/own".into()), None));
    assert_eq!(of_listener("ssl.truststore.certificates=text"), (None, None));
    // Requests to the identity provider do not use the listener's trust store.
    let sasl =
        with_options(&format!("{}ssl.truststore.location=/own", signed()), options).unwrap().broker.sasl;
    let keys = sasl.listeners["IN"].mechanisms[0].bearer.as_ref().unwrap().keys.as_ref().unwrap();
    assert_eq!(keys.tls.trust_store.location.as_deref(), Some("/java"));
    let Some(SaslCredentials::Bearer(credentials)) = sasl.to_brokers.as_deref() else { panic!("no token") };
    let TokenSource::Provider(provider) = &credentials.source else { panic!("no provider") };
    assert_eq!(provider.tls.trust_store, keys.tls.trust_store);
}

#[test]
fn reads_timeouts_and_backoff_of_the_token_endpoint() {
    let millis = |text: &str| {
        let sasl = start(&format!("{}{text}", signed()), &[]).unwrap().broker.sasl;
        let Some(SaslCredentials::Bearer(credentials)) = sasl.to_brokers.as_deref() else {
            panic!("no token")
        };
        let TokenSource::Provider(provider) = &credentials.source else { panic!("no provider") };
        let timeouts = provider.timeouts;
        let backoff = provider.backoff;
        [timeouts.connect, timeouts.read, backoff.wait(0), backoff.wait(u32::MAX)]
            .map(|time| time.as_millis())
    };
    assert_eq!(millis("sasl.login.read.timeout.ms=0"), [10_000, 10_000, 100, 10_000]);
    let all = "sasl.login.connect.timeout.ms=1\nsasl.login.read.timeout.ms=2\n\
               sasl.login.retry.backoff.ms=3\nsasl.login.retry.backoff.max.ms=4";
    assert_eq!(millis(all), [1, 2, 3, 4]);
}

#[test]
fn obeys_list_of_allowed_urls() {
    let urls = "sasl.oauthbearer.allowed.urls";
    for (property, refused) in [
        (format!("{urls}=https://a/keys,https://a/token"), None),
        (format!("{urls}=https://a/keys"), Some("the URL in sasl.oauthbearer.token.endpoint.url")),
        (format!("{urls}=https://a/token"), Some("the URL in sasl.oauthbearer.jwks.endpoint.url")),
    ] {
        let errors = with_options(&signed(), &format!("-Dorg.apache.kafka.{property}")).err();
        assert_eq!(errors.is_some(), refused.is_some(), "{property}: {errors:?}");
        assert!(errors.unwrap_or_default().contains(refused.unwrap_or_default()), "{property}");
    }
    // Unsigned tokens use no URL.
    with_options(UNSIGNED, &format!("-Dorg.apache.kafka.{urls}=")).unwrap();
}

#[test]
fn refuses_foreign_classes_also_behind_prefixes() {
    for name in [
        "principal.builder.class",
        "listener.name.in.principal.builder.class",
        "create.topic.policy.class.name",
        "alter.config.policy.class.name",
        "listener.name.in.ssl.engine.factory.class",
    ] {
        let refused = start(&format!("{name}=a.B"), &[]).map(drop).expect_err(name);
        assert!(
            refused.contains("class a.B cannot be loaded") && refused.contains(&format!("remove {name}"))
        );
    }
    let own = "principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder\n\
               ssl.engine.factory.class=org.apache.kafka.common.security.ssl.DefaultSslEngineFactory\n\
               remote.log.storage.system.enable=FALSE";
    assert_eq!(start(own, &[]).unwrap().warnings, Vec::<String>::new());
    let secret = start("sasl.oauthbearer.assertion.private.key.passphrase=hunter2", &[]).unwrap().warnings;
    assert!(secret.len() == 1 && !secret[0].contains("hunter2"), "{secret:?}");
}

#[test]
fn refuses_tiered_topic_when_the_switch_is_off() {
    let layers = start("", &[]).unwrap().broker.layers;
    let topic = |value: &str| Overrides::from([("remote.storage.enable".into(), value.into())]);
    let local = topic("false");
    let tiered = topic("true");
    assert!(validate_topic_overrides(&tiered, &layers).is_err());
    assert!(inherited_refusals(&layers, [("a", &local)].into_iter()).is_empty());
    let refused = inherited_refusals(&layers, [("a", &local), ("b", &tiered)].into_iter()).concat();
    assert!(refused.starts_with("Topic b has remote.storage.enable=true"), "{refused}");
    let layers = start("ottla.remote.storage.url=s3://b", &[]).unwrap().broker.layers;
    assert!(inherited_refusals(&layers, [("b", &tiered)].into_iter()).is_empty());
}

#[test]
fn refuses_foreign_class_that_kafka_has_stored() {
    let dynamic = Overrides::from([("listener.name.in.principal.builder.class".into(), "a.B".into())]);
    let config = start("", &[]).unwrap().broker.with_dynamic_configs(&Overrides::new(), &dynamic);
    let refused = inherited_refusals(&config.layers, std::iter::empty()).concat();
    assert!(refused.contains("principal.builder.class is refused: Java class a.B"), "{refused}");
}

#[test]
fn inspects_rules_too_when_all_values_are_invalid() {
    for value in ["", "?", "-7"] {
        let lines = table::of(crate::Scope::Broker).map(|key| format!("{}={value}\n", key.name));
        let text = lines.collect::<Vec<_>>().concat() + "create.topic.policy.class.name=a.B";
        let inputs =
            ConfigSources { file: Some(FileText { path: "f", text: &text }), ..ConfigSources::default() };
        let (_, all) = inspect(&inputs).unwrap();
        assert!(load(&inputs).unwrap_err().0.iter().all(|error| all.contains(error)), "{value}");
        assert!(all.iter().any(|error| error.to_string().contains("Java class a.B")), "{value}");
    }
}

#[test]
fn warns_when_tokens_are_unsigned() {
    let warnings = start(UNSIGNED, &[]).unwrap().warnings;
    assert!(matches!(&warnings[..], [one] if one.contains("IN accepts unsigned")), "{warnings:?}");
    assert_eq!(start(&signed(), &[]).unwrap().warnings, Vec::<String>::new());
}

#[test]
fn warns_when_prefix_matches_no_listener() {
    let warnings = |prefix: &str| {
        start(&format!("listener.name.{prefix}.ssl.client.auth=required"), &[]).unwrap().warnings.join("\n")
    };
    assert_eq!((warnings("in"), warnings("controller")), (String::new(), String::new()));
    assert!(warnings("inner").ends_with("its prefix matches no listener of this node"));
    assert!(warnings("IN").ends_with("write it in lower case, as listener.name.in.ssl.client.auth"));
}

#[test]
fn warns_about_needless_key_unless_it_has_the_default() {
    assert_eq!(start("queued.max.requests=500", &[]).unwrap().warnings, Vec::<String>::new());
    let warnings = start("queued.max.requests=5", &[]).unwrap().warnings;
    assert!(matches!(&warnings[..], [one] if one.contains("has no effect: ")), "{warnings:?}");
}

#[test]
fn refuses_a_dynamic_value_when_a_start_would() {
    let resource = crate::BrokerResource::Default;
    let refused = crate::validate_broker_overrides(
        &[("listener.name.x.security.providers".into(), "a".into())].into(),
        resource,
    );
    assert_eq!(refused, Err("Ottla supports only the default of security.providers.".into()));
}

#[test]
fn refuses_to_start_when_a_wait_is_negative() {
    for key in ["broker.heartbeat.interval.ms", "socket.connection.setup.timeout.max.ms"] {
        assert!(start(&format!("{key}=-1"), &[]).is_err_and(|error| error.contains(key)), "{key}");
    }
}

#[test]
fn notices_when_one_listener_drops_a_guard() {
    let audience = "sasl.oauthbearer.expected.audience";
    let oauth = signed().replace(&format!("{audience}=b"), "sasl.oauthbearer.allow.unverified.audience=true");
    let oauth = format!("{oauth}{}", oauth.replace("listener.name.in.", "listener.name.out."));
    for (base, protocol, setting) in
        [("", "SSL", "ssl.principal.mapping.rules=DEFAULT"), (&oauth, "SASL_SSL", &format!("{audience}=b"))]
    {
        let guards = |prefixes: &[&str]| {
            let settings: Vec<_> = prefixes.iter().map(|prefix| format!("{prefix}{setting}")).collect();
            let text = format!(
                "{base}listeners=IN://:9092,OUT://:9094,CONTROLLER://:9093\n\
                 listener.security.protocol.map=IN:{protocol},OUT:{protocol},CONTROLLER:PLAINTEXT\n{}",
                settings.join("\n")
            );
            crate::guards::of(&start(&text, &[]).unwrap().broker)
        };
        let both = guards(&["listener.name.in.", "listener.name.out."]);
        let only_in = guards(&["listener.name.in."]);
        let global = guards(&[""]);
        for lost in [&both, &global] {
            let found = crate::guards::weakened(lost, &only_in);
            assert!(matches!(&found[..], [one] if one.starts_with("listener OUT ")), "{found:?}");
        }
        for new in [&both, &global] {
            assert_eq!(crate::guards::weakened(&both, new), Vec::<String>::new());
        }
    }
}
