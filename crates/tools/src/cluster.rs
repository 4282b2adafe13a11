//! `ottla cluster`: shows, balances and drains a running cluster (docs/balancing.md).
//!
//! Unlike the other tools, this one has no counterpart in Kafka, so it follows Cargo's command line
//! conventions instead.

mod args;
mod can_stop;
mod findings;
mod forget;
mod jobs;
mod plan;
mod progress;
mod resend;
mod signals;
mod status;

use std::{ffi::OsString, fmt::Display, process::ExitCode};

use anyhow::{Result, anyhow};
use clap::{CommandFactory as _, Parser as _};
use ottla_balancer_core::{Quorum, with_program};
use ottla_balancer_manager::{BalancerSnapshot, CALL_TIMEOUT};
use ottla_client::{CallError as _, Client, ClientOptions, Error};
use ottla_config::JvmProperties;
use ottla_types::{FirstFew, NodeId};
use serde_json::{Value, json};

use crate::{
    Console, JAVA,
    client::Settings,
    console,
    exception::{Class, Exception},
    print, wait,
};
use args::{Args, Command, Ottla, Program};

/// Exit code after an error or a refusal.
const FAILED: u8 = 1;
/// Exit code if the cluster is unhealthy, or if it is not safe to stop a node.
pub(crate) const UNHEALTHY: u8 = 3;
/// Exit code after Ctrl-C, as in shells.
const INTERRUPTED: u8 = 130;

/// Runs the command line `ottla cluster ...`. `environment` may have options for Java.
pub fn run(line: impl Iterator<Item = OsString>, environment: &[(String, String)]) -> ExitCode {
    JAVA.get_or_init(|| JvmProperties::read(environment));
    let args = match Ottla::try_parse_from(line) {
        Ok(Ottla { program: Program::Cluster(args) }) => args,
        Err(usage) if usage.use_stderr() => return print("", &usage.to_string(), 2),
        Err(help) => return print(&help.to_string(), "", 0),
    };
    let mut output =
        Output { console: Console::default(), json: args.json, command_prefix: args.command_prefix() };
    let code = wait(execute(&args, &mut output)).unwrap_or_else(|error| {
        let text = with_program(format_args!("{error:#}"), &output.command_prefix);
        output.print_json(|| json!({ "error": text }));
        console::error(&format!("error: {text}\n"));
        FAILED
    });
    output.console.finish(code)
}

/// Runs the subcommand, and returns the exit code.
async fn execute(args: &Args, output: &mut Output) -> Result<u8> {
    match &args.command {
        Command::Status { brokers_only } => status::run(&connect(args)?, *brokers_only, output).await,
        Command::CanStop { id } => can_stop::run(&connect(args)?, *id, output).await,
        Command::Balance(options) => jobs::balance(&connect(args)?, options, output).await,
        Command::Drain { ids, unregister, options } => {
            jobs::drain(&connect(args)?, ids, *unregister, options, output).await
        }
        Command::SetReplicationFactor { topic, factor, options } => {
            jobs::set_factor(&connect(args)?, topic, (*factor).into(), options, output).await
        }
        Command::ResendDeadLetters(what) => resend::run(&connect(args)?, what, output).await,
        Command::Forget { part, yes } => forget::run(&connect(args)?, *part, *yes, output).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut Ottla::command(), "ottla", &mut script);
            output.console.bytes(&script);
            Ok(0)
        }
    }
}

fn connect(args: &Args) -> Result<Client> {
    client(&args.bootstrap_server, args.command_config.as_deref(), &[])
}

/// Returns a client for the values of `--bootstrap-server` and `--command-config`. `environment` may have
/// options for Java, unless the process has read them before.
///
/// # Errors
/// If the file cannot be read, or has wrong settings.
pub fn client(servers: &str, file: Option<&str>, environment: &[(String, String)]) -> Result<Client> {
    JAVA.get_or_init(|| JvmProperties::read(environment));
    let unreadable = |error: Exception| match error.class {
        Class::NoSuchFile => anyhow!("the file {error} of --command-config does not exist"),
        _ => anyhow!("cannot read the file of --command-config: {error}"),
    };
    let settings = Settings::load(file).map_err(unreadable)?.with_servers(servers);
    crate::hints::client_keys(&settings);
    let options = settings.client_options().map_err(|error| anyhow!("{error}"))?;
    let timeout = settings.get("default.api.timeout.ms").map_or(CALL_TIMEOUT, |_| options.timeout);
    Ok(Client::new(ClientOptions { timeout, notice: None, ..options }))
}

/// Takes a snapshot of a cluster that may have no active controller, in which case the quorum is `None`.
async fn snapshot_with_quorum(client: &Client) -> Result<(BalancerSnapshot, Option<Quorum>)> {
    // A wrong address fails here immediately, instead of being mistaken for a lost quorum.
    client.cluster_without_retries().await?;
    if let Some(quorum) = ottla_balancer_manager::quorum(client).await? {
        // A controller that has just lost its majority still describes the quorum.
        match BalancerSnapshot::take(client).await.map_err(Error::retriable_if_temporary) {
            Err(error) if error.is_retriable() => {}
            snapshot => return Ok((snapshot?, Some(quorum))),
        }
    }
    Ok((BalancerSnapshot::without_controller(client).await?, None))
}

/// Returns the error for an id that no node has.
fn unknown_broker_error(snapshot: &BalancerSnapshot, id: NodeId) -> anyhow::Error {
    let broker_ids = few(snapshot.cluster.brokers.iter().map(|broker| broker.id));
    anyhow!("the cluster has no broker {id}. Its brokers are {broker_ids}")
}

/// Returns the first few items of a list, and the number of the others.
pub(crate) fn few(items: impl IntoIterator<Item = impl Display>) -> FirstFew {
    let mut list = FirstFew::default();
    items.into_iter().for_each(|item| list.push(item));
    list
}

/// Returns a number with its noun, such as `1 move` or `2 moves`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Returns bytes with a decimal unit, such as `1.5 GB`.
fn size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().si().to_string()
}

/// Standard output: lines for people, or one object for scripts.
struct Output {
    console: Console,
    json: bool,
    /// The prefix of suggested commands, including the user's connection options.
    command_prefix: String,
}

impl Output {
    /// Prints a line of the result, unless `--json` is set.
    fn line(&mut self, text: impl Display) {
        if !self.json {
            self.console.line(text.to_string().trim_end());
        }
    }

    /// Prints a line without buffering. With `--json`, it goes to standard error.
    fn line_now(&mut self, text: impl Display) {
        if self.json {
            return console::error(&format!("{text}\n"));
        }
        self.line(text);
        self.console.flush();
    }

    /// Prints the result for `--json`.
    fn print_json(&mut self, object: impl FnOnce() -> Value) {
        if self.json {
            self.console.line(format_args!("{:#}", object()));
        }
    }
}
