//! SASL settings: the mechanisms of each listener, the SASL/PLAIN users, and the credentials of this node.
//!
//! Kafka looks for `sasl.jaas.config` only under `listener.name.<listener>.<mechanism>.`. If it is not set
//! there, the login module comes from the JAAS file (`java.security.auth.login.config`).

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    bearer::{KEYS_URL, SERVER_HANDLER, TOKEN_URL, TokenSource, TokenValidationConfig},
    credentials::SaslCredentials,
    fields::FromValue,
    jaas::{JAAS, LoginModule, Secret, parse_module},
    kerberos::KerberosServerConfig,
    listeners::Listeners,
    mechanism::{SaslMechanism, known_names},
    placeholders::dynamic::is_password_option,
    reader::ConfigReader,
    rule::{RuleViolation, custom_class_violation},
    settings::Layers,
    table,
    value::Value,
};

pub(crate) const ENABLED: &str = "sasl.enabled.mechanisms";
pub(crate) const BETWEEN_BROKERS: &str = "sasl.mechanism.inter.broker.protocol";
pub(crate) const TO_CONTROLLERS: &str = "sasl.mechanism.controller.protocol";

/// SASL settings of a process.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SaslConfig {
    /// Settings by listener name, for the listeners that use SASL.
    pub listeners: BTreeMap<String, Arc<SaslListener>>,
    /// Credentials for connections to other brokers. `None` if those do not use SASL.
    pub to_brokers: Option<Arc<SaslCredentials>>,
    /// Credentials for connections to controllers. `None` if those do not use SASL.
    pub to_controllers: Option<Arc<SaslCredentials>>,
    /// A warning for each mechanism that is enabled, but that its listener cannot offer.
    pub unavailable: Vec<String>,
}

/// SASL settings of a listener.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SaslListener {
    /// `sasl.enabled.mechanisms`, in their order.
    pub mechanisms: Vec<SaslMechanismConfig>,
    /// `sasl.server.max.receive.size`, in bytes.
    pub max_receive_bytes: usize,
}

impl SaslListener {
    /// Returns the settings of a mechanism, if clients may use it.
    pub fn mechanism(&self, name: &str) -> Option<&SaslMechanismConfig> {
        self.mechanisms.iter().find(|config| config.mechanism.name() == name)
    }
}

/// Settings of a mechanism on a listener.
#[derive(Clone, Debug, PartialEq)]
pub struct SaslMechanismConfig {
    /// The mechanism.
    pub mechanism: SaslMechanism,
    /// Passwords by user name. For PLAIN, these are all users. For SCRAM, this is only the user as which this
    /// node connects to other nodes, which is accepted until the node has loaded the cluster metadata.
    pub users: BTreeMap<String, Secret>,
    /// `connections.max.reauth.ms`: after this time, clients must authenticate again. 0 or less for no limit.
    pub max_reauth_ms: i64,
    /// Token validation settings, only for OAUTHBEARER.
    pub bearer: Option<Arc<TokenValidationConfig>>,
    /// Kerberos settings, only for GSSAPI.
    pub kerberos: Option<Arc<KerberosServerConfig>>,
}

impl SaslConfig {
    /// Returns a warning for each listener that accepts unsigned OAuth tokens, and for each unavailable
    /// mechanism.
    pub fn warnings(&self) -> Vec<String> {
        let accepts_unsigned =
            |config: &SaslMechanismConfig| config.bearer.as_ref().is_some_and(|bearer| bearer.keys.is_none());
        let open =
            self.listeners.iter().filter(|(_, listener)| listener.mechanisms.iter().any(accepts_unsigned));
        let warning = |name: &str| {
            format!(
                "listener {name} accepts unsigned OAuth tokens, so anyone can authenticate as any user. \
                 To check signatures, set {} to \
                 org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
                prefixed(name, SaslMechanism::OauthBearer.name(), SERVER_HANDLER)
            )
        };
        open.map(|(name, _)| warning(name)).chain(self.unavailable.iter().cloned()).collect()
    }

