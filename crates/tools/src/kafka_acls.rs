//! `kafka-acls`: adds, removes and lists ACLs.

pub(crate) mod acl;
mod from_options;
mod requests;

use std::io::{self, IsTerminal as _};

use ottla_client::Client;
use ottla_security_core::Principal;
use ottla_types::{SharedSort as _, java_string_hash};

use self::acl::{Acls, LITERAL, PREFIXED, pattern_type_name, show_entries};
use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings, connect, java,
    options::{BROKERS, CONTROLLERS, Syntax, flag, optional, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to manage acls on kafka.",
    options: &[
        flag("add", "Adds ACLs."),
        value("allow-host", "ADDRESS", "Address from which --allow-principal has access. Default: *, all."),
        value("allow-principal", "TYPE:NAME", "Principal that gets access. User:* stands for all users."),
        CONTROLLERS,
        BROKERS,
        flag("cluster", "Resource: the cluster."),
        optional("command-config", "FILE", "File with settings of the client, such as its credentials."),
        flag("consumer", "Stands for Read and Describe on --topic, and Read on --group."),
        value("delegation-token", "ID", "Resource: a delegation token. * stands for all."),
        value("deny-host", "ADDRESS", "Address from which --deny-principal has no access. Default: *, all."),
        value("deny-principal", "TYPE:NAME", "Principal that has no access, even if another ACL allows it."),
        flag("force", "Removes ACLs without asking for confirmation."),
        value("group", "ID", "Resource: a group. * stands for all."),
        flag("idempotent", "With --producer: also IdempotentWrite on the cluster."),
        flag("list", "Lists the ACLs of the resources, or all ACLs."),
        value(
            "operation",
            "NAME",
            "All (default), Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, \
             AlterConfigs, IdempotentWrite, CreateTokens, DescribeTokens or TwoPhaseCommit.",
        ),
        optional("principal", "TYPE:NAME", "With --list: only the ACLs of this principal."),
        flag("producer", "Stands for Write, Describe and Create on --topic."),
        flag("remove", "Removes ACLs. Without a principal, it removes all ACLs of the resources."),
        value(
            "resource-pattern-type",
            "TYPE",
            "literal (default) or prefixed. With --list and --remove also any (both types), and match (all \
             ACLs that apply to the name).",
        ),
        value("topic", "NAME", "Resource: a topic. * stands for all."),
        value("transactional-id", "ID", "Resource: a transactional id. * stands for all."),
        value("user-principal", "TYPE:NAME", "Resource: a user, for CreateTokens and DescribeTokens."),
    ],
};

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse_or_usage(args)?;
    let action = check(&options)?;
    wait(execute(action, &options, console))
        .map_err(|exit| exit.print_to_stdout("Error while executing ACL command"))
}

/// Validates the combination of options, and returns the action.
fn check(options: &ParsedOptions) -> Result<&'static str, Exit> {
    let has = |name: &str| options.has(name);
    let brokers = has("bootstrap-server");
    let controllers = has("bootstrap-controller");
    let choice = "of --bootstrap-server or --bootstrap-controller must be specified";
    options.refuse_if(brokers && controllers, &format!("Only one {choice}"))?;
    options.refuse_if(!brokers && !controllers, &format!("One {choice}"))?;
    let action = options.action(&["add", "remove", "list"], "--list, --add, --remove. ")?;
    let changes = ["producer", "consumer", "allow-host", "allow-principal", "deny-host", "deny-principal"];
    options.exclude("list", &changes)?;
    for role in ["producer", "consumer"] {
        options.exclude(role, &["operation", "deny-principal", "deny-host"])?;
    }
    options.refuse_if(
        has("principal") && !has("list"),
        "The --principal option is only available if --list is set",
    )?;
    let producer = has("producer");
    options.refuse_if(producer && !has("topic"), "With --producer you must specify a --topic")?;
    options.refuse_if(
        has("idempotent") && !producer,
        "The --idempotent option is only available if --producer is set",
    )?;
    let has_non_consumer_resource = !producer && (has("cluster") || has("transactional-id"));
    options.refuse_if(
        has("consumer") && (!has("topic") || !has("group") || has_non_consumer_resource),
        "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id \
         option should be specified.",
    )?;
    Ok(action)
}

