//! `kafka-groups`: lists groups of all types.

use ottla_client::GroupListing;

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings, connect,
    group_tools::canonical_name,
    java,
    options::{CONFIG, SERVERS, Syntax, flag, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to list groups of all types.",
    options: &[
        SERVERS,
        CONFIG,
        flag(
            "consumer",
            "Only groups of consumers, with either protocol, and groups that only have offsets.",
        ),
        value("group-type", "TYPE", "Only groups of this type: classic, consumer, share or streams."),
        flag("list", "Lists the groups."),
        value("protocol", "PROTOCOL", "Only groups with this protocol type, such as connect."),
        flag("share", "Only share groups."),
        flag("streams", "Only Streams groups."),
    ],
};

const TYPES: [&str; 4] = ["Classic", "Consumer", "Share", "Streams"];

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse_or_usage(args)?;
    run(&options, console).map_err(Exit::with_message)
}

fn run(options: &ParsedOptions, console: &mut Console) -> Result<(), Exit> {
    options.refuse_if(!options.has("bootstrap-server"), "Missing required option(s) [bootstrap-server]")?;
    options.refuse_if(!options.has("list"), "Command must include exactly one action: --list.")?;
    let filter = Filter::of(options)?;
    let settings = Settings::of(options)?;
    let mut groups = wait(all_groups(&settings)).map_err(|error| Exit::Printed {
        code: 1,
        out: format!("Error while executing groups command : {error}\n"),
        err: format!("ERROR {}", error.trace()),
    })?;
    groups.retain(|group| filter.selects(group));
    show(&groups, console);
    Ok(())
}

async fn all_groups(settings: &Settings) -> Result<Vec<GroupListing>> {
    let client = connect(settings)?;
    let groups = client.groups(&[], &[]).await?;
    Ok(java::map_order(groups, |group| &group.id))
}

/// The groups that the options select.
struct Filter<'a> {
    kind: Option<&'a str>,
    protocol: Option<&'a str>,
    only_consumers: bool,
}

impl<'a> Filter<'a> {
    fn of(options: &'a ParsedOptions) -> Result<Self, Exit> {
        let kind = options.value("group-type")?;
        if kind.is_some_and(|kind| !TYPES.contains(&canonical_name(&TYPES, kind))) {
            return Err(Exception::illegal_argument("--group-type must be a valid group type.").into());
        }
        options.exclude("consumer", &["group-type", "protocol", "share", "streams"])?;
        options.exclude("share", &["group-type", "protocol", "streams"])?;
        options.exclude("streams", &["group-type", "protocol"])?;
        Ok(Self {
            kind: kind.or_else(|| ["share", "streams"].into_iter().find(|kind| options.has(kind))),
            protocol: options.value("protocol")?,
            only_consumers: options.has("consumer"),
        })
    }

    fn selects(&self, group: &GroupListing) -> bool {
        self.kind.is_none_or(|kind| kind.eq_ignore_ascii_case(&group.kind))
            && self.protocol.is_none_or(|protocol| protocol == group.protocol)
            && (!self.only_consumers || ["", "consumer"].contains(&group.protocol.as_str()))
    }
}

/// Prints a table whose columns all have the width of the longest text.
fn show(groups: &[GroupListing], console: &mut Console) {
    let texts = groups.iter().flat_map(|group| [&group.id, &group.protocol]);
    let width = texts.map(|text| text.chars().count()).max().unwrap_or(0).max(20);
    console.line(format_args!("{:<width$} {:<width$} {:<width$}", "GROUP", "TYPE", "PROTOCOL"));
    for GroupListing { id, kind, protocol, .. } in groups {
        let kind = if kind.is_empty() { "" } else { canonical_name(&TYPES, kind) };
        console.line(format_args!("{id:<width$} {kind:<width$} {protocol:<width$} "));
    }
}
