//! `kafka-console-producer`: writes each line of standard input as a record.

mod lines;
mod sender;

use std::io::{self, IsTerminal as _};

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings, connect,
    exception::Class,
    input_lines::read_lines,
    options::{CONFIG, SERVERS, Syntax, flag, optional, value},
    wait,
};
use lines::LineReader;
use sender::Sender;

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to read data from standard input and publish it to Kafka.",
    options: &[
        value("batch-size", "BYTES", "Maximum size of the records in one batch."),
        SERVERS,
        CONFIG,
        value("command-property", "KEY=VALUE", "A setting of the producer. May be repeated."),
        optional(
            "compression-codec",
            "CODEC",
            "none, gzip, snappy, lz4 or zstd. Without a value, it is gzip.",
        ),
        value("line-reader", "CLASS", "Only org.apache.kafka.tools.LineMessageReader is supported."),
        value("max-block-ms", "MS", "Maximum time to wait for the topic. The default is 60000."),
        value(
            "max-memory-bytes",
            "BYTES",
            "Has no effect: the tool waits for the broker before it reads more input.",
        ),
        value("max-partition-memory-bytes", "BYTES", "Deprecated. Use --batch-size."),
        value("message-send-max-retries", "N", "Has no effect: records are sent again until --max-block-ms."),
        value("metadata-expiry-ms", "MS", "Has no effect: leaders are looked up when they change."),
        value("producer-property", "KEY=VALUE", "Deprecated. Use --command-property."),
        value("producer.config", "FILE", "Deprecated. Use --command-config."),
        value("property", "KEY=VALUE", "Deprecated. Use --reader-property."),
        value("reader-config", "FILE", "File with settings like those of --reader-property."),
        value(
            "reader-property",
            "KEY=VALUE",
            "How lines are read: parse.key, key.separator, parse.headers, null.marker.",
        ),
        value("request-required-acks", "ACKS", "all (-1), or 1 for the leader only. The default is all."),
        value("request-timeout-ms", "MS", "Timeout for one request."),
        value("retry-backoff-ms", "MS", "Has no effect: the waits between attempts grow from 100 ms to 1 s."),
        value("socket-buffer-size", "BYTES", "Has no effect: the system chooses the size."),
        flag("sync", "Exits at the first record that cannot be written."),
        value("timeout", "MS", "Has no effect: records are sent as soon as no further line is available."),
        value("topic", "NAME", "REQUIRED: the topic to write to."),
    ],
};

/// Maximum total size in bytes of the lines that are sent together, unless `--batch-size` is given.
const BATCH: usize = 256 << 10;

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse_or_usage(args)?;
    check(&options, console)?;
    run(&options).map_err(|exit| match exit {
        Exit::Uncaught(error) if matches!(error.class, Class::OptionParser(_)) => {
            Exit::refused(format!("{error}\n"))
        }
        Exit::Uncaught(error) => Exit::refused(error.trace()),
        printed => printed,
    })
}

fn check(options: &ParsedOptions, console: &mut Console) -> Result<(), Exit> {
    options.require(&["topic"])?;
    options.reject_both("--command-config", "--producer.config")?;
    options.reject_both("--command-property", "--producer-property")?;
    options.reject_both("--reader-property", "--property")?;
    for (old, new, release) in [
        ("producer-property", "--command-property", "a future version"),
        ("producer.config", "--command-config", "a future version"),
        ("property", "--reader-property", "a future version"),
        ("max-partition-memory-bytes", "--batch-size", "Apache Kafka 5.0"),
    ] {
        if options.has(old) {
            console.line(format_args!(
                "Warning: --{old} is deprecated and will be removed in {release}. Use {new} instead."
            ));
        }
    }
    console.flush();
    let servers = options.value("bootstrap-server")?.unwrap_or_default();
    options.refuse_if(servers.trim().is_empty(), "Error while validating the bootstrap address\n")?;
    if !Settings::are_addresses(servers) {
        return Err(options.usage("Please provide valid host:port like host1:9091,host2:9092\n"));
    }
    Ok(())
}

/// Returns the settings of the producer. Later sources override earlier ones.
fn settings(options: &ParsedOptions) -> Result<Settings> {
    let file = options.value("command-config")?.or(options.value("producer.config")?);
    let mut settings = Settings::load(file)?;
    settings.set_all(&options.values("command-property"));
    settings.set_all(&options.values("producer-property"));
    settings.set_default("client.id", "console-producer");
    for (option, key) in [
        ("request-required-acks", "acks"),
        ("request-timeout-ms", "request.timeout.ms"),
        ("max-block-ms", "default.api.timeout.ms"),
        ("max-partition-memory-bytes", "batch.size"),
        ("batch-size", "batch.size"),
    ] {
        if let Some(value) = options.value(option)? {
            settings.set(key, value);
        }
    }
    let codec = match options.has("compression-codec") {
        true => options.value("compression-codec")?.filter(|name| !name.is_empty()).unwrap_or("gzip"),
        false => "none",
    };
    settings.set("compression.type", codec);
    Ok(settings.with_servers(options.value("bootstrap-server")?.unwrap_or_default()))
}

fn reader(options: &ParsedOptions) -> Result<LineReader> {
    const DEFAULT: &str = "org.apache.kafka.tools.LineMessageReader";
    if let Some(class) = options.value("line-reader")?.filter(|class| *class != DEFAULT) {
        return Err(Exception::new("java.lang.ClassNotFoundException", class));
    }
    let mut settings = Settings::load(options.value("reader-config")?)?;
    settings.set_all(&options.values("reader-property"));
    settings.set_all(&options.values("property"));
    LineReader::new(&settings)
}

fn run(options: &ParsedOptions) -> Result<(), Exit> {
    let mut reader = reader(options)?;
    let settings = settings(options)?;
    let client = connect(&settings)?;
    let size = settings.number("batch.size", BATCH)?;
    let topic = options.value("topic")?.unwrap_or_default();
    let mut chunks = read_lines(size, io::stdin().is_terminal() && io::stdout().is_terminal());
    wait(async {
        let mut sender = Sender::new(&client, topic, &settings, options.has("sync"))?;
        while let Some(lines) = chunks.recv().await {
            let lines = lines.map_err(|error| {
                let cause = Exception::new("java.io.IOException", error.to_string());
                Exception::kafka(cause.with_class_name()).caused_by(cause)
            })?;
            let mut records = Vec::new();
            // The records before a malformed line are sent before its error is returned.
            let parsed = lines.iter().try_for_each(|line| {
                reader.record(&String::from_utf8_lossy(line)).map(|one| records.push(one))
            });
            sender.send(records).await?;
            parsed?;
        }
        Ok(())
    })
}