async fn execute(action: &str, options: &ParsedOptions, console: &mut Console) -> Result<(), Exit> {
    let client = connect(&Settings::of(options)?)?;
    match action {
        "add" => add(&client, options, console).await,
        "remove" => remove(&client, options, console).await,
        _ => Ok(list(&client, options, console).await?),
    }
}

async fn add(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<(), Exit> {
    let pattern_type = from_options::pattern_type(options)?;
    if ![LITERAL, PREFIXED].contains(&pattern_type) {
        let name = pattern_type_name(pattern_type);
        let text = format!("A '--resource-pattern-type' value of '{name}' is not valid when adding acls.");
        return Err(options.usage(text));
    }
    let acls = from_options::acls(options)?;
    let text = "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.";
    options.refuse_if(acls.values().any(|entries| entries.is_empty()), text)?;
    for (pattern, entries) in &acls {
        let existing = requests::describe(client, Some(pattern)).await?.remove(pattern).unwrap_or_default();
        for entry in entries.intersection(&existing) {
            console.line(format_args!("Acl (pattern={pattern}, entry={entry}) already exists."));
        }
        let new = entries - &existing;
        if !new.is_empty() {
            console.line(format_args!("Adding ACLs for resource `{pattern}`: \n {}\n", show_entries(&new)));
        }
        // Existing ACLs are sent again, so that repeating the command is an effective retry. If metadata
        // backups are enabled, Ottla reports success only after the backup contains the change, so an earlier
        // attempt may have created the ACL and still have failed.
        requests::create(client, pattern, entries).await?;
    }
    Ok(())
}

async fn remove(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<(), Exit> {
    for (filter, entries) in &from_options::acls(options)? {
        let action = match entries.is_empty() {
            true => "delete all ACLs for".to_owned(),
            false => format!("remove ACLs: \n {}\n from", show_entries(entries)),
        };
        let question = format!("Are you sure you want to {action} resource filter `{filter}`? (y/n)");
        if options.has("force") || confirm(&question, console)? {
            requests::delete(client, filter, entries).await?;
        }
    }
    Ok(())
}

/// Asks for confirmation, and returns true if the answer is `y`. As in Kafka's tool, standard input must be a
/// terminal.
fn confirm(question: &str, console: &mut Console) -> Result<bool> {
    console.line(question);
    console.flush();
    let failed = |reason: String| Exception::new("java.io.IOException", reason);
    if !io::stdin().is_terminal() {
        return Err(failed("Standard input is not a terminal. Use --force to skip confirmation.".into()));
    }
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(|error| failed(format!("Cannot read the answer: {error}")))?;
    Ok(answer.trim_end_matches(['\r', '\n']).eq_ignore_ascii_case("y"))
}

async fn list(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let filters = from_options::patterns(options)?;
    let mut principals = options.principals("principal")?;
    let mut acls = if filters.is_empty() { requests::describe(client, None).await? } else { Acls::new() };
    for filter in &filters {
        acls.extend(requests::describe(client, Some(filter)).await?);
    }
    if principals.is_empty() {
        print(&acls, None, console);
    }
    principals.shared_sort_by(|a, b| a.as_str().cmp(b.as_str()));
    principals.dedup();
    // Reproduce the order in which Kafka's tool prints its hash set of principals.
    let hash = |one: &Principal| {
        java_string_hash(one.kind()).wrapping_mul(31).wrapping_add(java_string_hash(one.name()))
    };
    for principal in java::hash_order(principals, java::DEFAULT_CAPACITY, hash) {
        console.line(format_args!("ACLs for principal `{principal}`"));
        print(&acls, Some(principal.as_str()), console);
    }
    Ok(())
}

/// Prints all ACLs, or those of one principal.
fn print(acls: &Acls, principal: Option<&str>, console: &mut Console) {
    for (pattern, entries) in acls {
        let lines =
            show_entries(entries.iter().filter(|one| principal.is_none_or(|name| one.principal == name)));
        if !lines.is_empty() {
            console.line(format_args!("Current ACLs for resource `{pattern}`:\n{lines}\n"));
        }
    }
}
