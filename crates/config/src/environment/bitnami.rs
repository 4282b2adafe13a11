//! Derives the settings that Bitnami's Kafka image generates from its environment variables, so that a
//! container definition written for that image also works with Ottla.
//!
//! Variables such as `KAFKA_CLIENT_PASSWORDS` and `KAFKA_TLS_TYPE` do not correspond to a single Kafka
//! setting, so the configuration loader handles them in three steps:
//!
//! 1. [`Bitnami::read`] collects the variables, if the environment looks like one for that image.
//! 2. If there is no configuration file, [`Bitnami::add_defaults`] adds the image's default listeners and
//!    replication factors.
//! 3. After all sources are merged, [`Bitnami::add_security_settings`] adds the key stores, JAAS login
//!    modules and initial SCRAM users that the listeners need.
//!
//! Derived settings have the origin `Origin::ZeroConfig`, and never overwrite explicit ones. Unlike Bitnami's
//! image, Ottla has no default passwords.

use std::{collections::BTreeMap, path::Path};

use super::{
    CFG, endpoints, entries, non_blank, refuse,
    tables::{BITNAMI, CERTIFICATES},
    use_one_replica, value_of,
};
use crate::{
    credentials::PasswordCredentials,
    error::{ConfigError, ConfigErrors},
    jaas::JAAS,
    mechanism::SaslMechanism,
    origin::Origin,
    placeholders::ReadFile,
    sasl::{BETWEEN_BROKERS, ENABLED, TO_CONTROLLERS},
    settings::Settings,
};

const CLIENT_PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";

/// A user name and its password.
type User = (String, String);

/// True if this module reads the variable.
pub(super) fn is_bitnami_variable(variable: &str) -> bool {
    let is_named = |name: &&str| *name == variable || variable.strip_suffix("_FILE") == Some(name);
    BITNAMI.iter().any(|names| names.iter().any(is_named))
}

/// The Bitnami-specific variables in the environment.
pub(crate) struct Bitnami {
    /// Values of the variables in [`BITNAMI`], each under its current name even if an older alias was set.
    values: BTreeMap<&'static str, String>,
    files: ReadFile,
}

impl Bitnami {
    /// Reads the variables. Returns `None` if the environment has none that is specific to Bitnami's image.
    ///
    /// # Errors
    /// If the file of a variable `NAME_FILE` cannot be read.
    pub(crate) fn read(
        environment: &[(String, String)],
        files: ReadFile,
    ) -> Result<Option<Self>, ConfigErrors> {
        let get = |name: &str| value_of(environment, name);
        // Applications also use aliases such as `KAFKA_CLIENT_PASSWORD`. They identify Bitnami's image only
        // together with ZooKeeper, which the images of their time needed.
        let is_alias = |name: &str| BITNAMI.iter().any(|names| names[1..].contains(&name));
        let is_own = |name: &str| match is_alias(name) {
            true => get("KAFKA_ZOOKEEPER_CONNECT").is_some(),
            false => name.starts_with(CFG) || name == "ALLOW_PLAINTEXT_LISTENER" || is_bitnami_variable(name),
        };
        if !environment.iter().any(|(name, _)| is_own(name)) {
            return Ok(None);
        }
        let mut values = BTreeMap::new();
        for names in BITNAMI {
            // Later values overwrite earlier ones, so the current name wins over its aliases, and `NAME_FILE`
            // over `NAME`.
            for name in names.iter().rev() {
                values.extend(get(name).map(|text| (names[0], text.clone())));
                let variable = format!("{name}_FILE");
                let Some(path) = get(&variable) else { continue };
                let text =
                    files.0(Path::new(path)).map_err(|why| refuse(&variable, why, "mount the file"))?;
                values.insert(names[0], text.trim_end_matches('\n').to_owned());
            }
        }
        values.retain(|_, text| !text.is_empty());
        Ok(Some(Self { values, files }))
    }

    fn get(&self, variable: &str) -> Option<&str> {
        self.values.get(variable).map(String::as_str)
    }

