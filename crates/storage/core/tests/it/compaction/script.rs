//! Runs the golden scripts for compaction.

use std::{error::Error, fmt::Write, path::Path};

use goldenscript::{Argument, Command, Context, Runner};
use ottla_records::{Batch, Codec};
use ottla_types::Offset;
use test_each_file::test_each_path;

use super::log::Log;

/// Describes a batch: its offsets, and what it contains.
fn describe(batch: &Batch) -> String {
    let header = &batch.header;
    let mut line = format!("{}..={}", header.base_offset, header.last_offset());
    if header.has_producer_id() {
        write!(line, " producer={}", header.producer_id).expect("writes");
    }
    if let Some(horizon) = header.delete_horizon() {
        write!(line, " horizon={horizon}").expect("writes");
    }
    let mut records = batch.records().expect("opens");
    while let Some(record) = records.try_next().expect("reads") {
        let key = record.key.expect("a key");
        match record.value {
            _ if header.is_control() => line += if key[3] == 1 { " commit" } else { " abort" },
            Some(value) => write!(line, " {}={}", key[0] as char, value.escape_ascii()).expect("writes"),
            None => write!(line, " {}", key[0] as char).expect("writes"),
        }
    }
    line + "\n"
}

test_each_path! { in "crates/storage/core/tests/golden/compaction" => run }

fn run(path: &Path) {
    goldenscript::run(&mut Script::default(), path).expect("golden script");
}

/// A log, and the offset up to which it is clean.
#[derive(Default)]
struct Script(Log, Offset);

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let Self(log, cleaned_to) = self;
        let mut args = command.consume_args();
        let mut number = |key, default| args.take_key(key).map_or(Ok(default), str::parse);
        match command.name.as_str() {
            // write [producer=<id>] <key>=<value> <key>...    A key without a value is a tombstone.
            "write" => {
                let producer = number("producer", 0)?;
                let mut records = Vec::new();
                for arg in args {
                    records.push(match arg {
                        Argument::KeyValue(key, value) => (key.as_bytes()[0], Some(value.as_bytes())),
                        Argument::Positional(key) => (key.as_bytes()[0], None),
                        other => return Err(format!("unexpected argument {other}").into()),
                    });
                }
                log.write(producer, Codec::None, &records);
                return Ok(String::new());
            }
            "commit" => log.end_transaction(number("producer", 0)?, true),
            "abort" => log.end_transaction(number("producer", 0)?, false),
            "elect" => {
                log.leader_epoch += 1;
                return Ok(String::new());
            }
            // replica-leaves, replica-returns
            "replica-leaves" | "replica-returns" => log.lacks_a_replica = command.name == "replica-leaves",
            // clean [now=0] [keys=100] [end=<log end>]    Prints the log.
            "clean" => {
                let now = number("now", 0)?;
                let keys = number("keys", 100)?;
                let end = number("end", log.end)?;
                log.table.on_high_watermark_moved(log.end);
                let end = log.table.first_unstable().unwrap_or(log.end).min(end);
                *cleaned_to = log.clean((*cleaned_to, end), usize::try_from(keys)?, now);
                args.reject_next()?;
                return Ok(log.batches.iter().map(describe).collect());
            }
            other => return Err(format!("unknown command {other}").into()),
        }
        args.reject_next()?;
        Ok(String::new())
    }
}
