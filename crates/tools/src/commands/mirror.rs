//! `ottla mirror`: copies another cluster with its offsets, and cuts over (docs/mirrors.md).
//!
//! The actions are those of `kafka-cluster-mirrors`, in [`crate::mirrors`]. This front end adds confirmation,
//! and rewrites the options of that tool in messages, because brokers suggest them in their responses.

mod args;

use std::sync::LazyLock;

use anyhow::{Result, anyhow};
use ottla_diagnosis::text::quoted;
use ottla_mirror_state::MirrorChange;
use regex::{Captures, Regex};

use super::{Connection, FAILED, Output, UNHEALTHY, output::unknown};
use crate::mirrors::{MirrorCommand, PrintedRefusal};
pub(super) use args::Command;

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla mirror create old --source old:9092
  ottla mirror describe old --watch
  ottla mirror cutover old
  ottla mirror delete old";

/// Runs the subcommand, and returns the exit code.
pub(super) async fn run(command: &Command, connection: &Connection, output: &mut Output) -> Result<u8> {
    let (name, topics) = command.selection();
    let ask = command.consent().map(|consent| |question: &str| consent.ask(question));
    let mut mirror = MirrorCommand {
        client: connection.connect().await?,
        name: name.to_owned(),
        topics: topics.cloned(),
        is_json: output.json,
        console: &mut output.console,
        reword: &|text, mirror| reword(text, mirror, &output.connection_arguments),
        ask: ask.as_ref().map(|ask| ask as _),
        accepted: command.accepted(),
        comparison: None,
    };
    match Box::pin(perform(command, &mut mirror)).await {
        Ok(is_healthy) => Ok(if is_healthy { 0 } else { UNHEALTHY }),
        Err(error) if error.is::<PrintedRefusal>() => Ok(FAILED),
        Err(error) if error.to_string().contains("there is no mirror") => {
            mirror.name.clear();
            let mirrors = mirror.describe_all().await.unwrap_or_default();
            Err(unknown("mirror", name, mirrors.iter().map(|it| it.name.as_str())))
        }
        Err(error) => Err(anyhow!((mirror.reword)(&error.to_string(), name))),
    }
}

/// Returns false if the mirror needs attention.
async fn perform(command: &Command, mirror: &mut MirrorCommand<'_>) -> Result<bool> {
    let is_healthy = match command {
        Command::Describe { failed, watch, .. } => return mirror.describe(*failed, *watch).await,
        Command::List => return mirror.list().await,
        Command::Create(it) => {
            mirror.configure(it.file.as_deref(), it.values(), MirrorChange::Create).await?
        }
        Command::Alter { source, .. } => {
            let effect = "Settings that are not given return to their defaults, such as copying all topics.";
            match mirror.confirm([effect.into()], "Replace all settings?")? {
                true => {
                    mirror.configure(source.file.as_deref(), source.values(), MirrorChange::Alter).await?
                }
                false => true,
            }
        }
        Command::Pause(_) => mirror.set_state("Paused", MirrorChange::Pause).await?,
        Command::Resume(_) => mirror.set_state("Resumed", MirrorChange::Resume).await?,
        Command::Cutover { emergency, timeout, .. } => mirror.stop(!emergency, *timeout).await?,
        Command::Start { timeout, .. } => mirror.start(*timeout).await?,
        Command::Recover { timeout, .. } => mirror.recover(*timeout).await?,
        Command::Delete { .. } => mirror.delete().await?,
    };
    mirror.print_result_as_json().await?;
    Ok(is_healthy)
}

/// Replaces the actions of `kafka-cluster-mirrors` in a message with complete commands for `mirror`.
/// `connection` has the user's connection options.
fn reword(text: &str, mirror: &str, connection: &str) -> String {
    static ACTION: LazyLock<Regex> = LazyLock::new(|| {
        let actions = "list|create|alter|describe|resume|start|recover|stop(?: --drain| without --drain)?";
        Regex::new(&format!(r" --({actions})\b((?: --watch| --topics TOPIC)?)")).expect("valid")
    });
    let name = if mirror.is_empty() { "NAME".to_owned() } else { quoted(mirror) };
    let command = |found: &Captures<'_>| {
        let words = match &found[1] {
            "list" => "list".to_owned(),
            "stop --drain" => format!("cutover {name}"),
            "stop" | "stop without --drain" => format!("cutover {name} --emergency"),
            "start" => format!("start {name} --topics PATTERN"),
            action => format!("{action} {name}"),
        };
        format!(" `ottla mirror{connection} {words}{}`", &found[2])
    };
    ACTION.replace_all(text, command).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_own_commands_when_a_broker_names_options_of_the_tool() {
        for (text, expected) in [
            ("See --list", "See `ottla mirror -b h list`"),
            ("with --stop --drain.", "with `ottla mirror -b h cutover m`."),
            ("use --stop without --drain.", "use `ottla mirror -b h cutover m --emergency`."),
            (
                "with --stop --topics TOPIC, or with --recover",
                "with `ottla mirror -b h cutover m --emergency --topics TOPIC`, or with `ottla mirror -b h recover m`",
            ),
            ("topic a--stop", "topic a--stop"),
        ] {
            assert_eq!(reword(text, "m", " -b h"), expected);
            assert_eq!(reword(expected, "m", " -b h"), expected);
        }
    }
}
