//! `ottla debug bundle`: collects the state of a cluster for a bug report (docs/cli.md).
//!
//! The bundle has only what nodes return for requests that describe them. It thus cannot contain records,
//! local files, or the client's own settings. Nodes already withhold the values of passwords and of unknown
//! keys, so only URLs remain to be hidden here.

use std::{
    fmt::Display,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::PathBuf,
};

use anyhow::{Context as _, Result};
use flate2::{Compression, write::GzEncoder};
use futures::future::join_all;
use ottla_balancer_manager::CALL_TIMEOUT;
use ottla_client::{Client, Config, ConfigScope, Destination, Error, Node, Resource};
use ottla_codec::messages::OttlaReportRequest;
use ottla_config::Location;
use ottla_report::{Report, section};
use ottla_types::{Clock as _, SystemClock};
use serde_json::{Value, json};

use super::{Connection, Output, cluster, count};

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla debug bundle
  ottla debug bundle --output report.tar.gz";

/// The sections of each node's report.
const SECTIONS: i32 =
    section::METRICS | section::DECISIONS | section::SAMPLES | section::DISKS | section::TOPICS;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Collects versions, configuration, metrics and the diagnosis, without secrets or records
    #[command(after_help = EXAMPLES)]
    Bundle {
        /// The archive, which must not exist yet [default: ottla-bundle-TIME.tar.gz]
        #[arg(long, short, value_name = "FILE")]
        output: Option<PathBuf>,
    },
}

/// The files of the archive by name, each with its content or the reason why it is missing.
type Parts = Vec<(String, Result<String, String>)>;

/// Runs the subcommand, and returns the exit code.
pub(super) async fn run(command: &Command, connection: &Connection, output: &mut Output) -> Result<u8> {
    let Command::Bundle { output: path } = command;
    let now = SystemClock::new().wall().0.unsigned_abs() / 1000;
    let path = path.clone().unwrap_or_else(|| format!("ottla-bundle-{now}.tar.gz").into());
    // Without any broker the bundle would be empty, and the likely cause is a wrong address or password.
    let client = connection.connect().await?;
    let mut parts = Box::pin(collect(&client, connection)).await?;
    let missing = parts.iter().filter_map(|(name, it)| Some(format!("{name}: {}", it.as_ref().err()?)));
    let missing = Vec::from_iter(missing);
    let about =
        json!({ "client_version": env!("CARGO_PKG_VERSION"), "timestamp": now * 1000, "missing": missing });
    parts.push(("bundle.json".into(), Ok(format!("{about:#}\n"))));

    let failure = || format!("cannot write {}. Choose another file with --output", path.display());
    let file = File::options().write(true).create_new(true).mode(0o600).open(&path).with_context(failure)?;
    write(file, &parts, now).inspect_err(|_| _ = fs::remove_file(&path)).with_context(failure)?;
    output.print_json(|| json!({ "file": path.to_string_lossy(), "missing": missing }));
    output.line(format_args!("Wrote {}.", path.display()));
    if !missing.is_empty() {
        output.line(format_args!("It lacks {}:\n  {}", count(missing.len(), "part"), missing.join("\n  ")));
    }
    output.line("It has no passwords or records, but it names hosts, topics, groups and users.");
    Ok(0)
}

async fn collect(client: &Client, connection: &Connection) -> Result<Parts> {
    let mut nodes = client.cluster_with_fenced().await?.nodes;
    let mut parts = vec![
        part("status.json", cluster::status_as_json(client).await),
        part("topics.json", topics(client).await),
    ];
    // This comes last, because without an active controller it would delay later requests.
    let quorum = client.quorum().await;
    parts.extend(quorum.as_ref().err().map(|error| part("separate controllers", Err(error))));
    for voter in quorum.map(|quorum| quorum.nodes).unwrap_or_default() {
        if let Some(at) = voter.listeners.first()
            && nodes.iter().all(|node| node.id != voter.node_id.0)
        {
            let address = (at.host.as_str().into(), at.port);
            nodes.push(Node { id: voter.node_id.0, address, rack: None, fenced: false });
        }
    }
    for of_node in join_all(nodes.into_iter().map(|node| of_node(connection, node))).await {
        parts.extend(of_node?);
    }
    Ok(parts)
}

