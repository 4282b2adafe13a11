//! The typed configuration of the console.

use crate::{
    KeyStoreConfig, Location, Secret, TlsConfig, WebAddress, fields::fields, reader::Reader, rule::Rule,
};

fields! {
    /// `ottla.console.*`.
    ConsoleConfig(from: Reader<'_>) {
        /// False if the node has no console.
        is_on: bool = { mode(from) != "off" };
        /// True if the console refuses all changes.
        is_read_only: bool = { mode(from) == "read-only" };
        address: Option<String> = "ottla.console.address";
        host_names: Vec<String> = "ottla.console.host.names";
        has_tls: bool = "ottla.console.ssl.enable";
        /// `ottla.console.login.listener`.
        login_listener: Option<String> = {
            from.layers.text("ottla.console.login.listener").filter(|name| !name.is_empty())
        };
        /// `ottla.console.path.prefix`: empty, or a path without a slash at its end.
        path_prefix: String = { path_prefix(from) };
        /// `ottla.console.schema.registry.*`. `None` if the console uses this node's registry, or none.
        outside_registry: Option<OutsideRegistry> = { outside_registry(from) };
    }
}

/// A schema registry that the console reaches by HTTP.
#[derive(Clone, Debug, PartialEq)]
pub struct OutsideRegistry {
    /// The start of all URLs. Its path has no query, and no slash at its end.
    pub address: WebAddress,
    /// The login, as `user:password`.
    pub login: Option<Secret>,
    /// The settings for `https`.
    pub tls: TlsConfig,
}

impl ConsoleConfig {
    /// The name in the prefix of the console's own TLS settings, as if it were a listener.
    pub const LISTENER: &str = "CONSOLE";
}

fn mode(from: &Reader<'_>) -> String {
    from.layers.text("ottla.console.mode").unwrap_or_default()
}

/// Reads the prefix. Its characters need no escapes in URLs, HTML, cookies and the patterns of routes.
fn path_prefix(from: &mut Reader<'_>) -> String {
    const KEY: &str = "ottla.console.path.prefix";
    let text = from.layers.text(KEY).unwrap_or_default();
    let prefix = text.strip_suffix('/').unwrap_or(&text);
    let is_plain = |part: &str| {
        !matches!(part, "" | "." | "..")
            && part.chars().all(|it| it.is_ascii_alphanumeric() || "-._~".contains(it))
    };
    if !prefix.is_empty() && !prefix.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_plain)) {
        let remedy = "use a path such as /tools/kafka, with letters, digits and the signs - . _ ~";
        from.rules.push(Rule::new(KEY, format!("{text:?} is not a plain absolute path"), remedy));
    }
    prefix.to_owned()
}

fn outside_registry(from: &mut Reader<'_>) -> Option<OutsideRegistry> {
    const URL: &str = "ottla.console.schema.registry.url";
    const LOGIN: &str = "ottla.console.schema.registry.user.info";
    let text = |key| from.layers.fixed.text(key).filter(|text| !text.is_empty()).map(str::to_owned);
    let url = text(URL)?;
    let login = text(LOGIN).map(Secret);
    let location = text("ottla.console.schema.registry.ca.location");
    if login.as_ref().is_some_and(|login| !login.0.contains(':')) {
        from.rules.push(Rule::new(LOGIN, "the login has no colon", "write it as user:password"));
    }
    // The URL may have a password, so no error repeats a part of it.
    let mut address = match Location::parse(&url) {
        Ok(Location::Web(address)) if !url.contains(['?', ',', '@']) => address,
        _ => {
            let remedy = format!("use one URL such as https://registry:8081, and put a login into {LOGIN}");
            from.rules.push(Rule::new(URL, "the value is not a plain URL of a web server", remedy));
            return None;
        }
    };
    address.path.truncate(address.path.trim_end_matches('/').len());
    let tls = TlsConfig {
        trust_store: KeyStoreConfig { format: "PEM".into(), location, ..KeyStoreConfig::default() },
        protocols: vec!["TLSv1.2".into(), "TLSv1.3".into()],
        checks_host_names: true,
        ..TlsConfig::default()
    };
    Some(OutsideRegistry { address, login, tls })
}
