//! `kafka-reassign-partitions`: moves replicas between brokers and between log directories.

mod generate;
mod log_dirs;
mod moves;
mod plan;
mod requests;
mod throttles;

use crate::{
    Console, Exit, ParsedOptions, Result, Settings, connect,
    exception::failed,
    options::{CONFIG, Syntax, flag, optional, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to move topic partitions between replicas.",
    options: &[
        flag("additional", "With --execute: starts despite running reassignments, or changes a throttle."),
        optional("bootstrap-controller", "HOST:PORT", "With --list and --cancel: controllers to connect to."),
        optional("bootstrap-server", "HOST:PORT", "Brokers to connect to first, separated by commas."),
        value("broker-list", "ID,...", "With --generate: the brokers that get the replicas."),
        flag("cancel", "Cancels the moves of --reassignment-json-file, and removes the throttles."),
        CONFIG,
        flag("disable-rack-aware", "With --generate: ignores the racks of brokers."),
        flag("disallow-replication-factor-change", "With --execute: keeps the replication factor, or fails."),
        flag("execute", "Starts the moves of --reassignment-json-file."),
        flag("generate", "Proposes a new replica assignment for some topics, without applying it."),
        flag("list", "Lists the running reassignments."),
        flag("preserve-throttles", "With --verify and --cancel: keeps the throttles."),
        value(
            "reassignment-json-file",
            "FILE",
            "The target replicas, for example: {\"partitions\": [{\"topic\": \"a\", \"partition\": 1, \
             \"replicas\": [1, 2], \"log_dirs\": [\"any\", \"/disk2\"]}]}. log_dirs is optional.",
        ),
        value("replica-alter-log-dirs-throttle", "BYTES", "Bytes per second between log directories."),
        value("throttle", "BYTES", "Bytes per second for moves between brokers."),
        value("timeout", "MS", "Maximum wait for moves between log directories to start. Default: 10000."),
        value(
            "topics-to-move-json-file",
            "FILE",
            "With --generate: the topics, for example: {\"topics\": [{\"topic\": \"a\"}]}",
        ),
        flag("verify", "Shows the progress of --reassignment-json-file. Removes the throttles at the end."),
    ],
};

/// The option that names the file with the reassignment plan.
const PLAN: &str = "reassignment-json-file";

/// Each action with its required options and its optional ones.
const ACTIONS: [(&str, &[&str], &[&str]); 5] = [
    ("generate", &["topics-to-move-json-file", "broker-list"], &["disable-rack-aware"]),
    (
        "execute",
        &[PLAN],
        &["additional", "throttle", "replica-alter-log-dirs-throttle", "timeout", moves::SAME_FACTOR],
    ),
    ("verify", &[PLAN], &["preserve-throttles"]),
    ("cancel", &[PLAN], &["bootstrap-controller", "preserve-throttles", "timeout"]),
    ("list", &[], &["bootstrap-controller"]),
];

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    let action = action(&options)?;
    wait(run(action, &options, console)).map_err(|exception| Exit::from(exception).print_to_stdout("Error"))
}

/// Returns the action, if the other options fit it.
fn action(options: &ParsedOptions) -> Result<&'static str, Exit> {
    let chosen: Vec<_> = ACTIONS.into_iter().filter(|(name, ..)| options.has(name)).collect();
    let [(action, required, further)] = chosen[..] else {
        let all = ACTIONS.map(|(name, ..)| format!("--{name}")).join(", ");
        return Err(options.usage(format_args!("Command must include exactly one action: {all}")));
    };
    let count = options.count(&["bootstrap-server", "bootstrap-controller"]);
    options
        .refuse_if(count == 2, "Please don't specify both --bootstrap-server and --bootstrap-controller")?;
    options.refuse_if(count == 0, "Please specify either --bootstrap-server or --bootstrap-controller")?;
    options.require(required)?;
    let allowed = [&[action, "bootstrap-server", "command-config"][..], required, further].concat();
    match options.names().find(|name| !allowed.contains(name)) {
        Some(name) => {
            Err(options.usage(format!("Option \"[{name}]\" can't be used with action \"[{action}]\"")))
        }
        None => Ok(action),
    }
}

async fn run(action: &str, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let mut settings = Settings::of(options)?;
    settings.set_default("client.id", "reassign-partitions-tool");
    let client = connect(&settings)?;
    match action {
        "generate" => generate::generate(&client, options, console).await,
        "execute" => moves::execute(&client, options, console).await,
        "verify" => moves::verify(&client, options, console).await,
        "cancel" => moves::cancel(&client, options, console).await,
        _ => moves::list(&client, console).await,
    }
}

/// Returns the plural suffix for `count` things.
const fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Formats all elements and joins them with commas.
fn commas<T: ToString>(elements: impl IntoIterator<Item = T>) -> String {
    crate::java::join(elements, ",")
}