    /// Reads the settings of each SASL listener and this node's own credentials, and adds their violations to
    /// `from`.
    pub(crate) fn read(from: &mut ConfigReader<'_>) -> Self {
        // Errors in the listeners are discarded here, because `BrokerConfig` reads them too and reports them.
        let listeners = Listeners::read(&mut ConfigReader { layers: from.layers, violations: Vec::new() });
        let layers = from.layers;
        let violations = &mut from.violations;
        let uses_sasl = |name: &str| listeners.protocol(name).is_some_and(|protocol| protocol.sasl());
        let mut config = Self::default();
        for listener in listeners.listeners.iter().filter(|listener| listener.protocol.sasl()) {
            let name = &listener.endpoint.name;
            let of_nodes = match listener.is_controller {
                true => layers.text(TO_CONTROLLERS),
                false if listeners.inter_broker.as_ref() == Some(name) => layers.text(BETWEEN_BROKERS),
                false => None,
            };
            config.add_listener(layers, name, of_nodes.as_deref(), violations);
        }
        let mut credentials = |name: Option<&String>, key: &'static str| {
            let name = name.filter(|name| uses_sasl(name))?;
            let credentials = read_credentials(layers, name, key);
            credentials.map_err(|rule| violations.push(rule)).ok().map(Arc::new)
        };
        config.to_brokers = credentials(listeners.inter_broker.as_ref(), BETWEEN_BROKERS);
        config.to_controllers = credentials(listeners.controllers.first(), TO_CONTROLLERS);
        if listeners.inter_broker.is_none() && uses_sasl(&listeners.to_brokers) {
            // On a controller, only the console needs these credentials, so it is not an error if they are
            // missing.
            config.to_brokers =
                read_credentials(layers, &listeners.to_brokers, BETWEEN_BROKERS).ok().map(Arc::new);
        }
        let own = listeners.inter_broker.as_ref().filter(|name| config.listeners.contains_key(*name));
        // Check the configured names instead of the parsed mechanisms, because a mechanism with invalid
        // settings already has its own error.
        if let (Some(credentials), Some(own)) = (&config.to_brokers, own)
            && !enabled_names(layers, own).iter().any(|name| name == credentials.mechanism().name())
        {
            let problem = format!(
                "{BETWEEN_BROKERS} must be included in {ENABLED} when SASL is used for inter-broker communication"
            );
            violations.push(RuleViolation::new(
                BETWEEN_BROKERS,
                problem,
                format!("add {} to {ENABLED}", credentials.mechanism().name()),
            ));
        }
        config
    }

    /// Reads the enabled mechanisms of a listener. `of_nodes` is the one with which other nodes connect.
    ///
    /// A mechanism that lacks its login module or needs Java code is left out, which admits nobody. That is
    /// only an error if nodes need the mechanism, or if no other one remains.
    fn add_listener(
        &mut self,
        layers: &Layers,
        listener: &str,
        of_nodes: Option<&str>,
        violations: &mut Vec<RuleViolation>,
    ) {
        let enabled = enabled_names(layers, listener);
        let results: Vec<_> = enabled.iter().map(|name| read_mechanism(layers, listener, name)).collect();
        let has_any = results.iter().any(Result::is_ok);
        let mut mechanisms = Vec::new();
        for (name, result) in enabled.iter().zip(results) {
            match result {
                Ok(mechanism) => mechanisms.push(mechanism),
                Err(rule) if rule.is_accepted_by_kafka && has_any && of_nodes != Some(name.as_str()) => {
                    let problem = rule.problem.trim_end_matches('.');
                    let warning =
                        format!("listener {listener} does not offer {name}: {problem}; {}", rule.remedy);
                    self.unavailable.push(warning);
                }
                Err(rule) => violations.push(rule),
            }
        }
        if enabled.is_empty() {
            let problem = format!("listener {listener}: No SASL mechanisms are enabled");
            let remedy = format!("set {} to some of {}", prefixed(listener, "", ENABLED), known_names());
            violations.push(RuleViolation::new(ENABLED, problem, remedy));
        }
        let max_receive_bytes =
            usize::from_value(of_listener(layers, listener, "", "sasl.server.max.receive.size"));
        self.listeners.insert(listener.to_owned(), Arc::new(SaslListener { mechanisms, max_receive_bytes }));
    }
}

fn enabled_names(layers: &Layers, listener: &str) -> Vec<String> {
    Vec::from_value(of_listener(layers, listener, "", ENABLED))
}

