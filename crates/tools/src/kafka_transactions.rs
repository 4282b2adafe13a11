//! `kafka-transactions`: shows transactions and their producers, and ends those that hang.

mod hanging;

use ottla_client::transaction_partitions;
use ottla_codec::messages::describe_producers_response::ProducerState;
use ottla_types::{Clock, SystemClock, TopicPartition};

use crate::{
    KAFKA_VERSION,
    admin::{AbortTransactionSpec, TransactionFilter, show_abort},
    client::{Client, Settings, connect},
    console::Console,
    exception::{Exception, Exit},
    java,
    subcommands::{Arg, Command, ParsedCommand, Program, setting, switch},
    table, wait,
};

const TOPIC: Arg = setting("topic", "NAME", "The topic.");
const PARTITION: Arg = setting("partition", "N", "The partition.");

static PROGRAM: Program = Program {
    name: "kafka-transactions.sh",
    about: "This tool shows the transactions of a cluster, and finds and aborts those that hang.",
    options: &[
        switch("version", "Prints the version of Kafka whose tool this is.").short('v'),
        setting("command-config", "FILE", "File with settings of the client, such as its credentials."),
        setting("bootstrap-server", "HOST:PORT", "Brokers to connect to first, separated by commas.")
            .required(),
    ],
    commands: &[
        Command {
            name: "list",
            help: "Lists transactional ids.",
            options: &[
                setting("duration-filter", "MS", "Only transactions running longer than this."),
                setting("transactional-id-pattern", "REGEX", "Only ids that match this regular expression."),
            ],
        },
        Command {
            name: "describe",
            help: "Shows the state of a transactional id.",
            options: &[setting("transactional-id", "ID", "The transactional id.").required()],
        },
        Command {
            name: "describe-producers",
            help: "Shows the producers of a partition.",
            options: &[
                setting(
                    "broker-id",
                    "ID",
                    "Queries this broker instead of the leader. It must have a replica.",
                ),
                TOPIC.required(),
                PARTITION.required(),
            ],
        },
        Command {
            name: "abort",
            help: "Aborts a hanging transaction on a partition.",
            options: &[
                TOPIC.required(),
                PARTITION.required(),
                setting("start-offset", "OFFSET", "Offset of the transaction's first record."),
                setting("producer-id", "ID", "For brokers before Kafka 3.0: the producer id."),
                setting("producer-epoch", "N", "With --producer-id: the producer's epoch."),
                setting("coordinator-epoch", "N", "With --producer-id: the coordinator's epoch."),
            ],
        },
        Command {
            name: "find-hanging",
            help: "Finds transactions that no coordinator will end.",
            options: &[
                setting("broker-id", "ID", "Only partitions with a replica on this broker."),
                setting(
                    "max-transaction-timeout",
                    "MINUTES",
                    "Only transactions running longer than this. Default: 15.",
                ),
                setting("topic", "NAME", "Only partitions of this topic."),
                setting("partition", "N", "With --topic: only this partition."),
            ],
        },
        Command {
            name: "forceTerminateTransaction",
            help: "Ends the open transaction of a transactional id.",
            options: &[setting("transactionalId", "ID", "The transactional id.").required()],
        },
    ],
};

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    // As in Kafka, this works without a subcommand.
    if let Some("-v" | "--version") = args.first().map(String::as_str) {
        console.line(KAFKA_VERSION);
        return Ok(());
    }
    let command = PROGRAM.parse(args).map_err(|stop| stop.exit(0))?;
    let settings = Settings::load(command.value("command-config"))
        .map_err(|exception| refused("Failed to load admin client properties", exception))?;
    let client = connect(&settings.with_servers(command.value("bootstrap-server").unwrap_or_default()))?;
    wait(run(&client, &command, console))
}

async fn run(client: &Client, command: &ParsedCommand, console: &mut Console) -> Result<(), Exit> {
    match command.name {
        "list" => list(client, command, console).await,
        "describe" => describe(client, command.value("transactional-id").unwrap_or_default(), console).await,
        "describe-producers" => producers(client, command, console).await,
        "abort" => abort(client, command).await,
        "find-hanging" => hanging::find(client, command, console).await,
        _ => {
            let id = command.value("transactionalId").unwrap_or_default();
            let text = format!("Failed to force terminate transactionalId `{id}`");
            client.fence(id).await.map_err(|exception| refused(&text, exception))
        }
    }
}

/// Returns the exit for an error from the cluster, with `text` as its context.
fn refused(text: &str, error: impl Into<Exception>) -> Exit {
    let exception = error.into();
    Exit::refused(format!("{text}: {exception}. Enable debug logging for additional detail.\n"))
}

/// Returns the value of an option as a number.
fn number<T: std::str::FromStr>(command: &ParsedCommand, name: &str) -> Result<Option<T>, Exit> {
    let Some(text) = command.value(name) else { return Ok(None) };
    let wrong = |_| Exit::refused(format!("argument --{name}: could not convert '{text}' to a number\n"));
    text.parse().map(Some).map_err(wrong)
}

fn partition(command: &ParsedCommand) -> Result<TopicPartition, Exit> {
    let partition = number(command, "partition")?.unwrap_or_default();
    Ok(TopicPartition::new(command.value("topic").unwrap_or_default(), partition))
}

