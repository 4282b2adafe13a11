//! `ottla profile`: stores the addresses and credentials of clusters.

mod store;

use anyhow::{Context as _, Result};
use clap::Subcommand;
use serde_json::{Value, json};

use super::{
    Connection, ConnectionOptions, Output,
    connection::{SERVERS, jaas_option},
    prompt::Consent,
};
pub(super) use store::Profiles;

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla profile create prod -b kafka.example.com:9093 --tls --user ann
  ottla profile use prod
  ottla topic list --profile prod";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Stores the connection options, and the password, under a name
    #[command(after_help = "Examples:
  ottla profile create prod -b kafka.example.com:9093 --tls --user ann
  ottla profile create staging --command-config client.properties")]
    Create {
        /// Name of the profile
        name: String,
    },
    /// Lists the profiles
    #[command(alias = "ls", after_help = "Examples:\n  ottla profile list")]
    List,
    /// Selects the profile for all commands that name no cluster
    #[command(after_help = "Examples:\n  ottla profile use prod\n  ottla profile use --none")]
    Use {
        /// Name of the profile
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Returns to the local broker
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Shows the properties of a profile, without its secrets
    #[command(alias = "describe", after_help = "Examples:\n  ottla profile show prod")]
    Show {
        /// Name of the profile [default: the selected one]
        name: Option<String>,
    },
    /// Deletes a profile
    #[command(alias = "rm", after_help = "Examples:\n  ottla profile delete staging")]
    Delete {
        /// Name of the profile
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Runs the subcommand. It gets no [`Connection`], so that it also works if the selected profile is unusable.
pub(super) fn run(
    command: &Command,
    options: &ConnectionOptions,
    environment: &[(String, String)],
    output: &mut Output,
) -> Result<u8> {
    let profiles = Profiles::of(environment)?;
    match command {
        Command::Create { name } => {
            let path = profiles.create(name, Connection::collect(options, environment, None)?.settings)?;
            let file = path.to_string_lossy();
            let text = format!("Created {file}. `ottla profile use {name}` selects it.");
            output.finish(text, json!({ "profile": name, "file": file }))
        }
        Command::List => list(&profiles, output),
        Command::Use { name, .. } => {
            name.as_ref().map(|name| profiles.load(name)).transpose()?;
            profiles.select(name.as_deref())?;
            let used = name.as_ref().map_or("the local broker".into(), |name| format!("the profile {name}"));
            output.finish(format!("Commands now use {used}."), json!({ "profile": name }))
        }
        Command::Show { name } => {
            let name = name.clone().or(profiles.current()?).context("no profile is selected. Name one")?;
            show(&profiles, &name, output)
        }
        Command::Delete { name, consent } => {
            let path = profiles.existing(name)?;
            output.line_now(format_args!("This deletes {}.", path.display()));
            let is_applied = consent.ask("Delete the profile?")?;
            if is_applied {
                std::fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
                if profiles.current()?.as_ref() == Some(name) {
                    profiles.select(None)?;
                }
            }
            output.finish_change(
                is_applied,
                format!("Deleted the profile {name}."),
                json!({ "profile": name }),
            )
        }
    }
}

fn list(profiles: &Profiles, output: &mut Output) -> Result<u8> {
    let current = profiles.current()?;
    let describe = |name: String| {
        let settings = profiles.load(&name).unwrap_or_default();
        json!({
            "profile": name, "selected": current.as_ref() == Some(&name),
            "bootstrap_servers": settings.get(SERVERS), "user": jaas_option(&settings, "username"),
        })
    };
    let objects = profiles.names().into_iter().map(describe).collect();
    output.list(&["profile", "selected", "bootstrap_servers", "user"], objects)
}

fn show(profiles: &Profiles, name: &str, output: &mut Output) -> Result<u8> {
    let settings = profiles.load(name)?;
    let user = jaas_option(&settings, "username");
    let file = profiles.path(name)?.to_string_lossy().into_owned();
    output.line(format_args!("# {file}"));
    user.iter().for_each(|user| output.line(format_args!("# User: {user}")));
    let mut properties = serde_json::Map::new();
    for (key, value) in settings.into_pairs() {
        let value = if store::is_secret(&key, &value) { "[hidden]".into() } else { value };
        output.line(format_args!("{key}={value}"));
        properties.insert(key, Value::String(value));
    }
    output.print_json(|| json!({ "profile": name, "file": file, "user": user, "configs": properties }));
    Ok(0)
}
