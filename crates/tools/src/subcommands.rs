//! Parses command lines that have subcommands, with the rules and error messages of argparse4j, which some of
//! Kafka's tools use.
//!
//! - `--name value`, `--name=value`, `-n value` and `-n=value` are the same.
//! - A long name can be abbreviated, as long as it stays unique.
//! - Options of the tool come before the subcommand, all others after it.

use ottla_types::SharedSort as _;

use crate::{
    Exit, Settings, hints, java,
    options::{Opt, flag, help_table},
};

/// A tool with subcommands.
#[derive(Debug)]
pub(crate) struct Program {
    /// Name of the tool.
    pub name: &'static str,
    /// Sentence that says what the tool does.
    pub about: &'static str,
    /// Options before the subcommand.
    pub options: &'static [Opt],
    /// The subcommands.
    pub commands: &'static [Command],
}

/// A subcommand with its own options.
#[derive(Debug)]
pub(crate) struct Command {
    /// Name of the subcommand.
    pub name: &'static str,
    /// Sentence that says what the subcommand does.
    pub help: &'static str,
    /// Options after the subcommand.
    pub options: &'static [Opt],
}

/// Whether an option is required, optional, or part of a mutually exclusive group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    Optional,
    Required,
    /// Exactly one of the options with this rule must be given.
    OneOf,
    /// At most one of the options with this rule may be given.
    Exclusive,
}

impl Opt {
    /// Adds a one-letter alias.
    pub(crate) const fn short(self, short: char) -> Self {
        Self { short: Some(short), ..self }
    }

    /// The option must be given.
    pub(crate) const fn required(self) -> Self {
        Self { requirement: Requirement::Required, ..self }
    }

    /// Exactly one of the options with this rule must be given.
    pub(crate) const fn one_of(self) -> Self {
        Self { requirement: Requirement::OneOf, ..self }
    }

    /// At most one of the options with this rule may be given.
    pub(crate) const fn exclusive(self) -> Self {
        Self { requirement: Requirement::Exclusive, ..self }
    }

    /// Returns the names for error texts: `--name/-n`.
    fn names(&self) -> String {
        self.short.map_or_else(|| format!("--{}", self.name), |short| format!("--{}/-{short}", self.name))
    }
}

const HELP: Opt = flag("help", "Prints this text.").short('h');

/// The subcommand and options parsed from one command line.
#[derive(Debug)]
pub(crate) struct ParsedCommand {
    /// Name of the subcommand.
    pub name: &'static str,
    entries: Vec<(&'static str, Option<String>)>,
}

impl ParsedCommand {
    /// True if the option was given.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|(found, _)| *found == name)
    }

    /// Returns the value of an option. If the option is repeated, the last value wins.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.entries.iter().rev().find(|(found, _)| *found == name)?.1.as_deref()
    }

    /// Returns all values of an option, in their order.
    pub(crate) fn values(&self, name: &str) -> Vec<&str> {
        let found = self.entries.iter().filter(|(found, _)| *found == name);
        found.filter_map(|(_, value)| value.as_deref()).collect()
    }

    /// Reads the settings in `file`, with the nodes of `--bootstrap-server` or `--bootstrap-controller`.
    pub(crate) fn settings(&self, file: Option<&str>) -> crate::Result<Settings> {
        Ok(Settings::load(file)?
            .with_nodes(self.value("bootstrap-controller"), self.value("bootstrap-server")))
    }
}

/// The reason why a tool does not run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ParseExit {
    /// The user asked for help. The text is for standard output.
    Help(String),
    /// The arguments are invalid.
    InvalidArguments {
        /// The bare error message, without the name of the tool.
        message: String,
        /// The full text to print: the usage, followed by the error.
        text: String,
    },
}

impl ParseExit {
    /// Converts this into the tool's exit. `help_code` is the exit code after the help, which is 1 for some
    /// of Kafka's tools.
    pub(crate) fn exit(self, help_code: u8) -> Exit {
        match self {
            Self::Help(out) => Exit::Printed { code: help_code, out, err: String::new() },
            Self::InvalidArguments { text, .. } => Exit::refused(text),
        }
    }
}

impl Program {
    /// Parses the arguments.
    ///
    /// # Errors
    /// The user asked for help, or an argument is invalid.
    pub(crate) fn parse(&'static self, args: &[String]) -> Result<ParsedCommand, ParseExit> {
        let mut parser = Parser { program: self, command: None, args, entries: Vec::new() };
        let Some(name) = parser.options()? else { return Err(parser.usage_error("too few arguments")) };
        let Some(command) = self.commands.iter().find(|command| command.name == name) else {
            hints::suggest_argument("", name, self.commands.iter().map(|command| command.name));
            let choices = java::join(self.commands.iter().map(|it| format!("'{}'", it.name)), ", ");
            return Err(parser.usage_error(format_args!("invalid choice: '{name}' (choose from {choices})")));
        };
        parser.command = Some(command);
        if let Some(extra) = parser.options()? {
            let rest: Vec<_> = std::iter::once(extra).chain(parser.args.iter().map(String::as_str)).collect();
            return Err(parser.usage_error(format_args!("unrecognized arguments: '{}'", rest.join(" "))));
        }
        Ok(ParsedCommand { name: command.name, entries: parser.entries })
    }

