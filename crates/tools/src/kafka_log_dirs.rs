//! `kafka-log-dirs`: prints the log directories of brokers, with the sizes of their partitions, as JSON.

use std::collections::BTreeSet;

use ottla_client::{Client, text};
use ottla_codec::{
    messages::describe_log_dirs_response::{DescribeLogDirsPartition, DescribeLogDirsResult},
    persisted::json::Json,
};
use ottla_types::{ErrorCode, NodeId, TopicPartition};

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings, connect,
    exception::Class,
    java,
    options::{CONFIG, SERVERS, Syntax, flag, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool prints the log directories of brokers and the partitions in them.",
    options: &[
        SERVERS,
        value("broker-list", "ID,...", "Only these brokers."),
        CONFIG,
        flag("describe", "REQUIRED: prints the log directories."),
        value("topic-list", "NAME,...", "Only partitions of these topics."),
    ],
};

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    execute(args, console).map_err(Exit::with_terse_message)
}

fn execute(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    options.require(&["bootstrap-server", "describe"])?;
    let mut settings = Settings::of(&options)?;
    settings.set_default("client.id", "log-dirs-tool");
    let client = connect(&settings)?;
    Ok(wait(describe(&client, &options, console))?)
}

/// Splits the comma-separated value of an option, and drops empty elements.
fn list<'a>(options: &'a ParsedOptions, option: &str) -> Result<Vec<&'a str>> {
    let values = options.value(option)?.unwrap_or_default().split(',');
    Ok(values.filter(|value| !value.is_empty()).collect())
}

async fn describe(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let topics = list(options, "topic-list")?;
    let requested = list(options, "broker-list")?;
    let requested = requested.into_iter().map(java::parse_int).collect::<Result<BTreeSet<_>, _>>()?;
    let cluster = client.cluster().await.map_err(Exception::from_future)?;
    let all: BTreeSet<NodeId> = cluster.nodes.iter().map(|node| node.id).collect();
    let missing: Vec<_> = requested.difference(&all).copied().collect();
    if !missing.is_empty() {
        let missing = java::join(missing, ",");
        let all = java::join(all, ",");
        return Err(Exception::terse(format!(
            "ERROR: The given brokers do not exist from --broker-list: {missing}. Current existent brokers: {all}"
        )));
    }
    let brokers = if requested.is_empty() { all } else { requested };
    console.line("Querying brokers for log directories information");
    console.flush();
    let mut described = Vec::new();
    for id in &brokers {
        let log_dirs = log_dirs(client.log_dirs(*id, None).await.map_err(Exception::from_future)?, &topics);
        described
            .push(object(vec![("broker", Json::Number((*id).into())), ("logDirs", Json::Array(log_dirs))]));
    }
    let ids = java::join(brokers, ",");
    console.line(format_args!("Received log directory information from brokers {ids}"));
    console.line(object(vec![("version", Json::Number(1)), ("brokers", Json::Array(described))]));
    Ok(())
}

/// Builds a JSON object whose fields are in the iteration order of a Java `HashMap`.
fn object(fields: Vec<(&'static str, Json)>) -> Json {
    Json::Object(java::map_order(fields, |(name, _)| name))
}

fn log_dirs(results: Vec<DescribeLogDirsResult>, topics: &[&str]) -> Vec<Json> {
    let results = java::map_order(results, |result| result.log_dir.as_str());
    let described = results.into_iter().map(|result| {
        let partitions = result
            .topics
            .iter()
            .filter(|topic| topics.is_empty() || topics.contains(&topic.name.as_str()))
            .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.name.as_str(), partition)))
            .map(|(topic, partition)| (TopicPartition::new(topic, partition.partition_index), partition))
            .collect();
        let partitions = java::partition_order(partitions, |(at, _)| at);
        let partitions =
            partitions.into_iter().map(|(at, partition)| show_partition(&at, partition)).collect();
        let error = match ErrorCode(result.error_code) {
            ErrorCode::NONE => Json::Null,
            code => Json::Text(text(&Class::Code(code).to_string())),
        };
        object(vec![
            ("logDir", Json::Text(text(&result.log_dir))),
            ("error", error),
            ("partitions", Json::Array(partitions)),
        ])
    });
    described.collect()
}

fn show_partition(at: &TopicPartition, partition: &DescribeLogDirsPartition) -> Json {
    object(vec![
        ("partition", Json::Text(text(&at.to_string()))),
        ("size", Json::Number(partition.partition_size)),
        ("offsetLag", Json::Number(partition.offset_lag)),
        ("isFuture", Json::Bool(partition.is_future_key)),
    ])
}
