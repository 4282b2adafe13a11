//! `kafka-broker-api-versions`: prints the APIs of every broker. Many health checks only use its exit code.

use std::{collections::BTreeMap, fmt::Write as _};

use ottla_codec::{
    api::{self, APIS, Api},
    messages::ApiVersionsRequest,
};
use ottla_types::CollectTree as _;

use crate::{
    client::{Client, Destination, Node, Settings, connect},
    console::Console,
    exception::{Exception, Exit, Result},
    options::{CONFIG, SERVERS, Syntax},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool prints which versions of Kafka's APIs each broker supports.",
    options: &[SERVERS, CONFIG],
};

/// Name of the call in error messages.
const CALL: &str = "apiVersions";

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    execute(args, console).map_err(Exit::with_message)
}

fn execute(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    options.require(&["bootstrap-server"])?;
    let servers = options.value("bootstrap-server")?.unwrap_or_default();
    let mut settings = Settings::of(&options)?;
    // Use a short timeout, so that health checks quickly detect an unresponsive broker.
    settings.set_default("request.timeout.ms", "5000");
    let client = connect(&settings)?;
    Ok(wait(print(&client, servers, console))?)
}

async fn print(client: &Client, servers: &str, console: &mut Console) -> Result<()> {
    let Ok(cluster) = client.cluster_without_retries().await else {
        let nodes: Vec<_> =
            (1..).zip(servers.split(',')).map(|(id, server)| show_node(server, -id, None)).collect();
        let text = format!("Request METADATA failed on brokers [{}]", nodes.join(", "));
        return Err(Exception::new("java.lang.RuntimeException", text));
    };
    for Node { id, address: (host, port), rack, .. } in cluster.nodes {
        let request = |_| {
            let software = ApiVersionsRequest::default().with_client_software_name("ottla".into());
            software.with_client_software_version(env!("CARGO_PKG_VERSION").into())
        };
        let response = client.call(CALL, Destination::Node(id), request, |_, response| {
            Exception::check(response.error_code, None)?;
            Ok(response
                .api_keys
                .iter()
                // Leave out Ottla's private APIs, which Kafka's tool does not see.
                .filter(|api| api.api_key < api::OTTLA_RAFT)
                .map(|api| (api.api_key, (api.min_version, api.max_version)))
                .collect_tree())
        });
        let response = response
            .await
            .map_or_else(|exception: Exception| format!("ERROR: {exception}"), |versions| show(&versions));
        console.line(format_args!(
            "{} -> {response}",
            show_node(&format!("{host}:{port}"), id, rack.as_deref())
        ));
    }
    Ok(())
}

fn show_node(address: &str, id: i32, rack: Option<&str>) -> String {
    let rack = rack.unwrap_or("null");
    format!("{address} (id: {id} rack: {rack} isFenced: false)")
}

/// Formats the supported versions by API key, including the APIs of Kafka's brokers that this broker lacks.
fn show(versions: &BTreeMap<i16, (i16, i16)>) -> String {
    let missing =
        APIS.iter().filter(|api| api.broker && !versions.contains_key(&api.key)).map(|api| (api.key, None));
    let all: BTreeMap<i16, _> =
        versions.iter().map(|(key, versions)| (*key, Some(*versions))).chain(missing).collect_tree();
    let lines: Vec<_> = all.into_iter().map(|(key, versions)| line(key, versions)).collect();
    format!("(\n\t{}\n)", lines.join(",\n\t"))
}

fn line(key: i16, versions: Option<(i16, i16)>) -> String {
    let known_api = api::by_key(key);
    let mut text = format!("{}({key}): ", known_api.map_or("UNKNOWN", |api| api.name));
    let Some((min, max)) = versions else { return text + "UNSUPPORTED" };
    let _ = if min == max { write!(text, "{min}") } else { write!(text, "{min} to {max}") };
    text += &known_api.map(|api| usable(api, min, max)).unwrap_or_default();
    text
}

/// Formats the newest version that both the broker and a client of this Kafka version support.
fn usable(api: &Api, min: i16, max: i16) -> String {
    if api.max < min {
        " [unusable: node too new]".into()
    } else if max < api.min {
        " [unusable: node too old]".into()
    } else {
        format!(" [usable: {}]", api.max.min(max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_which_versions_are_usable() {
        let metadata = api::by_key(api::METADATA).expect("an API");
        assert_eq!(
            line(api::METADATA, Some((0, 99))),
            format!("Metadata(3): 0 to 99 [usable: {}]", metadata.max)
        );
        assert_eq!(line(api::METADATA, Some((98, 99))), "Metadata(3): 98 to 99 [unusable: node too new]");
        assert_eq!(line(api::METADATA, Some((-1, -1))), "Metadata(3): -1 [unusable: node too old]");
        assert_eq!(line(api::METADATA, None), "Metadata(3): UNSUPPORTED");
        assert_eq!(line(999, Some((0, 1))), "UNKNOWN(999): 0 to 1");
    }
}
