//! Ottla's own commands for a running cluster, such as `ottla topic list` (docs/cli.md).
//!
//! Unlike Kafka's tools, they follow Cargo's command line conventions. Each subject has a module with a
//! `Command` enum, whose doc comments are the text of `--help`, and a function `run`, which receives the
//! [`Connection`] and the `Output` and returns the exit code. Errors are `anyhow` errors that begin in
//! lowercase and end with the remedy.

mod acl;
mod cluster;
mod connection;
mod debug;
mod findings;
mod group;
mod mirror;
mod output;
mod profile;
mod prompt;
mod record_format;
mod registry;
mod schema;
mod signals;
mod style;
mod time;
mod topic;
mod user;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use futures::{FutureExt as _, future::LocalBoxFuture};
use ottla_balancer_core::with_program;
pub(crate) use ottla_diagnosis::text::{count, list as few};
use serde_json::json;

use crate::{console, wait};
pub use connection::{Connection, ConnectionOptions};
use output::Output;
pub(crate) use record_format::escaped;
pub use style::{error_line, styled};

/// Exit code after an error or a refusal.
const FAILED: u8 = 1;
/// Exit code after wrong arguments.
pub const WRONG_USAGE: u8 = 2;
/// Exit code if the cluster or a group is unhealthy, or if it is not safe to stop a node.
pub(crate) const UNHEALTHY: u8 = 3;
/// Exit code after Ctrl-C, as in shells.
const INTERRUPTED: u8 = 130;

/// A command that acts on a running cluster.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Manages topics, and produces and consumes records
    #[command(alias = "topics", after_help = topic::EXAMPLES)]
    Topic(Invocation<topic::Command>),
    /// Shows the lag of groups, and resets their offsets
    #[command(alias = "groups", after_help = group::EXAMPLES)]
    Group(Invocation<group::Command>),
    /// Manages SCRAM users
    #[command(alias = "users", after_help = user::EXAMPLES)]
    User(Invocation<user::Command>),
    /// Manages permissions
    #[command(alias = "acls", after_help = acl::EXAMPLES)]
    Acl(Invocation<acl::Command>),
    /// Stores the addresses and credentials of clusters
    #[command(alias = "profiles", after_help = profile::EXAMPLES)]
    Profile(Invocation<profile::Command>),
    /// Shows, balances and drains a running cluster
    #[command(after_help = cluster::EXAMPLES)]
    Cluster(Invocation<cluster::Command>),
    /// Lists, registers and checks the schemas of a schema registry
    #[command(alias = "schemas", after_help = schema::EXAMPLES)]
    Schema(Invocation<schema::Command>),
    /// Copies another cluster into this one with its offsets, and cuts over
    #[command(alias = "mirrors", after_help = mirror::EXAMPLES)]
    Mirror(Invocation<mirror::Command>),
    /// Collects information for a bug report
    #[command(after_help = debug::EXAMPLES)]
    Debug(Invocation<debug::Command>),
}

/// A subcommand, with the options that all of them have.
#[derive(Debug, Args)]
pub struct Invocation<C: Subcommand> {
    /// Prints JSON for scripts
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: C,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// The function that runs the subcommands of one subject.
type Run<C> = for<'a> fn(&'a C, &'a Connection, &'a mut Output) -> LocalBoxFuture<'a, Result<u8>>;

impl ClientCommand {
    /// Runs the command, and returns its exit code.
    pub fn run(&self, environment: &[(String, String)]) -> ExitCode {
        match self {
            Self::Topic(it) => it.run(environment, |it, to, out| topic::run(it, to, out).boxed_local()),
            Self::Group(it) => it.run(environment, |it, to, out| group::run(it, to, out).boxed_local()),
            Self::User(it) => it.run(environment, |it, to, out| user::run(it, to, out).boxed_local()),
            Self::Acl(it) => it.run(environment, |it, to, out| acl::run(it, to, out).boxed_local()),
            Self::Profile(it) => {
                let mut output = Output::new(it.json, String::new());
                finish(profile::run(&it.command, &it.connection, environment, &mut output), output)
            }
            Self::Cluster(it) => it.run(environment, |it, to, out| cluster::run(it, to, out).boxed_local()),
            Self::Schema(it) => it.run(environment, |it, to, out| schema::run(it, to, out).boxed_local()),
            Self::Mirror(it) => it.run(environment, |it, to, out| mirror::run(it, to, out).boxed_local()),
            Self::Debug(it) => it.run(environment, |it, to, out| debug::run(it, to, out).boxed_local()),
        }
    }
}

impl<C: Subcommand> Invocation<C> {
    fn run(&self, environment: &[(String, String)], run: Run<C>) -> ExitCode {
        let mut output = Output::new(self.json, self.connection.as_arguments());
        let result = Connection::new(&self.connection, environment).and_then(|connection| {
            connection.set_prompt_target(
                "cluster",
                connection.settings.get(connection::SERVERS).unwrap_or_default(),
            );
            wait(run(&self.command, &connection, &mut output)).map_err(|error| connection.explain(error))
        });
        finish(result, output)
    }
}

/// Prints the error of a failed command, and returns the exit code.
fn finish(result: Result<u8>, mut output: Output) -> ExitCode {
    let code = result.unwrap_or_else(|error| {
        let text = with_program(format_args!("{error:#}"), &output.command_prefix);
        output.print_json(|| json!({ "error": text }));
        output.console.flush();
        console::error(&error_line(&text));
        FAILED
    });
    output.console.finish(code)
}