    fn usage(&self, command: Option<&Command>) -> String {
        let mut words = vec!["usage:".to_owned(), self.name.to_owned()];
        words.extend(command.map(|command| command.name.to_owned()));
        words.push("[-h]".to_owned());
        let mut either = Vec::new();
        for option in command.map_or(self.options, |command| command.options) {
            match option.requirement {
                Requirement::OneOf => either.push(usage_of(option)),
                Requirement::Required => words.push(usage_of(option)),
                _ => words.push(format!("[{}]", usage_of(option))),
            }
        }
        words.extend((!either.is_empty()).then(|| format!("({})", either.join(" | "))));
        if command.is_none() {
            words.push(format!("{{{}}} ...", java::join(self.commands.iter().map(|it| it.name), ",")));
        }
        words.join(" ") + "\n"
    }

    fn help(&self, command: Option<&Command>) -> String {
        let (about, commands, options) =
            command.map_or((self.about, self.commands, self.options), |it| (it.help, &[][..], it.options));
        let commands = commands.iter().map(|command| (command.name.to_owned(), command.help));
        let options = options.iter().chain([&HELP]).map(|option| (usage_of(option), option.help));
        let table = help_table("  ", &Vec::from_iter(commands.chain(options)));
        format!("{}\n{about}\n\n{table}", self.usage(command))
    }
}

fn usage_of(option: &Opt) -> String {
    option.value.map_or_else(|| format!("--{}", option.name), |value| format!("--{} {value}", option.name))
}

/// The state while a command line is being parsed.
struct Parser<'a> {
    program: &'static Program,
    command: Option<&'static Command>,
    args: &'a [String],
    entries: Vec<(&'static str, Option<String>)>,
}

impl<'a> Parser<'a> {
    fn usage_error(&self, message: impl std::fmt::Display) -> ParseExit {
        let text = format!("{}{}: error: {message}\n", self.program.usage(self.command), self.program.name);
        ParseExit::InvalidArguments { message: message.to_string(), text }
    }

    fn next(&mut self) -> Option<&'a str> {
        let (first, rest) = self.args.split_first()?;
        self.args = rest;
        Some(first)
    }

    /// Reads options up to the next argument that is not an option, and returns that argument.
    fn options(&mut self) -> Result<Option<&'a str>, ParseExit> {
        let options = self.command.map_or(self.program.options, |command| command.options);
        let mut given: Vec<&Opt> = Vec::new();
        let mut next = None;
        while let Some(arg) = self.next() {
            if !is_option(arg) {
                next = Some(arg);
                break;
            }
            let (name, attached) = match arg.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (arg, None),
            };
            let option = self.resolve(options, name, arg)?;
            if option.name == HELP.name {
                return Err(ParseExit::Help(self.program.help(self.command)));
            }
            let exclusive =
                |other: &&&Opt| other.name != option.name && other.requirement == option.requirement;
            if matches!(option.requirement, Requirement::OneOf | Requirement::Exclusive)
                && let Some(other) = given.iter().find(exclusive)
            {
                let option = option.names();
                let other = other.names();
                return Err(
                    self.usage_error(format_args!("argument {option}: not allowed with argument {other}"))
                );
            }
            let value = self.value(option, attached)?;
            given.push(option);
            self.entries.push((option.name, value));
        }
        // If the subcommand is missing, that is reported instead of any missing options.
        if next.is_some() || self.command.is_some() {
            self.check_required(options, &given)?;
        }
        Ok(next)
    }

    /// Finds the option for a short name, a long name, or a unique prefix of a long name. `arg` is the whole
    /// argument, for error messages.
    fn resolve(&self, options: &'static [Opt], name: &str, arg: &str) -> Result<&'static Opt, ParseExit> {
        let all = || options.iter().chain([&HELP]);
        let Some(long) = name.strip_prefix("--") else {
            let short =
                all().find(|option| option.short.is_some_and(|short| name[1..] == *short.to_string()));
            return short.ok_or_else(|| self.usage_error(format_args!("unrecognized arguments: '{arg}'")));
        };
        if let Some(option) = all().find(|option| option.name == long) {
            return Ok(option);
        }
        let candidates: Vec<&Opt> = all().filter(|option| option.name.starts_with(long)).collect();
        match candidates[..] {
            [] => {
                hints::suggest_argument("--", long, all().map(|option| option.name));
                Err(self.usage_error(format_args!("unrecognized arguments: '{arg}'")))
            }
            [option] => Ok(option),
            _ => {
                let mut names: Vec<_> =
                    candidates.iter().map(|option| format!("--{}", option.name)).collect();
                names.shared_sort_by(Ord::cmp);
                let names = names.join(", ");
                Err(self.usage_error(format_args!("ambiguous option: {name} could match {names}")))
            }
        }
    }

    /// Returns the option's value: `attached`, which followed an equals sign, or else the next argument.
    fn value(&mut self, option: &Opt, attached: Option<String>) -> Result<Option<String>, ParseExit> {
        let names = option.names();
        match (option.value, attached) {
            (None, None) => Ok(None),
            (None, Some(value)) => {
                Err(self.usage_error(format_args!("argument {names}: ignore implicit argument '{value}'")))
            }
            (Some(_), Some(value)) => Ok(Some(value)),
            (Some(_), None) => match self.args.first() {
                Some(value) if !is_option(value) => Ok(self.next().map(str::to_owned)),
                _ => Err(self.usage_error(format_args!("argument {names}: expected one argument"))),
            },
        }
    }

    /// Checks that no required option is missing.
    fn check_required(&self, options: &[Opt], given: &[&Opt]) -> Result<(), ParseExit> {
        let has = |option: &&Opt| given.iter().any(|one| one.name == option.name);
        if let Some(missing) =
            options.iter().find(|option| option.requirement == Requirement::Required && !has(option))
        {
            return Err(self.usage_error(format_args!("argument {} is required", missing.names())));
        }
        let either: Vec<_> =
            options.iter().filter(|option| option.requirement == Requirement::OneOf).collect();
        if !either.is_empty() && !either.iter().any(has) {
            let names: Vec<_> = either.iter().map(|option| option.names()).collect();
            return Err(
                self.usage_error(format_args!("one of the arguments {} is required", names.join(" ")))
            );
        }
        Ok(())
    }
}

