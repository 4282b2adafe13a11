//! Settings of clients: the file of `--command-config`, and the options that override it.

use std::{collections::BTreeMap, net::ToSocketAddrs, str::FromStr, time::Duration};

use ottla_client::ClientOptions;
use ottla_config::properties;
use ottla_net::peer::{Address, PeerOptions};
use ottla_types::CollectTree as _;

use crate::{Exception, ParsedOptions, Result, console};

/// Addresses of brokers, separated by commas.
const SERVERS: &str = "bootstrap.servers";
/// Addresses of controllers, separated by commas (KIP-919).
const CONTROLLERS: &str = "bootstrap.controllers";

/// Client properties, under the names that Kafka's clients use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Reads the settings that `--command-config`, `--bootstrap-server` and `--bootstrap-controller` give.
    ///
    /// # Errors
    /// The file cannot be read, or an option was given twice.
    pub(crate) fn of(options: &ParsedOptions) -> Result<Self> {
        let settings = Self::load(options.value("command-config")?)?;
        Ok(settings.with_nodes(options.value("bootstrap-controller")?, options.value("bootstrap-server")?))
    }

    /// Reads a `.properties` file, if there is one.
    ///
    /// # Errors
    /// The file cannot be read, or has a malformed `\u` escape.
    pub(crate) fn load(file: Option<&str>) -> Result<Self> {
        let parsed = file.map(Self::properties).transpose()?.unwrap_or_default();
        Ok(Self(parsed.into_iter().map(|property| (property.key, property.value)).collect_tree()))
    }

    /// Like [`load`](Self::load), but returns each property with its line.
    pub(crate) fn properties(file: &str) -> Result<Vec<properties::Property>> {
        let bytes = std::fs::read(file).map_err(|error| Exception::unreadable(file, &error))?;
        properties::parse(&properties::decode(&bytes))
            .map_err(|error| Exception::illegal_argument(format!("{file}, {error}")))
    }

    /// Sets a value, in place of the one in the file.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.0.insert(key.into(), value.into());
    }

    /// Adds other settings, which replace existing values.
    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Removes the keys that begin with a prefix.
    pub(crate) fn remove_prefixed(&mut self, prefix: &str) {
        self.0.retain(|key, _| !key.starts_with(prefix));
    }

    /// Sets a value unless there is one.
    pub(crate) fn set_default(&mut self, key: &str, value: &str) {
        self.0.entry(key.into()).or_insert_with(|| value.into());
    }

    /// Sets values of options like `--property key=value`. Without `=`, the value is empty.
    pub(crate) fn set_all(&mut self, pairs: &[&str]) {
        for pair in pairs {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            self.set(key, value);
        }
    }

    /// Sets the bootstrap brokers.
    #[must_use]
    pub(crate) fn with_servers(mut self, servers: &str) -> Self {
        self.0.remove(CONTROLLERS);
        self.set(SERVERS, servers);
        self
    }

    /// Sets the bootstrap nodes: the controllers if they are given, otherwise the brokers.
    #[must_use]
    pub(crate) fn with_nodes(mut self, controllers: Option<&str>, servers: Option<&str>) -> Self {
        let Some(controllers) = controllers else { return self.with_servers(servers.unwrap_or_default()) };
        self.0.remove(SERVERS);
        self.set(CONTROLLERS, controllers);
        self
    }

    /// Returns all keys with their values.
    pub(crate) fn into_pairs(self) -> Vec<(String, String)> {
        self.0.into_iter().collect()
    }

    /// Returns all keys.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns a value.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// True if a value is `true` in any case. A missing value is `default`.
    pub(crate) fn is_true(&self, key: &str, default: bool) -> bool {
        self.get(key).map_or(default, |value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// Returns a number, or `default`.
    ///
    /// # Errors
    /// The value is not a number.
    pub(crate) fn number<T: FromStr>(&self, key: &str, default: T) -> Result<T> {
        let Some(text) = self.get(key) else { return Ok(default) };
        text.trim().parse().map_err(|_| {
            config(format!("Invalid value {text} for configuration {key}: Not a number of type INT"))
        })
    }

    /// Returns a time in milliseconds, or `default`.
    ///
    /// # Errors
    /// The value is not a number.
    pub(crate) fn millis(&self, key: &str, default: u64) -> Result<Duration> {
        self.number(key, default).map(Duration::from_millis)
    }

    /// Returns the settings of a client. Its notices go to standard error.
    ///
    /// # Errors
    /// A value is wrong or not supported, or no server's name can be resolved.
    pub(crate) fn client_options(&self) -> Result<ClientOptions> {
        let (controllers, bootstrap) = self.bootstrap()?;
        Ok(ClientOptions {
            bootstrap,
            controllers,
            peers: self.peer_options()?,
            timeout: self.millis("default.api.timeout.ms", 60_000)?,
            notice: Some(|line| console::error(&format!("WARN {line}\n"))),
        })
    }

    /// Returns the settings of connections.
    ///
    /// # Errors
    /// A value is wrong or not supported.
    fn peer_options(&self) -> Result<PeerOptions> {
        Ok(PeerOptions {
            client_id: self.get("client.id").unwrap_or("adminclient-1").into(),
            request_timeout: self.millis("request.timeout.ms", 30_000)?,
            setup_timeout: self.millis("socket.connection.setup.timeout.ms", 10_000)?,
            // Clients have no limit, because the records of a response can be of any size.
            max_response_bytes: i32::MAX as usize,
            security: self.security()?.into(),
            ..PeerOptions::default()
        })
    }

    /// True if every element of a comma-separated list is a valid address.
    pub(crate) fn are_addresses(text: &str) -> bool {
        text.split(',').all(|part| address(part.trim()).is_ok())
    }

    /// Returns the bootstrap addresses. The flag is true if they are controllers.
    ///
    /// # Errors
    /// An address is malformed, or no name can be resolved.
    fn bootstrap(&self) -> Result<(bool, Vec<Address>)> {
        let key = if self.get(CONTROLLERS).is_some() { CONTROLLERS } else { SERVERS };
        let mut addresses = Vec::new();
        for text in
            self.get(key).unwrap_or_default().split(',').map(str::trim).filter(|text| !text.is_empty())
        {
            let (host, port) = address(text)?;
            match (&*host, port).to_socket_addrs() {
                Ok(_) => addresses.push((host, port)),
                Err(error) => {
                    console::error(&format!("WARN Couldn't resolve server {text} from {key}: {error}\n"))
                }
            }
        }
        if addresses.is_empty() {
            return Err(config(format!("No resolvable bootstrap urls given in {key}")));
        }
        Ok((key == CONTROLLERS, addresses))
    }
}

/// Parses `host:port`, `[IPv6]:port` or `scheme://host:port`.
fn address(text: &str) -> Result<Address> {
    let invalid = || config(format!("Invalid url in bootstrap.servers: {text}"));
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let (host, port) = rest.rsplit_once(':').ok_or_else(invalid)?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if port.is_empty() || !port.bytes().all(|digit| digit.is_ascii_digit()) {
        return Err(invalid());
    }
    let port = port.parse().map_err(|_| config(format!("Invalid port in bootstrap.servers: {text}")))?;
    Ok((host.into(), port))
}

/// Returns the exception for a wrong setting.
pub(crate) fn config(message: String) -> Exception {
    Exception::new("org.apache.kafka.common.config.ConfigException", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_as_kafka_does() {
        let shown =
            |text| address(text).map(|(host, port)| format!("{host} {port}")).map_err(|e| e.to_string());
        assert_eq!(shown("localhost:9092"), Ok("localhost 9092".into()));
        assert_eq!(shown("[::1]:9092"), Ok("::1 9092".into()));
        assert_eq!(shown("PLAINTEXT://b:1"), Ok("b 1".into()));
        assert_eq!(shown("localhost"), Err("Invalid url in bootstrap.servers: localhost".into()));
        assert_eq!(shown("localhost:x"), Err("Invalid url in bootstrap.servers: localhost:x".into()));
        assert_eq!(
            shown("localhost:99999"),
            Err("Invalid port in bootstrap.servers: localhost:99999".into())
        );
    }

    #[test]
    fn options_replace_the_values_of_the_file() {
        let mut settings = Settings::default().with_servers("a:1");
        settings.set("request.timeout.ms", "5");
        assert_eq!(settings.millis("request.timeout.ms", 1), Ok(Duration::from_millis(5)));
        assert_eq!(settings.get(SERVERS), Some("a:1"));
        settings.set("request.timeout.ms", "soon");
        let wrong = settings.millis("request.timeout.ms", 1).map_err(|error| error.to_string());
        let text = "Invalid value soon for configuration request.timeout.ms: Not a number of type INT";
        assert_eq!(wrong, Err(text.into()));
    }
}