fn read_mechanism(layers: &Layers, listener: &str, name: &str) -> Result<SaslMechanismConfig, RuleViolation> {
    let mechanism = supported(listener, name, ENABLED)?;
    let module = login_module(layers, listener, mechanism)?;
    let get = |key: &str| text_of_listener(layers, listener, mechanism, key);
    let error_context = format!("listener {listener}");
    check_handler(layers, listener, mechanism)?;
    Ok(SaslMechanismConfig {
        mechanism,
        users: if mechanism == SaslMechanism::Plain { users(&module) } else { own_user(&module) },
        max_reauth_ms: i64::from_value(of_listener(layers, listener, name, "connections.max.reauth.ms")),
        bearer: match mechanism {
            SaslMechanism::OauthBearer => {
                let validation = TokenValidationConfig::read(&error_context, &module, &get)?;
                if let Some(keys) = &validation.keys {
                    layers.static_config.jvm.check_url(&error_context, KEYS_URL, &keys.url)?;
                }
                Some(Arc::new(validation))
            }
            _ => None,
        },
        kerberos: match mechanism {
            SaslMechanism::Gssapi => Some(Arc::new(KerberosServerConfig::read(&module, &get))),
            _ => None,
        },
    })
}

/// Reads the credentials for connecting to the given listener. `key` is the setting that names the mechanism.
fn read_credentials(
    layers: &Layers,
    listener: &str,
    key: &'static str,
) -> Result<SaslCredentials, RuleViolation> {
    let mechanism = supported(listener, &layers.text(key).unwrap_or_default(), key)?;
    let module = login_module(layers, listener, mechanism)?;
    let get = |key: &str| text_of_listener(layers, listener, mechanism, key);
    let error_context = format!("listener {listener}");
    let credentials = SaslCredentials::read(mechanism, &error_context, &module, &get)?;
    if matches!(&credentials, SaslCredentials::Bearer(own) if !matches!(own.source, TokenSource::Unsigned(..)))
    {
        layers.static_config.jvm.check_url(&error_context, TOKEN_URL, &get(TOKEN_URL).unwrap_or_default())?;
    }
    Ok(credentials)
}

/// Refuses a callback handler other than Kafka's default, because a custom class could reject users that
/// Ottla would accept. As in Kafka, the setting only takes effect with the prefixes of both the listener and
/// the mechanism.
fn check_handler(layers: &Layers, listener: &str, mechanism: SaslMechanism) -> Result<(), RuleViolation> {
    let default = match mechanism {
        // OAuth has several built-in handlers, so `bearer.rs` checks the class.
        SaslMechanism::OauthBearer => return Ok(()),
        SaslMechanism::Plain => "plain.internals.PlainServerCallbackHandler",
        SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => {
            "scram.internals.ScramServerCallbackHandler"
        }
        SaslMechanism::Gssapi => "authenticator.SaslServerCallbackHandler",
    };
    let setting = prefixed(listener, mechanism.name(), SERVER_HANDLER);
    let class = layers.explicit_text(&setting).unwrap_or_default().trim();
    if class.is_empty() || class == format!("org.apache.kafka.common.security.{default}") {
        return Ok(());
    }
    Err(custom_class_violation(SERVER_HANDLER, class, format!("remove {setting}")))
}

/// Parses the name of a mechanism. `key` is the setting that names it, for the error message.
fn supported(listener: &str, name: &str, key: &'static str) -> Result<SaslMechanism, RuleViolation> {
    SaslMechanism::named(name).ok_or_else(|| {
        let setting = if key == ENABLED { prefixed(listener, "", key) } else { key.to_owned() };
        let problem = format!("the SASL mechanism {name} is not supported");
        RuleViolation::new(key, problem, format!("set {setting} to {}", known_names())).accepted_by_kafka()
    })
}

/// Returns the passwords from a module's `user_NAME="PASSWORD"` options, by user name.
fn users(module: &LoginModule) -> BTreeMap<String, Secret> {
    let user = |(name, password): (&String, &Secret)| {
        Some((name.strip_prefix("user_")?.to_owned(), password.clone()))
    };
    module.options.iter().filter_map(user).collect()
}

