//! `kafka-leader-election`: triggers preferred or unclean leader elections.

use ottla_client::Election;
use ottla_types::{ErrorCode, TopicPartition};

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings, connect,
    exception::failed,
    java,
    options::{CONFIG, SERVERS, Syntax, flag, unparsable, value},
    partition_file, wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool elects new leaders for partitions.",
    options: &[
        value("admin.config", "FILE", "Deprecated: the same as --command-config."),
        flag("all-topic-partitions", "Elects leaders for all partitions that need one."),
        SERVERS,
        CONFIG,
        value(
            "election-type",
            "TYPE",
            "REQUIRED: preferred, or unclean. An unclean election loses records, but helps when no replica is in sync.",
        ),
        value("partition", "N", "With --topic: the partition."),
        value(
            "path-to-json-file",
            "FILE",
            "The partitions, for example: {\"partitions\": [{\"topic\": \"a\", \"partition\": 1}]}",
        ),
        value("topic", "NAME", "The topic of --partition."),
    ],
};

/// Default timeout for the election, in milliseconds.
const TIMEOUT: &str = "30000";

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    execute(args, console).map_err(Exit::with_message)
}

fn execute(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    check(&options)?;
    let kind = election(options.value("election-type")?.unwrap_or_default())?;
    let partitions =
        match (options.value("path-to-json-file")?, options.value("topic")?, options.number("partition")?) {
            (Some(file), ..) => Some(partition_file::elections(file)?),
            (None, Some(topic), Some(partition)) => Some(vec![TopicPartition::new(topic, partition)]),
            _ => None,
        };
    let mut config = options.value("command-config")?;
    if options.has("admin.config") {
        let advice = "Use --command-config instead.";
        console.line(format_args!(
            "Option --admin.config has been deprecated and will be removed in a future version. {advice}"
        ));
        config = options.value("admin.config")?;
    }
    let mut settings =
        Settings::load(config)?.with_servers(options.value("bootstrap-server")?.unwrap_or_default());
    for (key, value) in [("default.api.timeout.ms", TIMEOUT), ("request.timeout.ms", "15000")] {
        settings.set_default(key, value);
    }
    let client = connect(&settings)?;
    let results = wait(client.elect(kind, partitions.as_deref())).map_err(Exception::from);
    let results = results.map_err(|exception| {
        let text = match exception.code {
            ErrorCode::REQUEST_TIMED_OUT => "Timeout waiting for election results",
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "Not authorized to perform leader election",
            _ => return exception.wrap_in_execution_exception().wrap_in_runtime_exception(),
        };
        console.line(text);
        failed(text).caused_by(exception)
    })?;
    Ok(report(kind, results, console)?)
}

/// Validates the combination of options.
fn check(options: &ParsedOptions) -> Result<(), Exit> {
    let missing: Vec<_> =
        ["bootstrap-server", "election-type"].into_iter().filter(|name| !options.has(name)).collect();
    if !missing.is_empty() {
        return Err(failed(format!("Missing required option(s): {}", missing.join(", "))).into());
    }
    options.exclude("admin.config", &["command-config"])?;
    let sources = ["topic", "all-topic-partitions", "path-to-json-file"];
    if options.count(&sources) != 1 {
        let sources = sources.join(", ");
        return Err(
            failed(format!("One and only one of the following options is required: {sources}")).into()
        );
    }
    match (options.has("topic"), options.has("partition")) {
        (true, false) => Err(failed("Missing required option(s): partition").into()),
        (false, true) => Err(failed("Option partition is only allowed if topic is used").into()),
        _ => Ok(()),
    }
}

fn election(text: &str) -> Result<Election> {
    match text.to_lowercase().as_str() {
        "preferred" => Ok(Election::Preferred),
        "unclean" => Ok(Election::Unclean),
        _ => Err(unparsable("election-type", text)),
    }
}

type ElectionResults = Vec<(TopicPartition, Result<(), ottla_client::Error>)>;

/// Prints the results. Fails if a partition has no new leader, although it needs one.
fn report(kind: Election, results: ElectionResults, console: &mut Console) -> Result<()> {
    let mut succeeded = Vec::new();
    let mut unneeded = Vec::new();
    let mut errors = Vec::new();
    for (at, result) in results {
        match result.map_err(Exception::from) {
            Ok(()) => succeeded.push(at),
            Err(exception) if exception.code == ErrorCode::ELECTION_NOT_NEEDED => unneeded.push(at),
            Err(exception) => errors.push((at, exception)),
        }
    }
    let name = if kind == Election::Preferred { "PREFERRED" } else { "UNCLEAN" };
    let show = |partitions: Vec<TopicPartition>| java::join(java::partition_order(partitions, |at| at), ", ");
    if !succeeded.is_empty() {
        let partitions = show(succeeded);
        console.line(format_args!(
            "Successfully completed leader election ({name}) for partitions {partitions}"
        ));
    }
    if !unneeded.is_empty() {
        console.line(format_args!("Valid replica already elected for partitions {}", show(unneeded)));
    }
    let count = errors.len();
    for (at, exception) in java::partition_order(errors, |(at, _)| at) {
        let exception = exception.with_class_name();
        console
            .line(format_args!("Error completing leader election ({name}) for partition: {at}: {exception}"));
    }
    if count > 0 { Err(failed(format!("{count} replica(s) could not be elected"))) } else { Ok(()) }
}
