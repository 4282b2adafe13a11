//! The typed configuration of the console.

use crate::{fields::fields, reader::Reader, rule::Rule};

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
    }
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