/// Returns the user of this node and its password, if the module has them.
fn own_user(module: &LoginModule) -> BTreeMap<String, Secret> {
    let user = module.option("username").zip(module.option("password"));
    user.into_iter().map(|(name, password)| (name.to_owned(), Secret(password.to_owned()))).collect()
}

/// Returns the login module of a mechanism on a listener.
pub(crate) fn login_module(
    layers: &Layers,
    listener: &str,
    mechanism: SaslMechanism,
) -> Result<LoginModule, RuleViolation> {
    let mut module = find_module(layers, listener, mechanism)?;
    if mechanism == SaslMechanism::OauthBearer {
        layers.static_config.jvm.apply_default_trust_store(&mut module);
    }
    Ok(module)
}

/// Finds a login module in `sasl.jaas.config`, or else in the JAAS file.
fn find_module(
    layers: &Layers,
    listener: &str,
    mechanism: SaslMechanism,
) -> Result<LoginModule, RuleViolation> {
    let key = prefixed(listener, mechanism.name(), JAAS);
    let class = mechanism.login_module();
    let remedy = || format!("set {key} to {class} required ...;");
    if let Some(text) = layers.explicit_text(&key) {
        let refuse = |problem: String| RuleViolation::new(JAAS, format!("{key}: {problem}"), remedy());
        let mut module = parse_module(text).map_err(refuse)?;
        for (_, value) in module.options.iter_mut().filter(|(option, _)| is_password_option(option)) {
            // An unresolved placeholder is an error, because its literal text must not become the password.
            let password = layers.secrets.reveal(&value.0).map_err(|problem| refuse(problem.to_owned()))?;
            *value = Secret(password.to_owned());
        }
        return match module.class == class {
            true => Ok(module),
            false => Err(custom_class_violation(JAAS, &module.class, remedy())),
        };
    }
    let own = format!("{}.KafkaServer", listener.to_lowercase());
    let contexts = layers.static_config.logins();
    let modules = contexts.get(&own).or_else(|| contexts.get("KafkaServer"));
    let module = modules.and_then(|modules| modules.iter().find(|module| module.class == class));
    module.cloned().ok_or_else(|| {
        let problem =
            format!("Could not find a 'KafkaServer' or '{own}' entry with {class} in the JAAS configuration");
        RuleViolation::new(JAAS, problem, remedy()).accepted_by_kafka()
    })
}

/// Returns the name of a key for one listener, and for one of its mechanisms if `mechanism` is not empty.
pub(crate) fn prefixed(listener: &str, mechanism: &str, key: &str) -> String {
    let dot = if mechanism.is_empty() { "" } else { "." };
    format!("listener.name.{}.{}{dot}{key}", listener.to_lowercase(), mechanism.to_lowercase())
}

/// Returns the most specific value of a setting: that for the mechanism on the listener, that for the
/// listener, or else the unprefixed one.
fn of_listener(layers: &Layers, listener: &str, mechanism: &str, key: &str) -> Option<Value> {
    let definition = table::find_broker(key).expect("a broker key");
    let names = [prefixed(listener, mechanism, key), prefixed(listener, "", key)];
    let own = names.iter().find_map(|name| Value::parse(definition, layers.explicit_text(name)?).ok());
    own.or_else(|| layers.value(key))
}

