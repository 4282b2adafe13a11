//! `kafka-transactions`: shows transactions and their producers, and ends those that hang.

mod hanging;

use ottla_client::{AbortTransactionSpec, Client, TransactionFilter, transaction_partitions};
use ottla_codec::messages::describe_producers_response::ProducerState;
use ottla_types::{Clock, SystemClock, TopicPartition};

use crate::{
    Console, Exception, Exit, KAFKA_VERSION,
    admin::show_abort,
    connect, java,
    options::{BROKERS, CONFIG, Opt, flag, value},
    subcommands::{Command, ParsedCommand, Program},
    table::Table,
    wait,
};

const TOPIC: Opt = value("topic", "NAME", "The topic.");
const PARTITION: Opt = value("partition", "N", "The partition.");

static PROGRAM: Program = Program {
    name: "kafka-transactions.sh",
    about: "This tool shows the transactions of a cluster, and finds and aborts those that hang.",
    options: &[
        flag("version", "Prints the version of Kafka whose tool this is.").short('v'),
        CONFIG,
        BROKERS.required(),
    ],
    commands: &[
        Command {
            name: "list",
            help: "Lists transactional ids.",
            options: &[
                value("duration-filter", "MS", "Only transactions running longer than this."),
                value("transactional-id-pattern", "REGEX", "Only ids that match this regular expression."),
            ],
        },
        Command {
            name: "describe",
            help: "Shows the state of a transactional id.",
            options: &[value("transactional-id", "ID", "The transactional id.").required()],
        },
        Command {
            name: "describe-producers",
            help: "Shows the producers of a partition.",
            options: &[
                value(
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
                value("start-offset", "OFFSET", "Offset of the transaction's first record."),
                value("producer-id", "ID", "For brokers before Kafka 3.0: the producer id."),
                value("producer-epoch", "N", "With --producer-id: the producer's epoch."),
                value("coordinator-epoch", "N", "With --producer-id: the coordinator's epoch."),
            ],
        },
        Command {
            name: "find-hanging",
            help: "Finds transactions that no coordinator will end.",
            options: &[
                value("broker-id", "ID", "Only partitions with a replica on this broker."),
                value(
                    "max-transaction-timeout",
                    "MINUTES",
                    "Only transactions running longer than this. Default: 15.",
                ),
                value("topic", "NAME", "Only partitions of this topic."),
                value("partition", "N", "With --topic: only this partition."),
            ],
        },
        Command {
            name: "forceTerminateTransaction",
            help: "Ends the open transaction of a transactional id.",
            options: &[value("transactionalId", "ID", "The transactional id.").required()],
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
    let settings = command
        .settings(command.value("command-config"))
        .map_err(|exception| refused("Failed to load admin client properties", exception))?;
    let client = connect(&settings)?;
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

fn or_none(number: Option<i64>) -> String {
    number.map_or_else(|| "None".to_owned(), |number| number.to_string())
}

async fn list(client: &Client, command: &ParsedCommand, console: &mut Console) -> Result<(), Exit> {
    let filter = TransactionFilter {
        duration: number(command, "duration-filter")?,
        pattern: command.value("transactional-id-pattern").map(str::to_owned),
        producers: Vec::new(),
    };
    let listings = client.transactions(&filter).await;
    let listings = listings.map_err(|exception| refused("Failed to list transactions", exception))?;
    let mut table = Table::new(listings);
    table.fitted_column("TransactionalId", |(_, it)| it.transactional_id.to_string());
    table.fitted_column("Coordinator", |(coordinator, _)| coordinator.to_string());
    table.fitted_column("ProducerId", |(_, it)| it.producer_id.0.to_string());
    table.fitted_column("TransactionState", |(_, it)| it.transaction_state.to_string());
    table.print_with_tabs(console);
    Ok(())
}

async fn describe(client: &Client, id: &str, console: &mut Console) -> Result<(), Exit> {
    let text = format!("Failed to describe transaction state of transactional-id `{id}`");
    let (coordinator, state) = client.transaction(id).await.map_err(|exception| refused(&text, exception))?;
    let start = Some(state.transaction_start_time_ms).filter(|start| *start >= 0);
    let partitions = java::partition_order(transaction_partitions(&state).collect(), |at| at);
    let mut table = Table::new([state]);
    table.fitted_column("CoordinatorId", |_| coordinator.to_string());
    table.fitted_column("TransactionalId", |_| id.to_owned());
    table.fitted_column("ProducerId", |it| it.producer_id.0.to_string());
    table.fitted_column("ProducerEpoch", |it| it.producer_epoch.to_string());
    table.fitted_column("TransactionState", |it| it.transaction_state.to_string());
    table.fitted_column("TransactionTimeoutMs", |it| it.transaction_timeout_ms.to_string());
    table.fitted_column("CurrentTransactionStartTimeMs", |_| or_none(start));
    table.fitted_column("TransactionDurationMs", |_| or_none(start.map(|start| now() - start)));
    table.fitted_column("TopicPartitions", |_| java::join(&partitions, ","));
    table.print_with_tabs(console);
    Ok(())
}

async fn producers(client: &Client, command: &ParsedCommand, console: &mut Console) -> Result<(), Exit> {
    let at = partition(command)?;
    let broker = number(command, "broker-id")?;
    let states = client.producers(std::slice::from_ref(&at), broker).await.map_err(|exception| {
        let target = broker.map_or_else(|| "leader".to_owned(), |id| format!("broker {id}"));
        refused(&format!("Failed to describe producers for partition {at} on {target}"), exception)
    })?;
    let start = |it: &ProducerState| Some(it.current_txn_start_offset).filter(|start| *start >= 0);
    let mut table = Table::new(states.into_iter().flat_map(|(_, producers)| producers));
    table.fitted_column("ProducerId", |it| it.producer_id.0.to_string());
    table.fitted_column("ProducerEpoch", |it| it.producer_epoch.to_string());
    table.fitted_column("LatestCoordinatorEpoch", |it| it.coordinator_epoch.max(-1).to_string());
    table.fitted_column("LastSequence", |it| it.last_sequence.to_string());
    table.fitted_column("LastTimestamp", |it| it.last_timestamp.to_string());
    table.fitted_column("CurrentTransactionStartOffset", |it| or_none(start(it)));
    table.print_with_tabs(console);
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
