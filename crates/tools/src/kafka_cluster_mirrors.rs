//! `kafka-cluster-mirrors`: mirrors another cluster with its offsets, and performs the cutover
//! (docs/mirrors.md).
//!
//! A mirror continuously copies topics of a source cluster into read-only mirror topics of this cluster. The
//! cutover (`--stop`) ends the copying and makes these topics writable.
//!
//! The names follow KIP-1279. No Kafka release includes this tool, so its output format is Ottla's own. The
//! actions are in [`crate::mirrors`].

use anyhow::{Result, anyhow};
use ottla_mirror_state::{MirrorChange, Patterns, Values};
use serde_json::json;

use crate::{
    Console, Exit, ParsedOptions,
    commands::{Connection, ConnectionOptions, UNHEALTHY},
    mirrors::{MirrorCommand, PrintedRefusal, parse_kind},
    options::{CONFIG, SERVERS, Syntax, flag, value},
    wait,
};

/// Default of `--timeout`, in seconds.
const DEFAULT_TIMEOUT: u32 = 300;

static SYNTAX: Syntax = Syntax {
    about: "This tool mirrors another cluster into this one, with the same offsets, and cuts over.",
    options: &[
        value(
            "accept",
            "KIND,...",
            "With --stop --drain or --start: goes on despite differences in topics, records, groups, replicas, acls, \
             users or compaction.",
        ),
        flag("alter", "Replaces all settings of a mirror by those of --mirror-config."),
        SERVERS,
        CONFIG,
        flag("create", "Checks the source, creates a mirror, and begins to copy."),
        flag("delete", "Removes a mirror whose topics have stopped. The topics stay."),
        flag("describe", "Shows the state and lag of each partition, and the groups."),
        flag("drain", "With --stop: first waits until everything is copied and the source is idle."),
        flag("failed", "With --describe: shows only failed partitions."),
        flag("json", "Prints the state as JSON. Other lines go to standard error."),
        flag("list", "Lists the mirrors."),
        value("mirror", "NAME", "The mirror."),
        value("mirror-config", "FILE", "File with the source's bootstrap.servers, and further settings."),
        flag("pause", "Pauses the copying. The topics stay read-only."),
        flag(
            "recover",
            "Copies topics anew that differ from the source. Their old logs become stray directories.",
        ),
        flag("resume", "Resumes copying after --pause."),
        flag("start", "Turns existing --topics into read-only mirror topics, as for a failback."),
        flag("stop", "Cuts over: makes the topics writable. Without --drain, uncopied records are lost."),
        value(
            "timeout",
            "SECONDS",
            "With --stop, --start or --recover: the longest wait. The default is 300.",
        ),
        value("topics", "PATTERN,...", "Only these topics."),
        flag("watch", "With --describe: first shows the progress until the mirror has caught up."),
    ],
};

/// Each action with its required options and its optional ones.
const ACTIONS: [(&str, &[&str], &[&str]); 10] = [
    ("create", &["mirror", "mirror-config"], &[]),
    ("alter", &["mirror", "mirror-config"], &[]),
    ("list", &[], &[]),
    ("describe", &[], &["mirror", "topics", "failed", "watch"]),
    ("pause", &["mirror"], &["topics"]),
    ("resume", &["mirror"], &["topics"]),
    ("stop", &["mirror"], &["topics", "drain", "timeout", "accept"]),
    ("start", &["mirror", "topics"], &["timeout", "accept"]),
    ("recover", &["mirror"], &["topics", "timeout"]),
    ("delete", &["mirror"], &[]),
];

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    let action = action(&options)?;
    match wait(Box::pin(run(action, &options, console))) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Exit::code(UNHEALTHY)),
        Err(error) if error.is::<PrintedRefusal>() => Err(Exit::code(1)),
        Err(error) => {
            if options.has("json") {
                console.line(format_args!("{:#}", json!({ "error": error.to_string() })));
            }
            Err(Exit::refused(format!("error: {error}\n")))
        }
    }
}

/// Returns the action on the command line, after checking that the other options fit it.
fn action(options: &ParsedOptions) -> Result<&'static str, Exit> {
    let Some((action, required, optional)) = ACTIONS.into_iter().find(|(name, ..)| options.has(name)) else {
        return Err(options.usage(format!("Give one of --{}.", ACTIONS.map(|(name, ..)| name).join(", --"))));
    };
    options.require(&["bootstrap-server"])?;
    options.require(required)?;
    let allowed = [&[action, "bootstrap-server", "command-config", "json"], required, optional].concat();
    match options.names().find(|name| !allowed.contains(name)) {
        Some("topics") if required.contains(&"mirror-config") => {
            Err(options.usage(format!("--{action} takes its topics from topics.include in --mirror-config.")))
        }
        // An operator who has only forgotten --drain must not get an emergency cutover.
        None if action == "stop" && options.has("accept") && !options.has("drain") => {
            Err(options.usage("--accept needs --drain. Without both, --stop is an emergency cutover."))
        }
        Some(other) => Err(options.usage(format!("--{other} cannot be used with --{action}."))),
        None => {
            options.refuse_if(options.values("mirror") == [""], "--mirror needs a name.").map(|()| action)
        }
    }
}

/// Runs the action. Returns false if the mirror needs attention.
async fn run(action: &str, options: &ParsedOptions, console: &mut Console) -> Result<bool> {
    let value = |name| options.value(name).map_err(|error| anyhow!("{error}"));
    let patterns = |list| {
        Patterns::parse(list)
            .ok_or_else(|| anyhow!("--topics needs regular expressions. '.*' matches all topics"))
    };
    let timeout = options.number("timeout").map_err(|error| anyhow!("{error}"))?.unwrap_or(DEFAULT_TIMEOUT);
    let connection = ConnectionOptions {
        bootstrap_server: value("bootstrap-server")?.map(str::to_owned),
        command_config: value("command-config")?.map(str::to_owned),
        ..ConnectionOptions::default()
    };
    let accepted = options.values("accept").into_iter().flat_map(|list| list.split(',')).map(parse_kind);
    let accepted = accepted.collect::<Result<_, _>>().map_err(|text| anyhow!("--accept: {text}"))?;
    let mut mirror = MirrorCommand {
        client: Connection::new(&connection, &[])?.client()?,
        name: value("mirror")?.unwrap_or_default().to_owned(),
        topics: value("topics")?.map(patterns).transpose()?,
        is_json: options.has("json"),
        console,
        reword: &|text, _| text.to_owned(),
        ask: None,
        accepted,
        comparison: None,
    };
    let file = value("mirror-config")?;
    let is_healthy = match action {
        "describe" => return mirror.describe(options.has("failed"), options.has("watch")).await,
        "list" => return mirror.list().await,
        "create" => mirror.configure(file, Values::new(), MirrorChange::Create).await?,
        "alter" => mirror.configure(file, Values::new(), MirrorChange::Alter).await?,
        "pause" => mirror.set_state("Paused", MirrorChange::Pause).await?,
        "resume" => mirror.set_state("Resumed", MirrorChange::Resume).await?,
        "stop" => mirror.stop(options.has("drain"), timeout).await?,
        "start" => mirror.start(timeout).await?,
        "recover" => mirror.recover(timeout).await?,
        _ => mirror.delete().await?,
    };
    mirror.print_result_as_json().await?;
    Ok(is_healthy)
}