/// Returns the text of a key for a mechanism on a listener. `None` if the key is empty, or not a broker key.
fn text_of_listener(layers: &Layers, listener: &str, mechanism: SaslMechanism, key: &str) -> Option<String> {
    table::find_broker(key)?;
    Option::from_value(of_listener(layers, listener, mechanism.name(), key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PasswordCredentials, jaas::parse_file, origin::Origin, settings::Settings};

    const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

    /// Reads the settings of a broker with the listener CLIENTS, which uses SASL.
    fn read(lines: &[(&str, &str)], file: &str) -> (SaslConfig, Vec<String>) {
        let mut settings = Settings::default();
        let common = [
            ("process.roles", "broker"),
            ("listeners", "CLIENTS://:9092,INSIDE://:9093"),
            ("listener.security.protocol.map", "CLIENTS:SASL_PLAINTEXT,INSIDE:PLAINTEXT,C:PLAINTEXT"),
            ("controller.listener.names", "C"),
            ("inter.broker.listener.name", "INSIDE"),
        ];
        for (key, text) in common.iter().chain(lines) {
            settings.set(*key, *text, Origin::Argument);
        }
        settings.set_logins(parse_file(file).expect("a valid file"));
        let layers = Layers::static_only(settings);
        let mut from = ConfigReader { layers: &layers, violations: Vec::new() };
        let config = SaslConfig::read(&mut from);
        (config, from.violations.into_iter().map(|rule| rule.problem).collect())
    }

    #[test]
    fn reads_mechanisms_and_users_of_a_listener() {
        let plain = format!("{PLAIN} username=a password=b user_ann=1 user_ben=2;");
        let scram = format!("{SCRAM};");
        let lines = [
            ("listener.name.clients.sasl.enabled.mechanisms", "SCRAM-SHA-512,PLAIN"),
            ("listener.name.clients.plain.sasl.jaas.config", plain.as_str()),
            ("listener.name.clients.scram-sha-512.sasl.jaas.config", &scram),
            ("connections.max.reauth.ms", "5"),
            ("listener.name.clients.plain.connections.max.reauth.ms", "7"),
        ];
        let (config, problems) = read(&lines, "");
        assert_eq!(problems, [""; 0]);
        let clients = &config.listeners["CLIENTS"];
        let read: Vec<_> =
            clients.mechanisms.iter().map(|rules| (rules.mechanism, rules.max_reauth_ms)).collect();
        assert_eq!(read, [(SaslMechanism::ScramSha512, 5), (SaslMechanism::Plain, 7)]);
        let users = &clients.mechanism("PLAIN").expect("enabled").users;
        assert_eq!(users.keys().map(String::as_str).collect::<Vec<_>>(), ["ann", "ben"]);
        assert_eq!((clients.max_receive_bytes, config.to_brokers), (524_288, None));
    }

    #[test]
    fn prefers_the_listeners_context_of_the_login_file() {
        let file = format!(
            "KafkaServer {{ {PLAIN} user_all=1; {SCRAM}; }}; clients.KafkaServer {{ {PLAIN} user_own=1; }};"
        );
        let (config, problems) = read(&[("sasl.enabled.mechanisms", "PLAIN")], &file);
        assert_eq!(problems, [""; 0]);
        assert!(config.listeners["CLIENTS"].mechanisms[0].users.contains_key("own"));
    }

    #[test]
    fn reads_own_credentials_when_brokers_use_sasl() {
        let jaas = format!("{PLAIN} username=me password=secret user_me=secret;");
        let lines = [
            ("inter.broker.listener.name", "CLIENTS"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
            ("listener.name.clients.plain.sasl.jaas.config", &jaas),
        ];
        let (config, problems) = read(&lines, "");
        assert_eq!(problems, [""; 0]);
        let credentials = PasswordCredentials::new(SaslMechanism::Plain, "me", "secret");
        assert_eq!(config.to_brokers.as_deref(), Some(&SaslCredentials::Password(credentials)));
    }

    /// Returns the errors for an inter-broker listener whose only mechanism has this callback handler.
    fn problems_of_handler(mechanism: SaslMechanism, key: &str, class: &str) -> Vec<String> {
        let options = "username=a password=b serviceName=kafka unsecuredLoginStringClaim_sub=a";
        let jaas = format!("{} required {options};", mechanism.login_module());
        let [jaas_key, handler] = [JAAS, key].map(|key| prefixed("CLIENTS", mechanism.name(), key));
        let lines = [
            ("inter.broker.listener.name", "CLIENTS"),
            (ENABLED, mechanism.name()),
            (BETWEEN_BROKERS, mechanism.name()),
            (&jaas_key, &jaas),
            (&handler, class),
        ];
        read(&lines, "").1
    }

    #[test]
    fn accepts_a_handler_only_when_it_is_kafkas_own() {
        use SaslMechanism::{Gssapi, OauthBearer, Plain, ScramSha256, ScramSha512};
        let unsigned = "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
        for (mechanism, key, own) in [
            (Plain, SERVER_HANDLER, "plain.internals.PlainServerCallbackHandler"),
            (ScramSha256, SERVER_HANDLER, "scram.internals.ScramServerCallbackHandler"),
            (ScramSha512, SERVER_HANDLER, "scram.internals.ScramServerCallbackHandler"),
            (Gssapi, SERVER_HANDLER, "authenticator.SaslServerCallbackHandler"),
            (OauthBearer, SERVER_HANDLER, unsigned),
        ] {
            let full = format!("org.apache.kafka.common.security.{own}");
            assert_eq!(problems_of_handler(mechanism, key, &full), [""; 0]);
            let (_, short) = own.split_once('.').expect("a package");
            for foreign in [&format!("com.acme.{own}"), &format!("acme.{full}"), short] {
                let problems = problems_of_handler(mechanism, key, foreign);
                let refusal = format!("class {foreign} cannot be loaded");
                assert!(problems.len() == 1 && problems[0].contains(&refusal), "{foreign}: {problems:?}");
            }
        }
        let of_plain = "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler";
        assert_eq!(problems_of_handler(ScramSha256, SERVER_HANDLER, of_plain).len(), 1);
    }

    #[test]
    fn leaves_out_a_mechanism_unless_nodes_need_it() {
        let plain = format!("{PLAIN} username=a password=b;");
        let [jaas, handler] = [JAAS, SERVER_HANDLER].map(|key| prefixed("CLIENTS", "PLAIN", key));
        let enabled = (ENABLED, "PLAIN,EXTERNAL,SCRAM-SHA-512");
        let file = format!("KafkaServer {{ {SCRAM}; }};");
        let with_handler = [enabled, (jaas.as_str(), plain.as_str()), (handler.as_str(), "a.Ldap")];
        for lines in [&[enabled][..], &[enabled, (jaas.as_str(), "a.Ldap required;")], &with_handler] {
            let (config, problems) = read(lines, &file);
            assert_eq!(problems, [""; 0]);
            let [only] = &config.listeners["CLIENTS"].mechanisms[..] else { panic!("{config:?}") };
            assert_eq!((only.mechanism, config.warnings().len()), (SaslMechanism::ScramSha512, 2));
        }
        let of_nodes = [("inter.broker.listener.name", "CLIENTS"), (BETWEEN_BROKERS, "PLAIN")];
        assert_eq!(read(&[&with_handler[..], &of_nodes[..]].concat(), &file).1.len(), 1);
        assert_eq!(read(&[enabled, (jaas.as_str(), "malformed")], &file).1.len(), 1, "as in Kafka");
    }

    #[test]
    fn explains_missing_and_unsupported_settings() {
        let jaas = format!("{PLAIN};");
        let set = ("listener.name.clients.plain.sasl.jaas.config", jaas.as_str());
        let handler = "listener.name.clients.plain.sasl.server.callback.handler.class";
        let cases: [(&[(&str, &str)], &str); 7] = [
            (
                &[("sasl.enabled.mechanisms", "PLAIN"), set, (handler, "com.example.Ldap")],
                "class com.example.Ldap cannot be loaded",
            ),
            (&[("sasl.enabled.mechanisms", "EXTERNAL")], "the SASL mechanism EXTERNAL is not supported"),
            (
                &[("sasl.enabled.mechanisms", "PLAIN")],
                "Could not find a 'KafkaServer' or 'clients.KafkaServer'",
            ),
            (&[("listener.name.clients.sasl.enabled.mechanisms", "")], "No SASL mechanisms are enabled"),
            (
                &[("sasl.enabled.mechanisms", "PLAIN"), (set.0, "com.example.Ldap required;")],
                "class com.example.Ldap cannot be loaded",
            ),
            (
                &[("sasl.enabled.mechanisms", "PLAIN"), (set.0, "x")],
                "Login module control flag not specified in JAAS config",
            ),
            (
                &[
                    ("sasl.enabled.mechanisms", "PLAIN"),
                    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
                    ("inter.broker.listener.name", "CLIENTS"),
                    set,
                ],
                "has no username and password",
            ),
        ];
        for (lines, problem) in cases {
            let (_, problems) = read(lines, "");
            assert!(problems.len() == 1 && problems[0].contains(problem), "{problem}: {problems:?}");
        }
    }
}
