//! `kafka-streams-groups`: lists, describes and deletes Streams groups (KIP-1071), and changes their offsets.

mod delete;
mod describe;
mod offsets;

use crate::{
    Console, Exit, ParsedOptions,
    exception::Class,
    group_tools::{
        self, GroupType, check_available, check_describe, check_mode, check_scenario, check_scope, options,
    },
    options::{CONFIG, SERVERS, Syntax, flag, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to list, or describe streams groups.",
    options: &[
        flag("all-groups", "All Streams groups, in place of --group."),
        flag(
            "all-input-topics",
            "All source topics for which the group has offsets, in place of --input-topic.",
        ),
        SERVERS,
        options::BY_DURATION,
        CONFIG,
        flag("delete", "Deletes groups with their offsets. They must not have members."),
        flag("delete-all-internal-topics", "With --delete or --execute: deletes the internal topics, too."),
        value("delete-internal-topic", "NAME", "With --execute: deletes this topic, too. May be repeated."),
        flag("delete-offsets", "Deletes the offsets of a group for topics that no member reads."),
        flag("describe", "Shows the lag of groups, or their members or state."),
        options::DRY_RUN,
        options::EXECUTE,
        options::EXPORT,
        options::FROM_FILE,
        value("group", "ID", "The group. May be repeated."),
        value("input-topic", "NAME[:N,...]", "The topic, or some of its partitions. May be repeated."),
        flag("list", "Lists the ids of all Streams groups."),
        flag("members", "With --describe: the members and their tasks."),
        flag("offsets", "With --describe: the lag of all active tasks. This is the default."),
        flag("reset-offsets", "Sets the offsets of a group without members. Needs --dry-run or --execute."),
        options::SHIFT_BY,
        options::STATE,
        options::TIMEOUT,
        options::TO_CURRENT,
        options::TO_DATETIME,
        options::TO_EARLIEST,
        options::TO_LATEST,
        options::TO_OFFSET,
        flag("verbose", "With --describe: more columns."),
    ],
};

const ACTIONS: [&str; 5] = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];

const STREAMS: GroupType = GroupType {
    name: "Streams",
    states: &["Stable", "Dead", "Empty", "Assigning", "Reconciling", "NotReady"],
};

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    run(args, console).map_err(|exit| match exit {
        Exit::Uncaught(error) if matches!(error.class, Class::IllegalArgument | Class::OptionParser(_)) => {
            SYNTAX.usage(error)
        }
        Exit::Uncaught(error) => Exit::Printed {
            code: 1,
            out: format!("\nError: Executing streams group command failed due to {error}\n"),
            err: error.trace(),
        },
        printed => printed,
    })
}

fn run(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = &SYNTAX.parse(args)?;
    let action = check(options)?;
    let client = &group_tools::connect(options)?;
    wait(async {
        match action {
            "list" => Ok(STREAMS.list(client, options, console).await?),
            "describe" => Ok(describe::describe(client, options, console).await?),
            "delete" => Ok(delete::groups(client, options, console).await?),
            "delete-offsets" => Ok(offsets::delete(client, options, console).await?),
            _ => offsets::reset(client, options, console).await,
        }
    })
}

/// Validates the combination of options, and returns the action.
fn check(options: &ParsedOptions) -> Result<&'static str, Exit> {
    check_available(options)?;
    options.require(&["bootstrap-server"])?;
    check_scope(options, "[all-groups], [group]")?;
    if options.has("describe") {
        check_describe(options)?;
    }
    if options.has("reset-offsets") {
        check_mode(options)?;
        check_scenario(options)?;
    }
    if let Some(problem) =
        offsets_usage_error(options).or_else(|| internal_topics_usage_error(options).map(str::to_owned))
    {
        return Err(options.usage(problem));
    }
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("input-topic", &["list", "describe"])?;
    options.action(&ACTIONS, "--list, --describe, --delete, --reset-offsets, or --delete-offsets.")
}

/// Returns an error message if the offset options are invalid for the action.
fn offsets_usage_error(options: &ParsedOptions) -> Option<String> {
    let has_topics = options.has("input-topic") || options.has("all-input-topics");
    let has_mode = options.has("dry-run") || options.has("execute");
    let groups = options.values("group");
    Some(if options.has("delete") && has_topics {
        "Kafka Streams does not support topic-specific offset deletion from a streams group.".into()
    } else if options.has("delete-offsets") && (!has_topics || groups.is_empty()) {
        "Option [delete-offsets] takes the [group] and one of these options: [all-input-topics], [input-topic]".into()
    } else if options.has("delete-offsets") && groups.len() > 1 {
        format!(
            "Option [delete-offsets] supports only one [group] at a time, but found: [{}]",
            groups.join(", ")
        )
    } else if options.has("reset-offsets") && !has_mode {
        "Option [reset-offsets] takes the option: [execute] or [dry-run]".into()
    } else if !options.has("reset-offsets") && has_mode {
        "Only Option [reset-offsets] accepts [execute] or [dry-run]".into()
    } else {
        return None;
    })
}

/// Returns an error message if the options for deleting internal topics are invalid for the action.
fn internal_topics_usage_error(options: &ParsedOptions) -> Option<&'static str> {
    if options.has("execute") {
        None
    } else if !options.has("delete-all-internal-topics") {
        let text = "Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.";
        options.has("delete-internal-topic").then_some(text)
    } else if options.has("reset-offsets") {
        Some("Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used.")
    } else {
        let text =
            "Option [delete-all-internal-topics] takes one of these options: [delete], [reset-offsets]";
        (!options.has("delete")).then_some(text)
    }
}
