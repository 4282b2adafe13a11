//! `kafka-delete-records`: deletes the oldest records of partitions.

use std::collections::BTreeMap;

use ottla_client::Client;
use ottla_types::TopicPartition;

use crate::{
    Console, Exception, Exit, Result, Settings, connect,
    options::{CONFIG, SERVERS, Syntax, value},
    partition_file, wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool deletes the records of partitions before given offsets.",
    options: &[
        SERVERS,
        CONFIG,
        value(
            "offset-json-file",
            "FILE",
            "REQUIRED: the first offset to keep of each partition. -1 deletes all records. For example: \
             {\"version\": 1, \"partitions\": [{\"topic\": \"a\", \"partition\": 1, \"offset\": 9}]}",
        ),
    ],
};

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    execute(args, console).map_err(Exit::with_message)
}

fn execute(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    options.require(&["bootstrap-server", "offset-json-file"])?;
    let client = connect(&Settings::of(&options)?)?;
    let offsets = partition_file::offsets(options.value("offset-json-file")?.unwrap_or_default())?;
    console.line("Executing records delete operation");
    console.flush();
    let deleted = wait(delete(&client, offsets));
    console.line("Records delete operation completed:");
    for (at, result) in deleted {
        match result {
            Ok(offset) => console.line(format_args!("partition: {at}\tlow_watermark: {offset}")),
            Err(exception) => {
                console.line(format_args!("partition: {at}\terror: {}", exception.with_class_name()))
            }
        }
    }
    Ok(())
}

/// Deletes the records before the given offset in each partition. Returns the new log start offsets.
async fn delete(
    client: &Client,
    offsets: BTreeMap<TopicPartition, i64>,
) -> Vec<(TopicPartition, Result<i64>)> {
    let mut deleted = Vec::new();
    for (at, offset) in offsets {
        let starts = client.delete_records(vec![at.clone()], offset).await.map_err(Exception::from);
        let missing = || Exception::illegal_argument("The response has no partition");
        let result = starts.and_then(|mut starts| starts.remove(&at).ok_or_else(missing));
        deleted.push((at, result));
    }
    deleted
}
