//! `ottla dev`: a disposable cluster for tests and development (docs/testing.md).
//!
//! The command is a *supervisor*, which runs each node as a child process of the same binary. It can
//! therefore kill one node of several, and it removes the data even if a node crashes. If the supervisor
//! itself is killed, the nodes notice and end, and a further child process removes the data.
//!
//! - `settings` derives the configuration of each node from the options.
//! - `ports` chooses the ports, and `directory` creates and removes the data directory.
//! - `process` is the supervisor's handle on a node, and `node` is the code that runs inside that process.
//! - `cluster` runs commands such as `kill 2`, which `input` reads.

mod cluster;
mod directory;
mod input;
mod node;
mod ports;
mod process;
mod settings;

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use anyhow::{Context as _, Result, bail};
use ottla_tools::print;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use self::{cluster::Cluster, input::Input};
use crate::{
    OnStarted,
    cli::{self, DevArgs, Role, ServeArgs},
};

/// Runs a node in this process until it stops.
pub type Serve = fn(&ServeArgs, &[(String, String)], Option<OnStarted>) -> ExitCode;

/// Runs `ottla dev`, or one of its child processes.
pub fn run(args: &DevArgs, environment: &[(String, String)], serve: Serve) -> ExitCode {
    let result = match args.role {
        None => supervise(args),
        Some(Role::Cleanup) => directory::remove_at_end_of_input(args.dir.as_deref()),
        Some(Role::Node) => match node::attach(args) {
            Ok(on_started) => {
                let args = ServeArgs { overrides: args.overrides.clone(), ..ServeArgs::default() };
                return serve(&args, &node::environment(environment), Some(on_started));
            }
            Err(error) => Err(error),
        },
    };
    result.map_or_else(|error| print("", &format!("error: {error:#}\n"), 1), |()| ExitCode::SUCCESS)
}

fn supervise(args: &DevArgs) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(async {
        let signal = cli::shutdown_signal().context("cannot handle signals")?;
        let Input { lines, closed } = Input::start(args).context("cannot read standard input")?;
        let mut cluster = Cluster::prepare(args)?;
        let served = tokio::select! {
            biased;
            () = signal => Ok(()),
            _ = closed, if args.exit_with_stdin => Ok(()),
            failure = serve_commands(args, &mut cluster, lines) => failure,
        };
        served.and(cluster.end().await)
    })
}

/// Starts the cluster, prints its addresses, and runs commands. Returns only after a failure.
async fn serve_commands(
    args: &DevArgs,
    cluster: &mut Cluster,
    mut lines: mpsc::Receiver<String>,
) -> Result<()> {
    let addresses = cluster.start(&args.topics).await?;
    show(args, &addresses, describe_addresses(args, &addresses));
    loop {
        tokio::select! {
            Some(line) = lines.recv() => run_command(args, cluster, &line).await,
            (id, status) = cluster.next_exit() => {
                if args.nodes == 1 {
                    bail!("the node has ended unexpectedly ({status})");
                }
                let _ = print("", &format!("warning: node {id} has ended unexpectedly ({status})\n"), 0);
            }
        }
    }
}

async fn run_command(args: &DevArgs, cluster: &mut Cluster, line: &str) {
    if let Err(error) = cluster.run(line).await {
        return show(args, &json!({ "error": format!("{error:#}") }), format!("error: {error:#}"));
    }
    let nodes = cluster.status();
    let states = nodes.iter().map(|node| format!("node {}: {}", node["id"], text(node, "state")));
    show(args, &json!({ "ok": true, "nodes": nodes }), states.collect::<Vec<_>>().join(", "));
}

/// Prints a result. A closed standard output is no reason to stop the cluster.
fn show(args: &DevArgs, json: &Value, text: String) {
    let text = if args.json { json.to_string() } else { text };
    let _ = io::stdout().write_all((text + "\n").as_bytes());
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or("off")
}

fn describe_addresses(args: &DevArgs, addresses: &Value) -> String {
    let rows = [
        ("Bootstrap servers", "bootstrap_servers"),
        ("Schema registry", "schema_registry_url"),
        ("Console", "console_url"),
        ("Metrics", "metrics_url"),
        ("Data", "data_dir"),
    ];
    let rows = rows.map(|(title, field)| format!("  {title:<19}{}\n", text(addresses, field))).concat();
    let data = if args.dir.is_some() { "keeps" } else { "removes" };
    let commands = if args.nodes > 1 { format!("\nCommands: {}", cluster::COMMANDS) } else { String::new() };
    format!("Ottla is ready.\n\n{rows}\nCtrl-C stops it, and {data} the data.{commands}")
}
