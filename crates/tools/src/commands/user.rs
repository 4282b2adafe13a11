//! `ottla user`: manages the users who authenticate with SCRAM.

use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, Result, ensure};
use clap::{Subcommand, builder::PossibleValuesParser};
use ottla_client::{Client, SCRAM_MECHANISMS};
use ottla_diagnosis::text::quoted;
use ottla_security_core::sasl::scram::Hash;
use serde_json::json;

use super::{
    Connection, Output,
    output::unknown,
    prompt::{self, Consent},
};
use crate::random::random;

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla user create ann
  ottla user set-password ann < password.txt
  ottla user list";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Lists the users with their mechanisms
    #[command(alias = "ls", after_help = "Examples:\n  ottla user list")]
    List,
    /// Creates a user, with a password from a prompt or from standard input
    #[command(after_help = "Examples:
  ottla user create ann
  ottla user create bob --mechanism SCRAM-SHA-256 < password.txt")]
    Create {
        /// Name of the user
        name: String,
        /// Only this mechanism [default: both]
        #[arg(long, value_parser = PossibleValuesParser::new(SCRAM_MECHANISMS.map(|(name, _)| name)))]
        mechanism: Option<String>,
    },
    /// Replaces the password of a user for all of the user's mechanisms
    #[command(after_help = "Examples:\n  ottla user set-password ann")]
    SetPassword {
        /// Name of the user
        name: String,
    },
    /// Deletes a user
    #[command(alias = "rm", after_help = "Examples:\n  ottla user delete ann")]
    Delete {
        /// Name of the user
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Runs the subcommand, and returns the exit code.
pub(super) async fn run(command: &Command, connection: &Connection, output: &mut Output) -> Result<u8> {
    let client = &connection.connect().await?;
    let users = client.scram_users().await?;
    let hashes_of = |name: &str| {
        let own = hashes(|mechanism| users.iter().any(|user| user.0 == name && user.1 == mechanism));
        if own.is_empty() {
            Err(unknown("user", name, users.iter().map(|user| user.0.as_str())))
        } else {
            Ok(own)
        }
    };
    match command {
        Command::List => {
            let objects = users.chunk_by(|a, b| a.0 == b.0).map(|own| {
                json!({ "user": own[0].0, "mechanisms": Vec::from_iter(own.iter().map(|user| user.1)) })
            });
            output.list(&["user", "mechanisms"], objects.collect())
        }
        Command::Create { name, mechanism } => {
            let remedy = "`ottla user set-password` changes the password";
            ensure!(hashes_of(name).is_err(), "the user {} already exists. {remedy}", quoted(name));
            set_password(client, name, hashes(|known| mechanism.as_ref().is_none_or(|it| it == known)))
                .await?;
            output.finish(format!("Created the user {}.", quoted(name)), json!({ "user": name }))
        }
        Command::SetPassword { name } => {
            set_password(client, name, hashes_of(name)?).await?;
            output.finish(format!("Set the password of {}.", quoted(name)), json!({ "user": name }))
        }
        Command::Delete { name, consent } => {
            let own = hashes_of(name)?;
            output
                .line_now("The user can no longer authenticate with SCRAM. Open connections and ACLs stay.");
            if connection.principal() == Some(format!("User:{name}")) {
                output.line_now("Warning: This is your own user, so you lock yourself out.");
            }
            let is_applied = consent.ask(&format!("Delete the user {}?", quoted(name)))?;
            for hash in if is_applied { own } else { Vec::new() } {
                client.delete_password(name, hash).await?;
            }
            let text = format!("Deleted the user {}.", quoted(name));
            output.finish_change(is_applied, text, json!({ "user": name }))
        }
    }
}

/// Returns the hash functions of the mechanisms whose names are selected.
fn hashes(is_selected: impl Fn(&str) -> bool) -> Vec<Hash> {
    SCRAM_MECHANISMS.into_iter().filter(|(name, _)| is_selected(name)).map(|(_, hash)| hash).collect()
}

/// Reads a new password and stores it. Each mechanism needs its own request, because Kafka refuses a request
/// that changes a user twice.
async fn set_password(client: &Client, user: &str, hashes: Vec<Hash>) -> Result<()> {
    let password = if io::stdin().is_terminal() {
        let ask = |question| prompt::password(question)?.context("pass the password on standard input");
        let password = ask("New password")?;
        ensure!(
            ask("Repeat the password")? == password,
            "the passwords differ, so nothing was changed. Try again"
        );
        password
    } else {
        prompt::password_from_stdin()?
    };
    for hash in hashes {
        client.set_password(user, hash, &password, &mut random()).await?;
    }
    Ok(())
}
