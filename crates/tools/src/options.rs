//! Command line options with the rules and error texts of joptsimple 5.0, which most of Kafka's tools use.
//!
//! - `--name value`, `--name=value`, `-name value` and `-name=value` are the same.
//! - An option with a value takes the next argument, even if that begins with a dash.
//! - Arguments that belong to no option are ignored. After `--`, all arguments are ignored.
//! - Names cannot be abbreviated.

use std::str::FromStr;

use ottla_security_core::Principal;

use crate::{Exception, Exit, KAFKA_VERSION, Result, exception::Class, hints, subcommands::Requirement};

/// All options of a tool, except `--help` and `--version`, which every tool has.
#[derive(Debug)]
pub(crate) struct Syntax {
    /// Sentence that says what the tool does.
    pub about: &'static str,
    /// The options, in alphabetical order.
    pub options: &'static [Opt],
}

/// An option.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Opt {
    /// The name, without dashes.
    pub name: &'static str,
    /// The placeholder for the value in the help. `None` for an option without a value.
    pub value: Option<&'static str>,
    /// True if the value may be left out.
    pub is_value_optional: bool,
    /// The description in the help.
    pub help: &'static str,
    /// A one-letter alias, which only tools with [subcommands](crate::subcommands) have.
    pub short: Option<char>,
    /// Only the parser of subcommands checks this.
    pub requirement: Requirement,
}

/// Returns an option without a value.
pub(crate) const fn flag(name: &'static str, help: &'static str) -> Opt {
    Opt { name, value: None, is_value_optional: false, help, short: None, requirement: Requirement::Optional }
}

/// Returns an option that requires a value. `value` is the placeholder shown in the help.
pub(crate) const fn value(name: &'static str, value: &'static str, help: &'static str) -> Opt {
    Opt { value: Some(value), ..flag(name, help) }
}

/// Returns an option whose value is optional. The next argument is taken as its value only if it does not
/// begin with a dash.
pub(crate) const fn optional(name: &'static str, value: &'static str, help: &'static str) -> Opt {
    Opt { value: Some(value), is_value_optional: true, ..flag(name, help) }
}

/// The `--bootstrap-server` option, for tools that require it.
pub(crate) const SERVERS: Opt =
    value("bootstrap-server", "HOST:PORT", "REQUIRED: brokers to connect to first, separated by commas.");
/// The `--bootstrap-server` option, for tools that can also connect to controllers.
pub(crate) const BROKERS: Opt =
    value("bootstrap-server", "HOST:PORT", "Brokers to connect to first, separated by commas.");
/// The alternative to [`BROKERS`].
pub(crate) const CONTROLLERS: Opt =
    value("bootstrap-controller", "HOST:PORT", "Controllers to connect to first, separated by commas.");
/// The `--command-config` option, which names a file with client settings.
pub(crate) const CONFIG: Opt =
    value("command-config", "FILE", "File with settings of the client, such as its credentials.");
const HELP: Opt = flag("help", "Prints this text.");
const VERSION: Opt = flag("version", "Prints the version of Kafka whose tool this is.");

/// The options parsed from one command line.
#[derive(Debug)]
pub(crate) struct ParsedOptions {
    syntax: &'static Syntax,
    entries: Vec<(&'static str, Option<String>)>,
}

impl Syntax {
    /// Parses the arguments. Without arguments, or with `--help`, returns the usage with exit code 1, as
    /// Kafka's tools do.
    ///
    /// # Errors
    /// The tool must exit, after printing the usage, the version, or an error about an invalid argument.
    pub(crate) fn parse(&'static self, args: &[String]) -> Result<ParsedOptions, Exit> {
        let options = self.parse_options(args)?;
        if args.is_empty() || options.has(HELP.name) {
            return Err(options.usage(self.about));
        }
        if options.has(VERSION.name) {
            return Err(Exit::Printed { code: 0, out: format!("{KAFKA_VERSION}\n"), err: String::new() });
        }
        Ok(options)
    }

    /// Same as [`parse`](Self::parse), for tools that print their usage after an invalid argument.
    pub(crate) fn parse_or_usage(&'static self, args: &[String]) -> Result<ParsedOptions, Exit> {
        self.parse(args).map_err(|exit| exit.catch(|error| self.usage(error)))
    }

    fn parse_options(&'static self, args: &[String]) -> Result<ParsedOptions> {
        let mut entries = Vec::new();
        let mut args = args.iter().peekable();
        while let Some(arg) = args.next() {
            if arg == "--" {
                break;
            }
            let Some(text) = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')) else { continue };
            if text.is_empty() {
                continue;
            }
            let (name, attached) = match text.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (text, None),
            };
            let Some(option) = self.option(name) else {
                let known = self.options.iter().chain([&HELP, &VERSION]).map(|option| option.name);
                hints::suggest_argument("--", name, known);
                return Err(unrecognized(arg, name));
            };
            let value = match option.value {
                None => None,
                _ if attached.is_some() => attached,
                _ if option.is_value_optional => args.next_if(|next| !looks_like_an_option(next)).cloned(),
                _ => Some(args.next().ok_or_else(|| lacks_value(name))?.clone()),
            };
            entries.push((option.name, value));
        }
        Ok(ParsedOptions { syntax: self, entries })
    }