/// True if the argument is an option. A negative number counts as a value.
fn is_option(arg: &str) -> bool {
    arg.len() > 1 && arg.starts_with('-') && arg.parse::<f64>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::value;

    static PROGRAM: Program = Program {
        name: "kafka-test",
        about: "Tests.",
        options: &[value("command-config", "FILE", "Settings.")],
        commands: &[Command {
            name: "show",
            help: "Shows.",
            options: &[
                value("bootstrap-server", "HOST:PORT", "Brokers.").short('b').one_of(),
                value("bootstrap-controller", "HOST:PORT", "Controllers.").short('C').one_of(),
                value("id", "ID", "An id.").short('i').required(),
                flag("dry-run", "Changes nothing."),
            ],
        }],
    };

    fn parse(line: &str) -> Result<ParsedCommand, ParseExit> {
        PROGRAM.parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn accepts_all_forms_of_an_option() {
        for line in ["show --id 1 -b x", "show --i=1 --bootstrap-s x", "--command-config f show -i=1 -b=x"] {
            let call = parse(line).expect("valid options");
            assert_eq!(
                (call.name, call.value("id"), call.has("dry-run")),
                ("show", Some("1"), false),
                "{line}"
            );
            assert_eq!(call.value("bootstrap-server"), Some("x"), "{line}");
        }
        assert_eq!(parse("show -i -1 -b x").expect("a negative number").value("id"), Some("-1"));
    }

    #[test]
    fn refuses_wrong_arguments_with_the_texts_of_argparse4j() {
        for (line, expected) in [
            ("", "too few arguments"),
            ("nope", "invalid choice: 'nope' (choose from 'show')"),
            ("show -b x", "argument --id/-i is required"),
            ("show -i 1", "one of the arguments --bootstrap-server/-b --bootstrap-controller/-C is required"),
            ("show -b", "argument --bootstrap-server/-b: expected one argument"),
            (
                "show -b x -C y",
                "argument --bootstrap-controller/-C: not allowed with argument --bootstrap-server/-b",
            ),
            (
                "show --boot x",
                "ambiguous option: --boot could match --bootstrap-controller, --bootstrap-server",
            ),
            ("show --dry-run=x", "argument --dry-run: ignore implicit argument 'x'"),
            ("show -i 1 -b x more args", "unrecognized arguments: 'more args'"),
            ("--foo show", "unrecognized arguments: '--foo'"),
        ] {
            match parse(line) {
                Err(ParseExit::InvalidArguments { message, text }) => {
                    assert_eq!(message, expected, "{line}");
                    assert!(text.starts_with("usage: kafka-test ") && text.contains(": error: "), "{text}");
                }
                other => panic!("{line}: {other:?}"),
            }
        }
    }

    #[test]
    fn prints_the_help_of_a_subcommand() {
        let Err(ParseExit::Help(text)) = parse("show -h") else { panic!("no help") };
        let usage = "usage: kafka-test show [-h] --id ID [--dry-run] (--bootstrap-server HOST:PORT | \
                     --bootstrap-controller HOST:PORT)\n";
        assert!(text.starts_with(usage) && text.contains("Changes nothing."), "{text}");
    }
}
