//! Kafka's command line tools, with the same arguments, output and exit codes. `kafka-topics` and its
//! siblings are the `ottla` binary under another name, so they start in milliseconds. Ottla's own commands,
//! such as `ottla topic list`, are in [`commands`].
//!
//! # Add a tool
//!
//! 1. Write a module `kafka_<name>` with `pub(crate) fn main(args: &[String], console: &mut Console) ->
//!    Result<(), Exit>`, and add a line to `TOOLS`.
//! 2. Describe the options in a `Syntax`. `SYNTAX.parse(args)?` applies the rules of joptsimple, the library
//!    of most of Kafka's tools. It also handles `--help` and `--version`. A tool with subcommands has a
//!    `Program` instead.
//! 3. Read `--command-config` with `Settings::of`. Send requests with `Client::send`. Requests that several
//!    tools need are functions of `Client` in the crate `client`.
//! 4. Return a Java exception where Kafka's tool throws one (`Exception`). If `main` returns it, the tool
//!    ends like a Java program with an uncaught exception. Many tools catch exceptions and print them in
//!    their own way: see `Exit`.
//! 5. Print results with `Console::line`. Kafka often prints in the order of a `HashMap`: see `java`.
//!    Help that Kafka's tool does not give goes to standard error: see `hints`.
//! 6. Write commands to `compat-tests/tests/tools/commands/kafka-<name>.txt`. The test runs them with Kafka's
//!    tool and with this one, and compares what they print.
//!
//! The container image gets a symbolic link for each name that `ottla tools` prints.

mod admin;
mod client;
pub mod commands;
mod console;
mod console_consumers;
mod exception;
mod group_tools;
mod hints;
mod input_lines;
mod java;
mod kafka_acls;
mod kafka_broker_api_versions;
mod kafka_cluster;
mod kafka_cluster_mirrors;
mod kafka_configs;
mod kafka_console_consumer;
mod kafka_console_producer;
mod kafka_console_share_consumer;
mod kafka_consumer_groups;
mod kafka_delegation_tokens;
mod kafka_delete_records;
mod kafka_dump_log;
mod kafka_features;
mod kafka_get_offsets;
mod kafka_groups;
mod kafka_leader_election;
mod kafka_log_dirs;
mod kafka_metadata_quorum;
mod kafka_reassign_partitions;
mod kafka_share_groups;
mod kafka_streams_groups;
mod kafka_topics;
mod kafka_transactions;
mod mirrors;
mod options;
mod partition_file;
mod random;
mod subcommands;
mod table;
mod topic_writer;

use std::{
    ffi::{OsStr, OsString},
    path::Path,
    process::ExitCode,
    sync::OnceLock,
};

use futures::{FutureExt as _, future::LocalBoxFuture};
use ottla_config::JvmProperties;

use client::{Settings, connect};
pub use console::{Console, print};
use exception::{Exception, Exit, Result};
pub use kafka_features::{parse_feature, parse_release};
use options::ParsedOptions;

/// The Kafka version that these tools mimic. `--version` prints it.
const KAFKA_VERSION: &str = "4.4.0";

/// Java's system properties, such as the default trust store. As in Java, they apply to the whole process.
static JAVA: OnceLock<JvmProperties> = OnceLock::new();

/// A command line tool.
#[derive(Debug)]
pub struct Tool {
    /// Name of Kafka's script, without `.sh`.
    pub name: &'static str,
    main: fn(&[String], &mut Console) -> Result<(), Exit>,
}

