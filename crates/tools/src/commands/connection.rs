//! How a command finds the cluster and authenticates.
//!
//! All sources are merged into Kafka's client properties. Options override environment variables, which
//! override the file of `--command-config`, which overrides the profile.

mod options;
mod remedy;

use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use ottla_balancer_manager::CALL_TIMEOUT;
use ottla_client::{Client, ClientOptions};
use ottla_config::{JvmProperties, SaslMechanism, Secret, parse_login_file};

use super::{profile::Profiles, prompt};
use crate::{
    JAVA,
    client::Settings,
    exception::{Class, Exception},
};
pub use options::ConnectionOptions;
pub(super) use options::variable;

/// The address of a node with the default configuration.
const DEFAULT_SERVER: &str = "localhost:9092";
/// Milliseconds after which a connection attempt fails, so that a wrong address is noticed soon.
const SETUP_TIMEOUT_MS: &str = "5000";

pub(super) const SERVERS: &str = "bootstrap.servers";
pub(super) const REGISTRY: &str = "schema.registry.url";
const PROTOCOL: &str = "security.protocol";
const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";

/// The client properties of the selected cluster. They may contain passwords.
pub struct Connection {
    pub(super) settings: Settings,
    /// The name of the profile that the settings are based on.
    profile: Option<String>,
    /// True if nothing has named a cluster.
    is_default_address: bool,
    /// False if the registry must not get the credentials, because they belong to a profile whose registry
    /// has been replaced by another.
    trusts_registry: bool,
}

impl Connection {
    /// Collects the client properties, and asks for a missing password. Nothing is connected yet. With an
    /// empty `environment`, no profile is used.
    ///
    /// # Errors
    /// A file cannot be read, or the sources contradict each other.
    pub fn new(options: &ConnectionOptions, environment: &[(String, String)]) -> Result<Self> {
        Self::collect(options, environment, Profiles::of(environment).ok().as_ref())
    }

    /// Same as [`new`](Self::new), but only `--profile` selects a profile. This is for commands that change a
    /// cluster without a prompt, which would reveal a forgotten selection.
    ///
    /// # Errors
    /// Same as [`new`](Self::new).
    pub fn without_selected_profile(
        options: &ConnectionOptions,
        environment: &[(String, String)],
    ) -> Result<Self> {
        let profiles = options.profile.as_ref().map(|_| Profiles::of(environment)).transpose()?;
        Self::collect(options, environment, profiles.as_ref())
    }

    /// Same as [`new`](Self::new), but only the given profiles can be selected.
    pub(super) fn collect(
        options: &ConnectionOptions,
        environment: &[(String, String)],
        profiles: Option<&Profiles>,
    ) -> Result<Self> {
        JAVA.get_or_init(|| JvmProperties::read(environment));
        let given = options.or_variables(environment)?;
        let file = command_config(options)?;
        let mut settings = Settings::default();
        let mut profile = None;
        if let Some(profiles) = profiles {
            profile = select_profile(options, &given, &file, profiles.current()?)?;
            settings = profile.as_ref().map(|name| profiles.load(name)).transpose()?.unwrap_or_default();
        }
        ensure!(
            options.profile.is_none() || profile.is_some(),
            "--profile cannot be used here. Leave it out"
        );
        let profile_registry = settings.get(REGISTRY).map(str::to_owned);
        settings.extend(file);
        given.registry.iter().for_each(|url| settings.set(REGISTRY, url));
        let trusts_registry = profile.is_none()
            || (options.profile.is_some() && options.registry.is_some())
            || settings.get(REGISTRY) == profile_registry.as_deref();
        set_security(&mut settings, &given, variable(environment, "OTTLA_PASSWORD"))?;
        let servers = given.bootstrap_server.or(settings.get(SERVERS).map(Into::into));
        let address = servers.as_deref().unwrap_or(DEFAULT_SERVER);
        ensure!(
            Settings::are_addresses(address.trim_end_matches(',')),
            "{address} is not an address. Write it as HOST:PORT, such as {DEFAULT_SERVER}"
        );
        Ok(Self {
            settings: settings.with_servers(address),
            profile,
            is_default_address: servers.is_none(),
            trusts_registry,
        })
    }