    /// Adds Bitnami's defaults for a node that starts without a configuration file.
    ///
    /// # Errors
    /// If client passwords are set but listeners are not. Old Bitnami images then require authentication on
    /// their default listeners.
    pub(crate) fn add_defaults(&self, settings: &mut Settings) -> Result<(), ConfigErrors> {
        let roles = non_blank(settings, "process.roles").unwrap_or_default().to_owned();
        if non_blank(settings, "listeners").or(non_blank(settings, "advertised.listeners")).is_none() {
            if self.get(CLIENT_PASSWORDS).is_some() {
                let remedy = "set KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092 and \
                              KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SASL_PLAINTEXT";
                return Err(refuse(CLIENT_PASSWORDS, "no listener requires authentication", remedy).into());
            }
            let all = [("broker", "PLAINTEXT://:9092"), ("controller", "CONTROLLER://:9093")];
            let own: Vec<_> =
                all.iter().filter(|(role, _)| roles.contains(role)).map(|(_, own)| *own).collect();
            if !own.is_empty() {
                settings.set_default("listeners", &own.join(","));
            }
        }
        // Bitnami's image gives the internal topics one replica. Kafka's default of three is kept only if
        // this node is both broker and controller and there are at least three voters, which are then taken
        // to be brokers too.
        let is_combined = roles.contains("broker") && roles.contains("controller");
        if !is_combined || entries(settings, "controller.quorum.voters").count() < 3 {
            use_one_replica(settings);
        }
        Ok(())
    }

    /// Adds the TLS and SASL settings that the listeners need, and returns warnings.
    ///
    /// # Errors
    /// If a listener lacks its key store or its passwords.
    pub(crate) fn add_security_settings(&self, settings: &mut Settings) -> Result<Vec<String>, ConfigErrors> {
        let listeners = protocols(settings);
        if listeners.values().any(|protocol| protocol.ends_with("SSL")) && !has_foreign_key_store(settings) {
            self.add_stores(settings)?;
        }
        let clients = self.client_users()?;
        let mut warnings = Vec::new();
        let with_sasl: Vec<_> =
            listeners.iter().filter(|(_, protocol)| protocol.starts_with("SASL")).collect();
        if with_sasl.is_empty() && !clients.is_empty() {
            warnings.push(format!(
                "{CLIENT_PASSWORDS} protects nothing, because no listener of this node uses SASL"
            ));
        }
        // A stray variable must not replace the users defined in a JAAS file.
        if settings.logins().keys().any(|context| context.ends_with("KafkaServer")) {
            let unused =
                self.values.keys().filter(|name| name.contains("PASSWORD") && !name.contains("CERT"));
            warnings.extend(unused.map(|name| format!("{name} has no effect: the JAAS file has the users")));
            return Ok(warnings);
        }
        for (listener, _) in with_sasl {
            self.add_login_modules(settings, listener, &clients)?;
        }
        // The initial SCRAM users are collected even without a SASL listener, because the controller creates
        // them and may have no such listener itself.
        for mechanism in [SaslMechanism::ScramSha256, SaslMechanism::ScramSha512] {
            let mut users: BTreeMap<_, _> = clients.iter().cloned().collect();
            for (key, user) in
                [(BETWEEN_BROKERS, self.inter_broker_user()), (TO_CONTROLLERS, self.controller_user())]
            {
                if settings.text(key) == Some(mechanism.name()) {
                    users.extend(user);
                }
            }
            let logins =
                users.iter().map(|(name, password)| PasswordCredentials::new(mechanism, name, password));
            settings.initial_scram_users.extend(logins);
        }
        Ok(warnings)
    }

    /// Returns the users in `KAFKA_CLIENT_USERS` with their passwords. Empty if no passwords are set.
    fn client_users(&self) -> Result<Vec<User>, ConfigErrors> {
        let split = |text: &str| -> Vec<String> {
            text.split([',', ';', ' ']).filter(|item| !item.is_empty()).map(str::to_owned).collect()
        };
        let Some(passwords) = self.get(CLIENT_PASSWORDS).map(split) else { return Ok(Vec::new()) };
        let names = split(self.get("KAFKA_CLIENT_USERS").unwrap_or("user"));
        if names.len() != passwords.len() {
            let problem = format!("there are {} passwords for {} users", passwords.len(), names.len());
            return Err(
                refuse(CLIENT_PASSWORDS, problem, "write one for each name in KAFKA_CLIENT_USERS").into()
            );
        }
        Ok(names.into_iter().zip(passwords).collect())
    }