/// All tools of this crate. `kafka-storage` is in `ottla-server`, because it shares code with node startup.
pub const TOOLS: &[Tool] = &[
    Tool { name: "kafka-acls", main: kafka_acls::main },
    Tool { name: "kafka-broker-api-versions", main: kafka_broker_api_versions::main },
    Tool { name: "kafka-cluster", main: kafka_cluster::main },
    Tool { name: "kafka-cluster-mirrors", main: kafka_cluster_mirrors::main },
    Tool { name: "kafka-configs", main: kafka_configs::main },
    Tool { name: "kafka-console-consumer", main: kafka_console_consumer::main },
    Tool { name: "kafka-console-producer", main: kafka_console_producer::main },
    Tool { name: "kafka-console-share-consumer", main: kafka_console_share_consumer::main },
    Tool { name: "kafka-consumer-groups", main: kafka_consumer_groups::main },
    Tool { name: "kafka-delegation-tokens", main: kafka_delegation_tokens::main },
    Tool { name: "kafka-delete-records", main: kafka_delete_records::main },
    Tool { name: "kafka-dump-log", main: kafka_dump_log::main },
    Tool { name: "kafka-features", main: kafka_features::main },
    Tool { name: "kafka-get-offsets", main: kafka_get_offsets::main },
    Tool { name: "kafka-groups", main: kafka_groups::main },
    Tool { name: "kafka-leader-election", main: kafka_leader_election::main },
    Tool { name: "kafka-log-dirs", main: kafka_log_dirs::main },
    Tool { name: "kafka-metadata-quorum", main: kafka_metadata_quorum::main },
    Tool { name: "kafka-reassign-partitions", main: kafka_reassign_partitions::main },
    Tool { name: "kafka-share-groups", main: kafka_share_groups::main },
    Tool { name: "kafka-streams-groups", main: kafka_streams_groups::main },
    Tool { name: "kafka-topics", main: kafka_topics::main },
    Tool { name: "kafka-transactions", main: kafka_transactions::main },
];

impl Tool {
    /// Finds the tool that a command line calls: as `kafka-topics ...`, `kafka-topics.sh ...` or `ottla
    /// kafka-topics ...`. Returns the tool and its arguments.
    pub fn called(mut args: impl Iterator<Item = OsString>) -> Option<(&'static Self, Vec<OsString>)> {
        let program = args.next()?;
        if let Some(tool) = Self::named(&program) {
            return Some((tool, args.collect()));
        }
        let tool = Self::named(&args.next()?)?;
        Some((tool, args.collect()))
    }

    /// Returns the help of a tool if the command line is like `ottla help kafka-topics`. The tool cannot
    /// print it, because most of Kafka's tools treat `--help` as an error.
    pub fn help(mut args: impl Iterator<Item = OsString>) -> Option<String> {
        args.nth(1).filter(|word| word == "help")?;
        let exit = (Self::named(&args.next()?)?.main)(&["--help".into()], &mut Console::default()).err()?;
        let (_, out, err) = exit.texts();
        Some(out + &err)
    }

    /// Finds a tool by its name, which may have a directory and end in `.sh`.
    fn named(program: &OsStr) -> Option<&'static Self> {
        let name = Path::new(program).file_name()?.to_str()?;
        let name = name.strip_suffix(".sh").unwrap_or(name);
        TOOLS.iter().find(|tool| tool.name == name)
    }

    /// Runs the tool and returns its exit code. `environment` may contain JVM options.
    pub fn run(&self, args: &[OsString], environment: &[(String, String)]) -> ExitCode {
        JAVA.get_or_init(|| JvmProperties::read(environment));
        let args: Vec<String> = args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
        let mut console = Console::default();
        let code = match (self.main)(&args, &mut console) {
            Ok(()) => 0,
            Err(exit) => {
                let (code, out, err) = exit.texts();
                console.bytes(out.as_bytes());
                console::error(&err);
                code
            }
        };
        hints::finish();
        console.finish(code)
    }
}

/// Runs a future to completion on this thread.
fn wait<T>(task: impl Future<Output = T>) -> T {
    let mut output = None;
    // The runtime's loop is compiled once for each type of future, so all tools pass the same type.
    let task: LocalBoxFuture<'_, ()> = task.map(|value| output = Some(value)).boxed_local();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("the system has file descriptors left").block_on(task);
    output.expect("the task has ended")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn called(line: &str) -> Option<(&'static str, usize)> {
        Tool::called(line.split(' ').map(Into::into)).map(|(tool, args)| (tool.name, args.len()))
    }

    #[test]
    fn finds_tools_by_the_name_of_the_program() {
        assert_eq!(called("/opt/kafka/bin/kafka-topics.sh --list"), Some(("kafka-topics", 1)));
        assert_eq!(called("kafka-topics"), Some(("kafka-topics", 0)));
        assert_eq!(called("ottla kafka-topics --list a"), Some(("kafka-topics", 2)));
        for other in ["ottla", "ottla server.properties kafka-topics", "ottla kafka-topics.sh.sh"] {
            assert_eq!(called(other), None, "{other}");
        }
    }
}
