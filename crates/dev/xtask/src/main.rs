//! The command line of the developer tools.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

const USAGE: &str = "\
usage: cargo run -p ottla-xtask -- <task>

tasks:
  codegen [<directory of Kafka's JSON schemas>] [--check]
      Writes crates/protocol/codec/src/private/generated from the schemas in crates/protocol/codec/schemas.
      With a directory, it also writes crates/protocol/codec/src/generated. Unpack Kafka's schemas into the
      directory from these jars: kafka-clients, kafka-metadata, kafka-group-coordinator,
      kafka-transaction-coordinator, kafka-share-coordinator and kafka-storage.
      With --check it writes nothing, and fails if the committed files are out of date.
  config-docs [--check]
      Writes docs/CONFIG.md from the table of configuration keys. With --check it only compares.";

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["codegen"] => codegen(None, false),
        ["codegen", "--check"] => codegen(None, true),
        ["codegen", kafka] => codegen(Some(kafka), false),
        ["codegen", kafka, "--check"] => codegen(Some(kafka), true),
        ["config-docs"] => ottla_xtask::config_docs::run(&in_repository("docs/CONFIG.md"), false),
        ["config-docs", "--check"] => ottla_xtask::config_docs::run(&in_repository("docs/CONFIG.md"), true),
        _ => bail!("{USAGE}"),
    }
}

fn codegen(kafka: Option<&str>, check: bool) -> Result<()> {
    ottla_xtask::codegen::run(kafka.map(Path::new), &in_repository("crates/protocol/codec"), check)
}

/// Returns the absolute form of a path that starts at the root of the repository.
fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(path)
}
