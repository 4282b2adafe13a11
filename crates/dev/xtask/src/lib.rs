//! Developer tools, run with `cargo run -p ottla-xtask -- <task>`.

pub mod codegen;
pub mod config_docs;