fn now() -> i64 {
    SystemClock::new().wall().0
}

async fn list(client: &Client, command: &ParsedCommand, console: &mut Console) -> Result<(), Exit> {
    let filter = TransactionFilter {
        duration: number(command, "duration-filter")?,
        pattern: command.value("transactional-id-pattern").map(str::to_owned),
        producers: Vec::new(),
    };
    let listings = client.transactions(&filter).await;
    let listings = listings.map_err(|exception| refused("Failed to list transactions", exception))?;
    let mut rows =
        vec![["TransactionalId", "Coordinator", "ProducerId", "TransactionState"].map(str::to_owned)];
    rows.extend(listings.into_iter().map(|(coordinator, listing)| {
        let id = listing.transactional_id.to_string();
        let state = listing.transaction_state.to_string();
        [id, coordinator.to_string(), listing.producer_id.0.to_string(), state]
    }));
    table::print_with_tabs(&rows, console);
    Ok(())
}

async fn describe(client: &Client, id: &str, console: &mut Console) -> Result<(), Exit> {
    let text = format!("Failed to describe transaction state of transactional-id `{id}`");
    let (coordinator, state) = client.transaction(id).await.map_err(|exception| refused(&text, exception))?;
    let start = state.transaction_start_time_ms;
    let (start, duration) = if start < 0 {
        ("None".into(), "None".into())
    } else {
        (start.to_string(), (now() - start).to_string())
    };
    let partitions = transaction_partitions(&state).collect();
    let partitions = java::partition_order(partitions, |at| at);
    let headings = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    let row = [
        coordinator.to_string(),
        id.to_owned(),
        state.producer_id.0.to_string(),
        state.producer_epoch.to_string(),
        state.transaction_state.to_string(),
        state.transaction_timeout_ms.to_string(),
        start,
        duration,
        java::join(&partitions, ","),
    ];
    table::print_with_tabs(&[headings.map(str::to_owned), row], console);
    Ok(())
}

async fn producers(client: &Client, command: &ParsedCommand, console: &mut Console) -> Result<(), Exit> {
    let at = partition(command)?;
    let broker = number(command, "broker-id")?;
    let states = client.producers(std::slice::from_ref(&at), broker).await.map_err(|exception| {
        let target = broker.map_or_else(|| "leader".to_owned(), |id| format!("broker {id}"));
        refused(&format!("Failed to describe producers for partition {at} on {target}"), exception)
    })?;
    let headings = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    let mut rows = vec![headings.map(str::to_owned)];
    rows.extend(states.into_iter().flat_map(|(_, producers)| producers).map(|producer| {
        let start = producer.current_txn_start_offset;
        [
            producer.producer_id.0.to_string(),
            producer.producer_epoch.to_string(),
            producer.coordinator_epoch.max(-1).to_string(),
            producer.last_sequence.to_string(),
            producer.last_timestamp.to_string(),
            if start < 0 { "None".to_owned() } else { start.to_string() },
        ]
    }));
    table::print_with_tabs(&rows, console);
    Ok(())
}

/// Aborts a transaction on one partition. The transaction is identified by its start offset, or by its
/// producer and coordinator epoch.
async fn abort(client: &Client, command: &ParsedCommand) -> Result<(), Exit> {
    let at = partition(command)?;
    let missing = |name| Exit::refused(format!("Missing required argument --{name}\n"));
    let abort = match (number(command, "start-offset")?, number(command, "producer-id")?) {
        (Some(start), _) => open_transaction(client, at, start).await?,
        (None, Some(producer_id)) => AbortTransactionSpec {
            at,
            producer_id,
            producer_epoch: number(command, "producer-epoch")?.ok_or_else(|| missing("producer-epoch"))?,
            // A transaction without any marker has coordinator epoch -1. Use 0 instead, which every leader
            // accepts.
            coordinator_epoch: number::<i32>(command, "coordinator-epoch")?
                .ok_or_else(|| missing("coordinator-epoch"))?
                .max(0),
        },
        (None, None) => {
            return Err(Exit::refused(
                "The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or above) \
                 or with --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)\n",
            ));
        }
    };
    let text = format!("Failed to abort transaction {}", show_abort(&abort));
    client.abort(&abort).await.map_err(|exception| refused(&text, exception))
}

/// Returns the open transaction that begins at this offset.
async fn open_transaction(
    client: &Client,
    at: TopicPartition,
    start: i64,
) -> Result<AbortTransactionSpec, Exit> {
    let states = client.producers(std::slice::from_ref(&at), None).await;
    let text = format!("Failed to validate producer state for partition {at}");
    let states = states.map_err(|exception| refused(&text, exception))?;
    let begins = |producer: &ProducerState| producer.current_txn_start_offset == start && start >= 0;
    let Some(producer) = states.into_iter().flat_map(|(_, producers)| producers).find(begins) else {
        let text =
            format!("Could not find any open transactions starting at offset {start} on partition {at}\n");
        return Err(Exit::refused(text));
    };
    Ok(AbortTransactionSpec {
        at,
        producer_id: producer.producer_id.0,
        producer_epoch: producer.producer_epoch as i16,
        coordinator_epoch: producer.coordinator_epoch.max(0),
    })
}