    /// Returns a client, which connects with its first request.
    ///
    /// # Errors
    /// A setting is wrong, or no broker's name can be resolved.
    pub fn client(&self) -> Result<Client> {
        let mut settings = self.settings.clone();
        settings.set_default("socket.connection.setup.timeout.ms", SETUP_TIMEOUT_MS);
        crate::hints::client_keys(&settings);
        let options = settings.client_options().map_err(|error| match error.to_string() {
            text if text.starts_with("No resolvable") => {
                let source = self.profile.as_ref().map(|name| format!(" in the profile {name}"));
                anyhow!(
                    "no broker's host name can be resolved. Check the address{}",
                    source.unwrap_or_default()
                )
            }
            text => anyhow!(text),
        })?;
        let timeout = settings.get("default.api.timeout.ms").map_or(CALL_TIMEOUT, |_| options.timeout);
        Ok(Client::new(ClientOptions { timeout, notice: None, ..options }))
    }

    /// Returns a client after one broker has answered, so that a wrong address or password fails at once
    /// instead of being retried, or mistaken for a lost quorum.
    pub(super) async fn connect(&self) -> Result<Client> {
        let client = self.client()?;
        client.cluster_without_retries().await?;
        Ok(client)
    }

    /// Makes confirmation prompts name this cluster or registry, and the profile.
    pub(super) fn set_prompt_target(&self, noun: &str, address: &str) {
        let profile = self.profile.as_ref().map(|name| format!(" (profile {name})")).unwrap_or_default();
        prompt::TARGET.set(Some(format!("the {noun} at {address}{profile}")));
    }

    /// Returns the principal as which the command acts, unless a certificate, ticket or token determines it.
    pub(super) fn principal(&self) -> Option<String> {
        match protocol(&self.settings) {
            (false, false) => Some("User:ANONYMOUS".into()),
            (true, false) => None,
            (_, true) => jaas_option(&self.settings, "username").map(|name| format!("User:{name}")),
        }
    }

    /// Returns `user:password` for the schema registry. The default is the SASL login, except that a password
    /// which the brokers get over TLS is never sent over plain HTTP.
    pub(super) fn registry_credentials(&self, is_https: bool) -> Option<Secret> {
        let (has_tls, _) = protocol(&self.settings);
        let option = |name| jaas_option(&self.settings, name);
        let login = match self.settings.get("basic.auth.user.info") {
            _ if !self.trusts_registry => return None,
            Some(own) => own.to_owned(),
            None if has_tls && !is_https => return None,
            None => format!("{}:{}", option("username")?, option("password")?),
        };
        Some(Secret(login))
    }
}

fn command_config(options: &ConnectionOptions) -> Result<Settings> {
    Settings::load(options.command_config.as_deref()).map_err(|error: Exception| match error.class {
        Class::NoSuchFile => anyhow!("the file {error} of --command-config does not exist"),
        _ => anyhow!("cannot read the file of --command-config: {error}"),
    })
}

/// Chooses the profile. Its credentials go to another address only if the command line names both, because a
/// forgotten variable or selection would otherwise leak a password. `given` includes the variables.
fn select_profile(
    options: &ConnectionOptions,
    given: &ConnectionOptions,
    file: &Settings,
    current: Option<String>,
) -> Result<Option<String>> {
    if options.bootstrap_server.is_some() {
        return Ok(options.profile.clone());
    }
    let source = match (&given.bootstrap_server, file.get(SERVERS)) {
        (Some(_), _) => "OTTLA_BOOTSTRAP_SERVER",
        (None, Some(_)) => "the file of --command-config",
        (None, None) => return Ok(given.profile.clone().or(current)),
    };
    match &given.profile {
        Some(name) => bail!("both the profile {name} and {source} name a cluster. Remove one of them"),
        None => Ok(None),
    }
}

/// Returns whether the settings select TLS, and whether they select SASL.
fn protocol(settings: &Settings) -> (bool, bool) {
    let name = settings.get(PROTOCOL).unwrap_or_default().trim().to_uppercase();
    (name.ends_with("SSL"), name.starts_with("SASL"))
}

