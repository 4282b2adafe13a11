//! `kafka-consumer-groups`: lists, describes and deletes consumer groups, and changes their offsets.

mod describe;
mod reset;

use ottla_client::Client;
use regex::Regex;

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, console,
    group_tools::{
        self, canonical_name, check_available, check_describe, check_mode, check_scenario, check_scope,
        options, parse_filter_list,
    },
    java,
    options::{CONFIG, SERVERS, Syntax, flag, optional, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to list all consumer groups, describe a consumer group, delete consumer group info, or \
            reset consumer group offsets.",
    options: &[
        flag("all-groups", "All consumer groups, in place of --group."),
        flag("all-topics", "With --reset-offsets: all topics for which the group has offsets."),
        SERVERS,
        options::BY_DURATION,
        CONFIG,
        flag("delete", "Deletes groups with their offsets. They must not have members."),
        flag("delete-offsets", "Deletes the offsets of a group for topics that no member reads."),
        flag("describe", "Shows the offsets of groups, or their members or state."),
        options::DRY_RUN,
        options::EXECUTE,
        options::EXPORT,
        options::FROM_FILE,
        value("group", "ID", "The group. May be repeated."),
        flag("list", "Lists the ids of all consumer groups."),
        flag("members", "With --describe: the members."),
        flag("offsets", "With --describe: committed offsets and lag. This is the default."),
        flag("reset-offsets", "Sets the offsets of a group without members. The default is --dry-run."),
        options::SHIFT_BY,
        options::STATE,
        options::TIMEOUT,
        options::TO_CURRENT,
        options::TO_DATETIME,
        options::TO_EARLIEST,
        options::TO_LATEST,
        options::TO_OFFSET,
        value("topic", "NAME[:N,...]", "The topic, or some of its partitions. May be repeated."),
        optional("type", "TYPE,...", "With --list: shows the type, or filters by it: classic, consumer."),
        value("validate-regex", "REGEX", "Checks a regular expression for subscriptions."),
        flag("verbose", "With --describe: more columns."),
    ],
};

const ACTIONS: [&str; 6] =
    ["list", "describe", "delete", "reset-offsets", "delete-offsets", "validate-regex"];

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    check(&options)?;
    let actions = ACTIONS.map(|action| format!("--{action}")).join(", ");
    let action = options.action(&ACTIONS, &actions)?;
    if let Some(regex) = options.value("validate-regex").map_err(|error| options.usage(error))? {
        match Regex::new(regex) {
            Ok(_) => console.line(format_args!("The regular expression `{regex}` is valid.")),
            Err(error) => console.line(format_args!("The regular expression `{regex}` is invalid: {error}.")),
        }
        return Ok(());
    }
    group_tools::end(run(action, &options, console), "consumer", &options, console)
}

fn run(action: &str, options: &ParsedOptions, console: &mut Console) -> Result<(), Exit> {
    let client = group_tools::connect(options)?;
    wait(async {
        match action {
            "list" => Ok(list(&client, options, console).await?),
            "describe" => Ok(describe::describe(&client, options, console).await?),
            "delete" => Ok(delete(&client, options, console).await?),
            "reset-offsets" => reset::reset(&client, options, console).await,
            _ => {
                let group = options.value("group")?.unwrap_or_default();
                Ok(group_tools::delete_offsets(&client, group, &options.values("topic"), console).await?)
            }
        }
    })
}

/// Validates the combination of options.
fn check(options: &ParsedOptions) -> Result<(), Exit> {
    check_available(options)?;
    if !options.has("validate-regex") {
        options.require(&["bootstrap-server"])?;
    }
    check_scope(options, "[group], [all-groups]")?;
    if options.has("describe") {
        check_describe(options)?;
    }
    let text = "The consumer does not support topic-specific offset deletion from a consumer group.";
    options.refuse_if(options.has("delete") && options.has("topic"), text)?;
    if options.has("delete-offsets") && !(options.has("group") && options.has("topic")) {
        return Err(options.usage("Option [delete-offsets] takes the following options: [group], [topic]"));
    }
    if options.has("reset-offsets") {
        check_mode(options)?;
        if !options.has("dry-run") && !options.has("execute") {
            console::error(
                "WARN: No action will be performed as the --execute option is missing. In version 5.0, this command \
                 will require either --dry-run or --execute to be specified. You should add the --dry-run option \
                 explicitly if you are scripting this command and want to keep the current default behavior without \
                 prompting.\n",
            );
        }
        check_scenario(options)?;
    }
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("topic", &["list", "describe"])
}

async fn list(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let with_type = options.has("type");
    let with_state = options.has("state");
    let kinds = parse_filter_list(options.value("type")?, "types", &TYPES)?;
    let states = parse_filter_list(options.value("state")?, "state", &STATES)?;
    let groups = client.consumer_groups(&kinds, &states).await.map_err(Exception::from_future);
    let groups = java::map_order(groups?, |group| &group.id);
    if !with_type && !with_state {
        groups.iter().for_each(|group| console.line(&group.id));
        return Ok(());
    }
    let width = groups.iter().map(|group| group.id.chars().count()).max().unwrap_or(0).max(15) + 10;
    let mut row = |id: &str, kind: &str, state: &str| {
        let kind = if with_type { format!(" {kind:<20}") } else { String::new() };
        let state = if with_state { format!(" {state:<20}") } else { String::new() };
        console.line(format_args!("{id:<width$}{kind}{state}"));
    };
    row("GROUP", "TYPE", "STATE");
    groups.iter().for_each(|group| {
        row(&group.id, canonical_name(&TYPES, &group.kind), canonical_name(&STATES, &group.state))
    });
    Ok(())
}

async fn delete(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let mut outcomes = Vec::new();
    for id in java::map_order(group_ids(client, options).await?, |id| id) {
        let outcome = client.delete_group(&id).await.map_err(Into::into);
        outcomes.push((id, outcome));
    }
    group_tools::show_deleted("consumer", &outcomes, console);
    Ok(())
}

/// Types of consumer groups: the protocol of their members.
const TYPES: [&str; 2] = ["Classic", "Consumer"];

/// States of consumer groups.
const STATES: [&str; 7] =
    ["PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty", "Assigning", "Reconciling"];

/// Returns the ids of the groups that `--group` and `--all-groups` select.
async fn group_ids(client: &Client, options: &ParsedOptions) -> Result<Vec<String>> {
    if !options.has("all-groups") {
        return Ok(options.values("group").into_iter().map(str::to_owned).collect());
    }
    let groups = client.consumer_groups(&[], &[]).await.map_err(Exception::unchecked)?;
    Ok(groups.into_iter().map(|group| group.id).collect())
}