fn part(name: &str, result: Result<Value, impl Display>) -> (String, Result<String, String>) {
    (name.to_owned(), result.map(|value| format!("{value:#}\n")).map_err(|error| format!("{error:#}")))
}

/// Returns the placement and the configuration of all topics that the user may describe.
async fn topics(client: &Client) -> Result<Value, Error> {
    let topics = client.topics().await?;
    let resources = Vec::from_iter(topics.iter().map(|it| Resource::new(ConfigScope::Topic, &it.name)));
    let configs = client.describe_configs(&resources, None, false).await?;
    Ok(Value::from_iter(topics.iter().zip(configs).map(|(topic, config)| {
        let partitions = topic.partitions.iter().map(|it| {
            let leader = (it.leader >= 0).then_some(it.leader);
            json!({ "partition": it.index, "leader": leader, "replicas": it.replicas, "isr": it.isr })
        });
        let config = config.map_or_else(|error| error.to_string().into(), |it| without_secrets(&it));
        json!({ "topic": topic.name, "configs": config, "partitions": Value::from_iter(partitions) })
    })))
}

/// Collects the files of one node. It gets its own client, because a shared one would forget the addresses of
/// fenced brokers and controllers.
async fn of_node(connection: &Connection, node: Node) -> Result<Parts> {
    let id = node.id;
    let client = connection.client()?;
    client.set_nodes(vec![node]);
    let name = |file: &str| format!("nodes/{id}/{file}");
    let request = |_| OttlaReportRequest { parts: SECTIONS, ..Default::default() };
    let response = client.once("report", Destination::Node(id), CALL_TIMEOUT, request).await;
    if let Some(error) = response.as_ref().err().filter(|error| error.is_retriable()) {
        return Ok(vec![part(&name(""), Err(error))]);
    }
    let config = client.configs(&[Resource::new(ConfigScope::Broker, id.to_string())], false).await;
    let mut parts = vec![part(&name("config.json"), config.map(|it| without_secrets(&it[0])))];
    let report = response.map_err(anyhow::Error::from).and_then(|(_, response)| {
        Error::check(response.error_code, None)?;
        Ok(serde_json::from_slice::<Report>(&response.report)?)
    });
    match report {
        Ok(Report { denied, metrics, decisions, samples, disks, topics, .. }) => {
            let privileged = |text| match denied {
                0 => Ok(text),
                _ => Err("this needs the permission Alter on the cluster".to_owned()),
            };
            parts.push((name("metrics.txt"), privileged(metrics)));
            parts.push((name("audit.json"), privileged(format!("{:#}\n", json!(decisions)))));
            let usage = json!({ "load": samples, "disks": disks, "topics": topics });
            parts.push((name("usage.json"), Ok(format!("{usage:#}\n"))));
        }
        Err(error) => parts.push(part(&name("{metrics.txt,audit.json,usage.json}"), Err(error))),
    }
    Ok(parts)
}

/// Returns the settings that differ from their defaults.
fn without_secrets(config: &Config) -> Value {
    Value::from_iter(config.explicit_entries().map(|entry| {
        let is_public =
            |value: &&str| !entry.is_sensitive && !Location::may_contain_secret(&entry.name, value);
        (entry.name.as_str(), entry.value.as_deref().filter(is_public).unwrap_or("[hidden]"))
    }))
}

/// Writes the parts that were collected as a tar archive with gzip. `time` is in seconds since 1970.
fn write(file: File, parts: &Parts, time: u64) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, content) in parts {
        let Ok(content) = content else { continue };
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(time);
        archive.append_data(&mut header, format!("ottla-bundle/{name}"), content.as_bytes())?;
    }
    archive.into_inner()?.finish()?.flush()
}
