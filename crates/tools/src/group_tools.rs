//! Code shared by `kafka-consumer-groups`, `kafka-share-groups` and `kafka-streams-groups`.

mod delete;
mod list;
pub(crate) mod options;
mod plan;
pub(crate) mod reset;
mod time;

use std::fmt::Display;

pub(crate) use self::time::utc_offset;
pub(crate) use delete::{delete_offsets, show_deleted};
pub(crate) use list::GroupType;

use ottla_client::Client;

use crate::{Console, Exception, Exit, ParsedOptions, Result, Settings, console, exception::Class, java};

/// The options that tell `--reset-offsets` how to choose the new offsets. Kafka calls them scenarios.
const SCENARIOS: [&str; 8] = [
    "to-offset",
    "shift-by",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "to-current",
    "from-file",
];

/// Returns a client with the settings of `--command-config` and `--timeout`.
pub(crate) fn connect(options: &ParsedOptions) -> Result<Client> {
    let mut settings = Settings::of(options)?;
    let timeout: i64 = options.number("timeout")?.unwrap_or(30_000);
    settings.set("default.api.timeout.ms", &timeout.to_string());
    crate::client::connect(&settings)
}

/// Reports the result of `kafka-consumer-groups` or `kafka-share-groups`. As in Kafka, the exit code is 0
/// even after most errors. `kind` is `consumer` or `share`.
pub(crate) fn end(
    result: Result<(), Exit>,
    kind: &str,
    options: &ParsedOptions,
    console: &mut Console,
) -> Result<(), Exit> {
    match result {
        Err(Exit::Uncaught(error)) if error.class == Class::IllegalArgument => Err(options.usage(error)),
        Err(Exit::Uncaught(error)) => {
            print_error(console, format_args!("Executing {kind} group command failed due to {error}"));
            console.flush();
            console::error(&error.trace());
            Ok(())
        }
        result => result,
    }
}

/// Rejects options that are given without the action that they belong to.
pub(crate) fn check_available(options: &ParsedOptions) -> Result<()> {
    let needs = [
        ("members", &["describe"][..]),
        ("verbose", &["describe"]),
        ("offsets", &["describe"]),
        ("state", &["describe", "list"]),
        ("type", &["list"]),
    ];
    let unavailable = needs
        .iter()
        .filter(|(option, actions)| options.has(option) && !actions.iter().any(|action| options.has(action)));
    let unavailable: Vec<_> = unavailable.map(|(option, _)| *option).collect();
    if unavailable.is_empty() {
        return Ok(());
    }
    let text = format!(
        "Option(s) [{}] are unavailable given other options on the command line",
        unavailable.join(", ")
    );
    Err(Exception::of(Class::OptionParser("UnavailableOptionException"), text))
}

/// Checks that `--group` or `--all-groups` is given if the action needs groups. `scopes` lists these two
/// options in the order in which the tool's error message names them.
pub(crate) fn check_scope(options: &ParsedOptions, scopes: &str) -> Result<(), Exit> {
    let action = ["describe", "delete", "reset-offsets"].into_iter().find(|action| options.has(action));
    match action {
        Some(action) if !options.has("group") && !options.has("all-groups") => {
            Err(options.usage(format_args!("Option [{action}] takes one of these options: {scopes}")))
        }
        _ => Ok(()),
    }
}

/// Checks the options of `--describe`.
pub(crate) fn check_describe(options: &ParsedOptions) -> Result<(), Exit> {
    let text = "Option [describe] takes at most one of these options: [members], [offsets], [state]";
    options.refuse_if(options.count(&["members", "offsets", "state"]) > 1, text)?;
    options
        .refuse_if(options.value("state")?.is_some(), "Option [describe] does not take a value for [state]")
}

/// Refuses `--execute` together with `--dry-run`.
pub(crate) fn check_mode(options: &ParsedOptions) -> Result<(), Exit> {
    let text = "Option [reset-offsets] only accepts one of [execute] and [dry-run]";
    options.refuse_if(options.has("dry-run") && options.has("execute"), text)
}

/// Rejects a command line with more than one of the [`SCENARIOS`].
pub(crate) fn check_scenario(options: &ParsedOptions) -> Result<(), Exit> {
    SCENARIOS.into_iter().try_for_each(|scenario| {
        let others: Vec<_> = SCENARIOS.into_iter().filter(|other| *other != scenario).collect();
        options.exclude(scenario, &others)
    })
}

/// Parses a comma-separated list of group states or group types, ignoring case.
pub(crate) fn parse_filter_list(text: Option<&str>, what: &str, valid: &[&str]) -> Result<Vec<String>> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(Vec::new()) };
    let parse = |part: &str| {
        valid.iter().find(|one| one.eq_ignore_ascii_case(part.trim())).map(|one| (*one).to_owned())
    };
    java::split(text, ',').into_iter().map(parse).collect::<Option<_>>().ok_or_else(|| {
        let kind = if what == "types" { "types" } else { "states" };
        Exception::illegal_argument(format!(
            "Invalid {what} list '{text}'. Valid {kind} are: {}",
            valid.join(", ")
        ))
    })
}

/// Returns a state or type as Kafka's tools spell it, or `Unknown`.
pub(crate) fn canonical_name(all: &[&'static str], text: &str) -> &'static str {
    all.iter().copied().find(|one| one.eq_ignore_ascii_case(text)).unwrap_or("Unknown")
}

/// Formats an optional value for a table cell, with `-` for `None`.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

/// Prints an error on standard output, after an empty line.
pub(crate) fn print_error(console: &mut Console, text: impl Display) {
    console.line(format_args!("\nError: {text}"));
}