    fn option(&self, name: &str) -> Option<&Opt> {
        self.options.iter().chain([&HELP, &VERSION]).find(|option| option.name == name)
    }

    /// Returns the exit for a usage error, which prints the message and all options, with exit code 1.
    pub(crate) fn usage(&self, message: impl std::fmt::Display) -> Exit {
        Exit::refused(format!("{message}\n{}", self.help()))
    }

    /// Returns the table of options.
    fn help(&self) -> String {
        let headings = [("Option".to_owned(), "Description"), ("------".to_owned(), "-----------")];
        let rows = self.options.iter().chain([&HELP, &VERSION]).map(
            |Opt { name, value, is_value_optional, help, .. }| match value {
                None => (format!("--{name}"), *help),
                Some(value) if *is_value_optional => (format!("--{name} [{value}]"), *help),
                Some(value) => (format!("--{name} <{value}>"), *help),
            },
        );
        help_table("", &Vec::from_iter(headings.into_iter().chain(rows)))
    }
}

/// Formats names and their descriptions in two columns.
pub(crate) fn help_table(indent: &str, rows: &[(String, &str)]) -> String {
    let width = rows.iter().map(|row| row.0.len()).max().unwrap_or(0) + 2;
    Vec::from_iter(rows.iter().map(|(name, help)| format!("{indent}{name:width$}{help}\n"))).concat()
}

fn looks_like_an_option(arg: &str) -> bool {
    arg.starts_with('-') && arg != "-" && arg != "--"
}

/// Returns the error for a value that an option cannot have.
pub(crate) fn unparsable(name: &str, value: &str) -> Exception {
    let text = format!("Cannot parse argument '{value}' of option {name}");
    Exception::of(Class::OptionParser("OptionArgumentConversionException"), text)
}

fn lacks_value(name: &str) -> Exception {
    let text = format!("Option {name} requires an argument");
    Exception::of(Class::OptionParser("OptionMissingRequiredArgumentException"), text)
}

/// Returns the error for an unknown option. joptsimple reads a single dash as the start of a group of
/// one-letter options, which Kafka's tools do not have, so the error then names only the first letter.
fn unrecognized(arg: &str, name: &str) -> Exception {
    let name: String = if arg.starts_with("--") { name.into() } else { name.chars().take(1).collect() };
    Exception::of(
        Class::OptionParser("UnrecognizedOptionException"),
        format!("{name} is not a recognized option"),
    )
}

