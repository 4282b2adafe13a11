//! `kafka-streams-groups`: lists, describes and deletes Streams groups (KIP-1071), and changes their offsets.

mod delete;
mod describe;
mod offsets;

use crate::{
    console::Console,
    exception::{Class, Exit},
    group_tools::{
        self, GroupType, check_available, check_describe, check_mode, check_scenario, check_scope, options,
    },
    options::{CONFIG, ParsedOptions, SERVERS, Syntax, flag, value},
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
    let given = &SYNTAX.parse(args)?;
    check(given)?;
    let client = &group_tools::connect(given)?;
    wait(async {
        if given.has("list") {
            Ok(STREAMS.list(client, given, console).await?)
        } else if given.has("describe") {
            Ok(describe::describe(client, given, console).await?)
        } else if given.has("delete") {
            Ok(delete::groups(client, given, console).await?)
        } else if given.has("delete-offsets") {
            Ok(offsets::delete(client, given, console).await?)
        } else {
            offsets::reset(client, given, console).await
        }
    })
}

/// Validates the combination of options.
fn check(given: &ParsedOptions) -> Result<(), Exit> {
    check_available(given)?;
    given.require(&["bootstrap-server"])?;
    check_scope(given, "[all-groups], [group]")?;
    if given.has("describe") {
        check_describe(given)?;
    }
    if given.has("reset-offsets") {
        check_mode(given)?;
        check_scenario(given)?;
    }
    if let Some(problem) =
        offsets_usage_error(given).or_else(|| internal_topics_usage_error(given).map(str::to_owned))
    {
        return Err(given.usage(problem));
    }
    given.exclude("group", &["all-groups", "list"])?;
    given.exclude("input-topic", &["list", "describe"])?;
    let actions = "--list, --describe, --delete, --reset-offsets, or --delete-offsets";
    let text = format!("Command must include exactly one action: {actions}.");
    given.refuse_if(given.count(&ACTIONS) != 1, &text)
}

/// Returns an error message if the offset options are invalid for the action.
fn offsets_usage_error(given: &ParsedOptions) -> Option<String> {
    let has_topics = given.has("input-topic") || given.has("all-input-topics");
    let has_mode = given.has("dry-run") || given.has("execute");
    let groups = given.values("group");
    Some(if given.has("delete") && has_topics {
        "Kafka Streams does not support topic-specific offset deletion from a streams group.".into()
    } else if given.has("delete-offsets") && (!has_topics || groups.is_empty()) {
        "Option [delete-offsets] takes the [group] and one of these options: [all-input-topics], [input-topic]".into()
    } else if given.has("delete-offsets") && groups.len() > 1 {
        format!(
            "Option [delete-offsets] supports only one [group] at a time, but found: [{}]",
            groups.join(", ")
        )
    } else if given.has("reset-offsets") && !has_mode {
        "Option [reset-offsets] takes the option: [execute] or [dry-run]".into()
    } else if !given.has("reset-offsets") && has_mode {
        "Only Option [reset-offsets] accepts [execute] or [dry-run]".into()
    } else {
        return None;
    })
}

/// Returns an error message if the options for deleting internal topics are invalid for the action.
fn internal_topics_usage_error(given: &ParsedOptions) -> Option<&'static str> {
    if given.has("execute") {
        None
    } else if !given.has("delete-all-internal-topics") {
        let text = "Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.";
        given.has("delete-internal-topic").then_some(text)
    } else if given.has("reset-offsets") {
        Some("Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used.")
    } else {
        let text =
            "Option [delete-all-internal-topics] takes one of these options: [delete], [reset-offsets]";
        (!given.has("delete")).then_some(text)
    }
}