/// Translates the options for TLS and SASL into client properties.
fn set_security(settings: &mut Settings, given: &ConnectionOptions, password: Option<&str>) -> Result<()> {
    let before = protocol(settings);
    let after = (before.0 || given.tls || given.tls_ca.is_some(), before.1 || given.sasl_user.is_some());
    match after {
        _ if after == before => {}
        (true, true) => settings.set(PROTOCOL, "SASL_SSL"),
        (true, false) => settings.set(PROTOCOL, "SSL"),
        (false, _) => settings.set(PROTOCOL, "SASL_PLAINTEXT"),
    }
    if let Some(file) = &given.tls_ca {
        ensure!(Path::new(file).exists(), "the file {file} of --tls-ca does not exist");
        // The path is absolute, so that a profile works in any directory.
        let path = std::path::absolute(file).context("--tls-ca needs the path of a PEM file")?;
        settings.remove_prefixed("ssl.truststore.");
        settings.set("ssl.truststore.type", "PEM");
        settings.set("ssl.truststore.location", &path.to_string_lossy());
    }
    match given.sasl_user.clone().or_else(|| jaas_option(settings, "username")) {
        Some(user) if after.1 => set_login(settings, given, &user, password),
        _ if given.password_stdin || given.sasl_mechanism.is_some() => bail!("SASL needs a user. Add --user"),
        _ => Ok(()),
    }
}

/// Sets the mechanism and the login module for a user with a password.
fn set_login(
    settings: &mut Settings,
    given: &ConnectionOptions,
    user: &str,
    password: Option<&str>,
) -> Result<()> {
    let named = |name: &str| SaslMechanism::named(&name.trim().to_uppercase()).filter(|it| it.has_password());
    let mechanism = match &given.sasl_mechanism {
        Some(name) => named(name).with_context(|| {
            format!("{name} is not a mechanism for passwords. Choose SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN")
        })?,
        None => settings.get(MECHANISM).and_then(named).unwrap_or(SaslMechanism::ScramSha512),
    };
    settings.set(MECHANISM, mechanism.name());
    let is_stored = jaas_option(settings, "username").is_some_and(|stored| stored == user)
        && jaas_option(settings, "password").is_some();
    let password = match password {
        _ if given.password_stdin => prompt::password_from_stdin()?,
        Some(password) => password.to_owned(),
        None if is_stored => return Ok(()),
        None => prompt::password(&format!("Password of {user}"))?.with_context(|| {
            format!("the user {user} needs a password. Set OTTLA_PASSWORD, or add --password-stdin")
        })?,
    };
    let [user, password] =
        [user, &password].map(|text| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"));
    let module = mechanism.login_module();
    settings.set(JAAS, &format!("{module} required username=\"{user}\" password=\"{password}\";"));
    Ok(())
}

/// Returns an option of the login module in `sasl.jaas.config`, such as `username`.
pub(super) fn jaas_option(settings: &Settings, name: &str) -> Option<String> {
    let contexts = parse_login_file(&format!("KafkaClient {{ {}\n}};", settings.get(JAAS)?)).ok()?;
    Some(contexts.get("KafkaClient")?.first()?.option(name)?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_only_a_profile_on_the_command_line_when_asked_to() {
        let home = tempfile::tempdir().expect("creates");
        let profiles = home.path().join("ottla/profiles");
        std::fs::create_dir_all(&profiles).expect("creates");
        std::fs::write(profiles.join("prod.properties"), "bootstrap.servers=prod:1").expect("writes");
        let environment = [
            ("XDG_CONFIG_HOME".to_owned(), home.path().display().to_string()),
            ("OTTLA_PROFILE".to_owned(), "prod".to_owned()),
        ];
        let address =
            |made: Result<Connection>| made.expect("is valid").settings.get(SERVERS).map(str::to_owned);
        let unnamed = ConnectionOptions::default();
        let named = ConnectionOptions { profile: Some("prod".into()), ..ConnectionOptions::default() };
        assert_eq!(address(Connection::new(&unnamed, &environment)).as_deref(), Some("prod:1"));
        let explicit = |options| address(Connection::without_selected_profile(options, &environment));
        assert_eq!(explicit(&unnamed).as_deref(), Some(DEFAULT_SERVER));
        assert_eq!(explicit(&named).as_deref(), Some("prod:1"));
    }
}
