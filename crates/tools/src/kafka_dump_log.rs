//! `kafka-dump-log`: prints the files of a log directory, even if they are corrupt.

mod decoder;
mod files;
mod index;
mod legacy;
mod log;
mod problems;
mod producers;
mod remote;
mod segment;

use std::io;

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, java,
    options::{Syntax, flag, optional, value},
};
use decoder::{Decoder, PrimitiveDecoder};

static SYNTAX: Syntax = Syntax {
    about: "This tool prints log segments, indexes, producer snapshots and metadata snapshots.",
    options: &[
        flag("cluster-metadata-decoder", "Prints the records of __cluster_metadata."),
        flag("deep-iteration", "Prints every record, not only batches. Implied by the decoders."),
        value("files", "FILE,...", "REQUIRED: the files to print, separated by commas."),
        flag(
            "index-sanity-check",
            "Checks indexes as a broker does when it starts, without printing entries.",
        ),
        optional(
            "key-decoder-class",
            "CLASS",
            "Prints keys with StringDecoder, IntegerDecoder or LongDecoder.",
        ),
        value("max-bytes", "N", "Reads at most this many bytes of a log."),
        value(
            "max-message-size",
            "N",
            "Size of the largest batch that an index points to. The default is 5 MiB.",
        ),
        flag("offsets-decoder", "Prints the records of __consumer_offsets."),
        flag("print-data-log", "Prints keys and values. Implied by the decoders."),
        flag("remote-log-metadata-decoder", "Prints the records of __remote_log_metadata."),
        flag("share-group-state-decoder", "Prints the records of __share_group_state."),
        flag("skip-record-metadata", "Prints only keys and values of records, and no control records."),
        flag("transaction-log-decoder", "Prints the records of __transaction_state."),
        optional("value-decoder-class", "CLASS", "Prints values, as --key-decoder-class prints keys."),
        flag("verify-index-only", "Compares indexes with their logs without printing entries."),
    ],
};

/// What to print and check, according to the command line options.
#[derive(Clone, Debug)]
struct Settings {
    /// How to decode keys and values. `None` if they are not printed.
    decoder: Option<Decoder>,
    /// Prints records, not only batches.
    deep: bool,
    /// Prints only keys and values of records.
    skip_metadata: bool,
    /// Maximum number of bytes of a log to read.
    max_bytes: Option<u64>,
    /// Maximum size of a batch that an index points to, in bytes.
    max_message_size: u64,
    /// Only checks what a broker checks when it starts.
    index_sanity_check: bool,
    /// Compares an index with its log without printing the entries.
    verify_index_only: bool,
}

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    options.require(&["files"])?;
    let settings = settings(&options)?;
    let files = java::split(options.value("files")?.unwrap_or_default(), ',');
    match files::dump(&files, &settings, console, &mut io::stderr()) {
        Err(error) if console.is_open() => Err(exception(error).into()),
        // The pipe was closed, for example by `head`.
        _ => Ok(()),
    }
}

/// Converts an error into the exception that Kafka's tool would throw. Errors that are not already exceptions
/// are read errors, and become a `KafkaException`.
fn exception(error: anyhow::Error) -> Exception {
    let text = format!("{error:#}");
    error.downcast().unwrap_or_else(|_| Exception::kafka(text))
}

fn settings(options: &ParsedOptions) -> Result<Settings> {
    let decoder = decoder(options)?;
    let size = |name| {
        let size = options.number::<i32>(name)?;
        size.map(|size| {
            u64::try_from(size).map_err(|_| Exception::illegal_argument(format!("Invalid size: {size}")))
        })
        .transpose()
    };
    Ok(Settings {
        decoder,
        deep: options.has("deep-iteration") || decoder.is_some(),
        skip_metadata: options.has("skip-record-metadata"),
        max_bytes: size("max-bytes")?.filter(|size| *size < i32::MAX as u64),
        max_message_size: size("max-message-size")?.unwrap_or(5 << 20),
        index_sanity_check: options.has("index-sanity-check"),
        verify_index_only: options.has("verify-index-only"),
    })
}

/// Returns the decoder, if keys and values must be printed. The order of the options does not matter.
fn decoder(options: &ParsedOptions) -> Result<Option<Decoder>> {
    for (option, decoder) in [
        ("offsets-decoder", Decoder::Offsets),
        ("transaction-log-decoder", Decoder::Transactions),
        ("cluster-metadata-decoder", Decoder::Metadata),
        ("remote-log-metadata-decoder", Decoder::RemoteSegments),
        ("share-group-state-decoder", Decoder::ShareGroups),
    ] {
        if options.has(option) {
            return Ok(Some(decoder));
        }
    }
    let plain = |option| {
        let Some(class) = options.value(option)? else { return Ok(PrimitiveDecoder::Text) };
        PrimitiveDecoder::by_class(class).ok_or_else(|| {
            let text = format!(
                "Failed to load decoder class: {class} is not one of Kafka's text and number decoders"
            );
            Exception::runtime(text)
        })
    };
    let decoder = Decoder::Plain { key: plain("key-decoder-class")?, value: plain("value-decoder-class")? };
    let printed = ["print-data-log", "key-decoder-class", "value-decoder-class"];
    Ok(printed.iter().any(|option| options.has(option)).then_some(decoder))
}

/// Returns a number in the notation of Java's `OptionalLong`.
fn java_optional(value: Option<i64>) -> String {
    value.map_or_else(|| "OptionalLong.empty".to_owned(), |value| format!("OptionalLong[{value}]"))
}

#[cfg(test)]
mod tests;
