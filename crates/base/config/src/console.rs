//! The typed configuration of the console.

use crate::{fields::fields, reader::Reader};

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
    }
}

impl ConsoleConfig {
    /// The name in the prefix of the console's own TLS settings, as if it were a listener.
    pub const LISTENER: &str = "CONSOLE";
}

fn mode(from: &Reader<'_>) -> String {
    from.layers.text("ottla.console.mode").unwrap_or_default()
}
