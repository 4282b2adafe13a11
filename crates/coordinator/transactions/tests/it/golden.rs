//! Golden scripts for the rules of the transaction coordinator: commands go in, records, answers and markers
//! come out.
//!
//! The scripts are in `tests/golden/`. `UPDATE_GOLDENFILES=1` writes the actual output into them. A producer
//! is written as `ID/EPOCH`, a partition as `TOPIC-PARTITION`. Commands:
//!
//! - `config [max-timeout=] [wait=] [expiration=] [ids=COUNT] [version=]`: must be first.
//! - `init TOKEN NAME [timeout=] [producer=]`
//! - `add TOKEN NAME PRODUCER [v=] PARTITION...`, `verify TOKEN NAME PRODUCER PARTITION...`
//! - `commit TOKEN NAME PRODUCER [v=]`, `abort TOKEN NAME PRODUCER [v=]`
//! - `written NAME PRODUCER PARTITION...`: reports markers.
//! - `describe TOKEN NAME`, `list TOKEN [states=...] [producers=...] [longer=MS]`
//! - `version LEVEL`: changes the cluster's `transaction.version`.
//! - `ids COUNT`: supplies more producer ids.
//! - `tick MS`: lets time pass. Each timer runs at its own time.
//! - `record NAME PRODUCER STATE [PARTITION...]`: writes a record to the log for the next restart.
//! - `restart`: another coordinator loads the log.
//! - `refuse CODE`: the log refuses the next records.
//! - `deadline`: prints the next timer.
//!
//! `v` is the `transaction.version` that the client uses, 2 by default.

use std::path::Path;

use crate::runner;

test_each_file::test_each_path! { in "./crates/coordinator/transactions/tests/golden" => golden }

fn golden(path: &Path) {
    goldenscript::run(&mut runner::ScriptRunner::default(), path).expect("the script runs as it says");
}
