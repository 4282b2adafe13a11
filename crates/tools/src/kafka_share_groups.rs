//! `kafka-share-groups`: lists, describes and deletes share groups (KIP-932), and changes their offsets.

mod change;
mod describe;

use crate::{
    Console, Exit, ParsedOptions,
    group_tools::{
        self, GroupType, check_available, check_describe, check_mode, check_scenario, check_scope, options,
    },
    options::{CONFIG, SERVERS, Syntax, flag, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to list, describe, reset and delete share groups.",
    options: &[
        flag("all-groups", "All share groups, in place of --group."),
        flag("all-topics", "With --reset-offsets: all topics for which the group has offsets."),
        SERVERS,
        CONFIG,
        flag("delete", "Deletes groups with their offsets. They must not have members."),
        flag("delete-offsets", "Deletes the offsets of topics in a group without members."),
        flag("describe", "Shows the offsets of groups, or their members or state."),
        options::DRY_RUN,
        options::EXECUTE,
        value("group", "ID", "The group. May be repeated with --describe and --delete."),
        flag("list", "Lists the ids of all share groups."),
        flag("members", "With --describe: the members."),
        flag("offsets", "With --describe: start offsets and lag. This is the default."),
        flag("reset-offsets", "Sets the offsets of a group without members. Needs --dry-run or --execute."),
        options::STATE,
        options::TIMEOUT,
        options::TO_DATETIME,
        options::TO_EARLIEST,
        options::TO_LATEST,
        value(
            "topic",
            "NAME[:N,...]",
            "The topic, or with --reset-offsets some partitions. May be repeated.",
        ),
        flag("verbose", "With --describe: more columns."),
    ],
};

const ACTIONS: [&str; 5] = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];

const SHARE: GroupType = GroupType { name: "Share", states: &["Stable", "Dead", "Empty"] };

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    let action = check(&options)?;
    group_tools::end(run(action, &options, console), "share", &options, console)
}

fn run(action: &str, options: &ParsedOptions, console: &mut Console) -> Result<(), Exit> {
    let client = &group_tools::connect(options)?;
    wait(async {
        match action {
            "list" => Ok(SHARE.list(client, options, console).await?),
            "describe" => Ok(describe::describe(client, options, console).await?),
            "delete" => Ok(change::delete(client, options, console).await?),
            "delete-offsets" => Ok(change::delete_offsets(client, options, console).await?),
            _ => change::reset_offsets(client, options, console).await,
        }
    })
}

/// Validates the combination of options, and returns the action.
fn check(options: &ParsedOptions) -> Result<&'static str, Exit> {
    check_available(options)?;
    options.require(&["bootstrap-server"])?;
    if options.has("describe") {
        check_scope(options, "[all-groups], [group]")?;
        check_describe(options)?;
    }
    if options.has("delete")
        && let Some(problem) = delete_usage_error(options)
    {
        return Err(options.usage(format_args!("Option [delete] {problem}")));
    }
    if options.has("delete-offsets") && !(options.has("group") && options.has("topic")) {
        return Err(options.usage("Option [delete-offsets] takes the following options: [group], [topic]"));
    }
    if options.has("reset-offsets") {
        check_mode(options)?;
        if let Some(problem) = reset_usage_error(options) {
            return Err(options.usage(format_args!("Option [reset-offsets] {problem}")));
        }
        check_scenario(options)?;
    }
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("topic", &["list", "describe"])?;
    options.action(&ACTIONS, "--list, --describe, --delete, --reset-offsets, --delete-offsets.")
}

/// Returns the end of the error message if the options are invalid for `--delete`.
fn delete_usage_error(options: &ParsedOptions) -> Option<&'static str> {
    match (options.has("group"), options.has("all-groups")) {
        (false, false) => Some("takes the options [group] or [all-groups]"),
        (true, true) => Some("takes either [group] or [all-groups], not both."),
        _ => options.has("topic").then_some("does not take the option: [topic]"),
    }
}

/// Returns the end of the error message if `--reset-offsets` lacks a required option.
fn reset_usage_error(options: &ParsedOptions) -> Option<&'static str> {
    let needs: [(&[&str], &'static str); 4] = [
        (&["execute", "dry-run"], "takes the option: [execute] or [dry-run]"),
        (&["group"], "takes the option: [group]"),
        (&["all-topics", "topic"], "takes one of these options: [all-topics], [topic]"),
        (
            &["to-datetime", "to-earliest", "to-latest"],
            "takes one of these options: [to-datetime], [to-earliest], [to-latest]",
        ),
    ];
    needs
        .into_iter()
        .find(|(one_of, _)| !one_of.iter().any(|option| options.has(option)))
        .map(|(_, text)| text)
}