    /// Returns the user of the variables `PREFIX_USER` and `PREFIX_PASSWORD`, if it has a password.
    fn user(&self, prefix: &str, default_name: &str) -> Option<User> {
        let name = self.get(&format!("{prefix}_USER")).unwrap_or(default_name);
        Some((name.to_owned(), self.get(&format!("{prefix}_PASSWORD"))?.to_owned()))
    }

    /// Adds the enabled mechanisms and the JAAS login modules of a SASL listener.
    fn add_login_modules(
        &self,
        settings: &mut Settings,
        listener: &str,
        clients: &[User],
    ) -> Result<(), ConfigErrors> {
        let prefix = format!("listener.name.{}", listener.to_lowercase());
        let own_enabled = format!("{prefix}.{ENABLED}");
        // `variable` is the password variable that this listener needs, `own` is the user as which this node
        // authenticates to other nodes, and `users` are those that the listener accepts.
        let (variable, own, mut users) = if is_controller(settings, listener) {
            settings.set_default(TO_CONTROLLERS, "PLAIN");
            let mechanism = settings.text(TO_CONTROLLERS).unwrap_or_default().to_owned();
            settings.set_default(&own_enabled, &mechanism);
            ("KAFKA_CONTROLLER_PASSWORD", self.controller_user(), Vec::new())
        } else if is_between_brokers(settings, listener) {
            settings.set_default(BETWEEN_BROKERS, "PLAIN");
            // If no inter-broker user is set, brokers authenticate as the first client user. This is not done
            // with an authorizer, because that user would then need the permissions of a broker.
            let may_borrow = non_blank(settings, "authorizer.class.name").is_none();
            let own = self.inter_broker_user().or(if may_borrow { clients.first().cloned() } else { None });
            ("KAFKA_INTER_BROKER_PASSWORD", own, clients.to_vec())
        } else {
            (CLIENT_PASSWORDS, None, clients.to_vec())
        };
        users.extend(own.clone());
        let is_complete = if variable == CLIENT_PASSWORDS { !users.is_empty() } else { own.is_some() };
        settings.set_default(ENABLED, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
        let enabled =
            entries(settings, if settings.get(&own_enabled).is_some() { &own_enabled } else { ENABLED });
        let mechanisms: Vec<_> =
            enabled.filter_map(SaslMechanism::named).filter(|it| it.has_password()).collect();
        let key_of =
            |mechanism: SaslMechanism| format!("{prefix}.{}.{JAAS}", mechanism.name().to_lowercase());
        let has_module = mechanisms.iter().any(|mechanism| settings.get(&key_of(*mechanism)).is_some());
        if !is_complete && !has_module && !mechanisms.is_empty() {
            let problem = format!("listener {listener} uses SASL, and Ottla has no default password");
            return Err(refuse(variable, problem, format!("set {variable}")).into());
        }
        for mechanism in mechanisms {
            settings.set_default(&key_of(mechanism), &module(mechanism, own.as_ref(), &users));
        }
        Ok(())
    }

    fn inter_broker_user(&self) -> Option<User> {
        self.user("KAFKA_INTER_BROKER", "user")
    }

    fn controller_user(&self) -> Option<User> {
        self.user("KAFKA_CONTROLLER", "controller_user")
    }

    /// Configures the key store and the trust store that are mounted into the container, unless other stores
    /// are set explicitly.
    fn add_stores(&self, settings: &mut Settings) -> Result<(), ConfigErrors> {
        let format = self.get("KAFKA_TLS_TYPE").unwrap_or("JKS").to_uppercase();
        let stores: &[(&str, &str)] = match format.as_str() {
            "PEM" => &[
                ("ssl.keystore.key", "keystore.key"),
                ("ssl.keystore.certificate.chain", "keystore.pem"),
                ("ssl.truststore.certificates", "truststore.pem"),
            ],
            _ => &[("ssl.keystore.location", "keystore.jks"), ("ssl.truststore.location", "truststore.jks")],
        };
        let names = |store: &str| {
            let ends = ["location", "key", "certificates"].map(|end| format!("ssl.{store}.{end}"));
            settings.iter().any(|(key, _)| ends.iter().any(|end| key.ends_with(end)))
        };
        let named = ["keystore", "truststore"].into_iter().filter(|store| names(store)).collect::<Vec<_>>();
        settings.set_default("ssl.client.auth", "required");
        for (key, file) in stores {
            let is_trust = file.starts_with("trust");
            let store = if is_trust { "truststore" } else { "keystore" };
            if named.contains(&store) {
                continue;
            }
            let paths = match self.get("KAFKA_TLS_TRUSTSTORE_FILE") {
                Some(path) if is_trust => vec![path.to_owned()],
                _ => CERTIFICATES.iter().map(|dir| format!("{dir}/kafka.{file}")).collect(),
            };
            let found = paths.iter().find_map(|path| Some((path, self.files.0(Path::new(path)).ok()?)));
            let Some((path, content)) = found else {
                let problem = format!("a listener uses TLS, but {} cannot be read", paths[0]);
                let remedy = format!("mount the file, or set {}", super::variable_of(key));
                return Err(ConfigError::Rule { place: (*key).to_owned(), problem, remedy }.into());
            };
            settings.set_default(key, if format == "PEM" { &content } else { path });
            settings.set_default(&format!("ssl.{store}.type"), &format);
        }
        let Some(password) = self.get("KAFKA_CERTIFICATE_PASSWORD") else { return Ok(()) };
        settings.set_default("ssl.key.password", password);
        for store in ["keystore", "truststore"] {
            let is_file = settings.get(&format!("ssl.{store}.location")).is_some();
            if is_file && settings.text(&format!("ssl.{store}.type")) != Some("PEM") {
                settings.set_default(&format!("ssl.{store}.password"), password);
            }
        }
        Ok(())
    }
}

/// True if the key store is set by something other than a `KAFKA_CFG_*` variable, such as a file or a plain
/// `KAFKA_*` variable. In that case Bitnami's TLS defaults do not apply.
fn has_foreign_key_store(settings: &Settings) -> bool {
    let is_bitnamis = |origin: &Origin| matches!(origin, Origin::Variable(name) if name.starts_with(CFG));
    let is_store = |key: &str| key.ends_with("ssl.keystore.location") || key.ends_with("ssl.keystore.key");
    settings.iter().any(|(key, setting)| is_store(key) && !is_bitnamis(&setting.origin))
}

/// Returns the security protocol of each listener that this node listens on or connects to, by listener name.
fn protocols(settings: &Settings) -> BTreeMap<String, String> {
    let served = endpoints(settings, "listeners").into_iter().map(|endpoint| endpoint.name);
    let names = served.chain(entries(settings, "controller.listener.names").map(str::to_uppercase));
    let with_protocol = |name: String| {
        let mut map = entries(settings, "listener.security.protocol.map").filter_map(|it| it.split_once(':'));
        let mapped = map.find(|(known, _)| known.trim().eq_ignore_ascii_case(&name));
        let protocol = mapped.map_or(name.clone(), |(_, protocol)| protocol.trim().to_uppercase());
        (name, protocol)
    };
    names.map(with_protocol).collect()
}

fn is_controller(settings: &Settings, listener: &str) -> bool {
    entries(settings, "controller.listener.names").any(|name| name.eq_ignore_ascii_case(listener))
}

fn is_between_brokers(settings: &Settings, listener: &str) -> bool {
    let name = non_blank(settings, "inter.broker.listener.name")
        .or(non_blank(settings, "security.inter.broker.protocol"));
    name.unwrap_or("PLAINTEXT").eq_ignore_ascii_case(listener)
}

/// Builds a value for `sasl.jaas.config`. `own` is the user as which this node authenticates to other nodes.
/// `users` are only included for PLAIN.
fn module(mechanism: SaslMechanism, own: Option<&User>, users: &[User]) -> String {
    let quoted =
        |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"));
    let mut text = format!("{} required", mechanism.login_module());
    if let Some((name, password)) = own {
        text += &format!(" username={} password={}", quoted(name), quoted(password));
    }
    if mechanism == SaslMechanism::Plain {
        for (name, password) in users {
            text += &format!(" {}={}", quoted(&format!("user_{name}")), quoted(password));
        }
    }
    text + ";"
}