impl ParsedOptions {
    /// True if the option was given.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|(found, _)| *found == name)
    }

    /// Returns the names of all given options, in the order of the command line.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.entries.iter().map(|(name, _)| *name)
    }

    /// Returns all values of an option, in their order.
    pub(crate) fn values(&self, name: &str) -> Vec<&str> {
        let found = self.entries.iter().filter(|(found, _)| *found == name);
        found.filter_map(|(_, value)| value.as_deref()).collect()
    }

    /// Returns several options with their values, in the order of the command line.
    pub(crate) fn in_order<'a>(
        &'a self,
        names: &'a [&str],
    ) -> impl Iterator<Item = (&'static str, Option<&'a str>)> {
        let found = self.entries.iter().filter(|(found, _)| names.contains(found));
        found.map(|(name, value)| (*name, value.as_deref()))
    }

    /// Returns the value of an option. `None` if the option was not given, or has no value.
    ///
    /// # Errors
    /// The option has several values.
    pub(crate) fn value(&self, name: &str) -> Result<Option<&str>> {
        match self.values(name)[..] {
            [] => Ok(None),
            [value] => Ok(Some(value)),
            _ => {
                let text = format!("Found multiple arguments for option {name}, but you asked for only one");
                Err(Exception::of(Class::OptionParser("MultipleArgumentsForOptionException"), text))
            }
        }
    }

    /// Returns the value of an option as a number.
    ///
    /// # Errors
    /// The option has several values, or its value is not a number of this type.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let Some(text) = self.value(name)? else { return Ok(None) };
        text.parse().map(Some).map_err(|_| unparsable(name, text))
    }

    /// Returns the values of an option as principals, such as `User:ann`.
    ///
    /// # Errors
    /// A value has no colon.
    pub(crate) fn principals(&self, name: &str) -> Result<Vec<Principal>> {
        let parse = |text: &str| {
            let (kind, name) = text.split_once(':').ok_or_else(|| {
                let format = "principalType:principalName";
                Exception::illegal_argument(format!("expected a string in format {format} but got {text}"))
            })?;
            Ok(Principal::new(kind, name))
        };
        self.values(name).into_iter().map(str::trim).map(parse).collect()
    }

    /// Same as [`Syntax::usage`].
    pub(crate) fn usage(&self, message: impl std::fmt::Display) -> Exit {
        self.syntax.usage(message)
    }

    /// Returns how many of these options were given.
    pub(crate) fn count(&self, names: &[&str]) -> usize {
        names.iter().filter(|name| self.has(name)).count()
    }

    /// Returns the option among `actions` that was given. Unless there is exactly one, it fails with the
    /// usage, and with `choices` in the message.
    pub(crate) fn action(&self, actions: &[&'static str], choices: &str) -> Result<&'static str, Exit> {
        let given = actions.iter().copied().find(|name| self.has(name) && self.count(actions) == 1);
        given.ok_or_else(|| self.usage(format_args!("Command must include exactly one action: {choices}")))
    }

    /// Fails with the message and the usage if `is_wrong` is true.
    pub(crate) fn refuse_if(&self, is_wrong: bool, message: &str) -> Result<(), Exit> {
        if is_wrong { Err(self.usage(message)) } else { Ok(()) }
    }

    /// Checks that all these options were given.
    ///
    /// # Errors
    /// The usage, with the first missing option.
    pub(crate) fn require(&self, names: &[&str]) -> Result<(), Exit> {
        match names.iter().find(|name| !self.has(name)) {
            None => Ok(()),
            Some(name) => Err(self.usage(format_args!("Missing required argument \"[{name}]\""))),
        }
    }

    /// Fails if both options were given. The error quotes the names as passed here, with or without dashes.
    pub(crate) fn reject_both(&self, one: &str, other: &str) -> Result<(), Exit> {
        match [one, other].iter().all(|name| self.has(name.trim_start_matches('-'))) {
            true => Err(self.usage(format_args!("Options {one} and {other} cannot be specified together."))),
            false => Ok(()),
        }
    }

    /// Checks that none of the options `others` was given together with `used`.
    ///
    /// # Errors
    /// The usage, with the first conflicting pair.
    pub(crate) fn exclude(&self, used: &str, others: &[&str]) -> Result<(), Exit> {
        match others.iter().find(|other| self.has(used) && self.has(other)) {
            None => Ok(()),
            Some(other) => {
                Err(self.usage(format_args!("Option \"[{used}]\" can't be used with option \"[{other}]\"")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static SYNTAX: Syntax = Syntax {
        about: "Tests.",
        options: &[
            flag("list", "Lists."),
            value("partitions", "N", "Number of partitions."),
            optional("state", "STATE", "Shows states."),
            value("topic", "NAME", "A topic."),
        ],
    };

    fn parse(line: &str) -> Result<ParsedOptions, Exit> {
        SYNTAX.parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    fn given(line: &str) -> ParsedOptions {
        parse(line).expect("valid options")
    }

    fn refused(line: &str) -> String {
        match parse(line).expect_err("wrong options") {
            Exit::Uncaught(exception) => exception.to_string(),
            printed => panic!("{printed:?}"),
        }
    }

    #[test]
    fn accepts_all_forms_of_an_option() {
        for line in ["--topic a --list", "--topic=a -list", "-topic a ignored --list", "-topic=a --list=x"] {
            let given = given(line);
            assert_eq!(given.value("topic"), Ok(Some("a")), "{line}");
            assert!(given.has("list") && !given.has("state"), "{line}");
        }
        assert_eq!(given("--topic --list").value("topic"), Ok(Some("--list")));
        assert!(!given("--topic a -- --list").has("list"));
        assert_eq!(given("--topic=").value("topic"), Ok(Some("")));
    }

    #[test]
    fn takes_optional_values_without_a_dash() {
        assert_eq!(given("--state Empty --list").value("state"), Ok(Some("Empty")));
        let without = given("--state --list");
        assert_eq!(
            (without.has("state"), without.value("state"), without.has("list")),
            (true, Ok(None), true)
        );
    }

    #[test]
    fn refuses_wrong_options_with_the_texts_of_joptsimple() {
        assert_eq!(refused("--lis"), "lis is not a recognized option");
        assert_eq!(refused("-foo"), "f is not a recognized option");
        assert_eq!(refused("--topic"), "Option topic requires an argument");
        let twice = given("--topic a --topic b");
        assert_eq!(twice.values("topic"), ["a", "b"]);
        let text = |error: Exception| error.to_string();
        assert_eq!(
            twice.value("topic").map_err(text),
            Err("Found multiple arguments for option topic, but you asked for only one".into())
        );
        assert_eq!(
            given("--partitions x").number::<i32>("partitions").map_err(text),
            Err("Cannot parse argument 'x' of option partitions".into())
        );
    }

    #[test]
    fn prints_the_usage_and_the_version() {
        let (code, _, usage) = parse("").expect_err("the usage").texts();
        assert_eq!((code, usage.lines().next()), (1, Some("Tests.")));
        assert!(usage.contains("--state [STATE]   Shows states."), "{usage}");
        let version = parse("--version --list").expect_err("the version").texts();
        assert_eq!(version, (0, "4.4.0\n".into(), String::new()));
    }
}
