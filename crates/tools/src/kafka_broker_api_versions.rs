//! `kafka-broker-api-versions`: prints the APIs of every broker. Many health checks only use its exit code.

use std::{collections::BTreeMap, fmt::Write as _};

use ottla_client::{Client, Destination, Node};
use ottla_codec::{
    api::{self, APIS, Api},
    messages::ApiVersionsResponse,
};
use ottla_types::CollectTree as _;

use crate::{
    Console, Exception, Exit, Result, Settings,
    client::api_versions,
    connect, java,
    options::{CONFIG, SERVERS, Syntax},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool prints which versions of Kafka's APIs each broker supports.",
    options: &[SERVERS, CONFIG],
};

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
        return Err(Exception::runtime(text));
    };
    for Node { id, address: (host, port), rack, .. } in cluster.nodes {
        let response = api_versions(client, "apiVersions", Destination::Node(id)).await;
        let text = response.map_or_else(|exception| format!("ERROR: {exception}"), |it| show(&it));
        console.line(format_args!("{} -> {text}", show_node(&format!("{host}:{port}"), id, rack.as_deref())));
    }
    Ok(())
}

fn show_node(address: &str, id: i32, rack: Option<&str>) -> String {
    let rack = rack.unwrap_or("null");
    format!("{address} (id: {id} rack: {rack} isFenced: false)")
}

/// Formats the supported versions by API key, including the APIs of Kafka's brokers that this broker lacks.
fn show(response: &ApiVersionsResponse) -> String {
    let mut all: BTreeMap<i16, _> =
        APIS.iter().filter(|api| api.broker).map(|api| (api.key, None)).collect_tree();
    // Leave out Ottla's private APIs, which Kafka's tool does not see.
    let public = response.api_keys.iter().filter(|api| api.api_key < api::OTTLA_RAFT);
    all.extend(public.map(|api| (api.api_key, Some((api.min_version, api.max_version)))));
    format!("(\n\t{}\n)", java::join(all.into_iter().map(|(key, versions)| line(key, versions)), ",\n\t"))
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
