//! Formats records, answers and markers as lines of text.

use ottla_transactions::{Markers, Producer, Record, Response, Transaction};
use ottla_types::{ErrorCode, TopicPartition};

use super::EPOCH_MS;

fn names<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> String {
    partitions.into_iter().map(|one| format!(" {one}")).collect()
}

fn transaction(value: &Transaction) -> String {
    let mut text = format!("{}/{} {}", value.producer_id, value.producer_epoch, value.state.name());
    text.push_str(&names(&value.partitions));
    if value.previous_producer_id != value.producer_id {
        text.push_str(&format!(" previous={}", value.previous_producer_id));
    }
    if value.next_producer_id != -1 {
        text.push_str(&format!(" next={}", value.next_producer_id));
    }
    if value.started_ms != -1 {
        text.push_str(&format!(" since=@{}", value.started_ms - EPOCH_MS));
    }
    format!("{text} v={}", value.client_version)
}

pub(super) fn record(record: &Record) -> String {
    match record {
        Record::Transaction { transactional_id, value, is_flexible } => {
            let old = if *is_flexible { "" } else { " (version 0)" };
            format!("log {transactional_id} {}{old}\n", transaction(value))
        }
        Record::Tombstone { transactional_id } => format!("log {transactional_id} gone\n"),
    }
}

pub(super) fn markers(markers: &Markers) -> String {
    let Producer { transactional_id, producer_id, producer_epoch } = &markers.producer;
    let outcome = if markers.commit { "commit" } else { "abort" };
    let partitions = names(&markers.partitions);
    let version = markers.client_version;
    format!(
        "write {outcome} markers of {transactional_id} {producer_id}/{producer_epoch} to{partitions} v={version}\n"
    )
}

pub(super) fn answer(to: &str, answer: &Response) -> String {
    let text = match answer {
        Response::Producer(producer) if producer.error == ErrorCode::NONE => {
            format!("{}/{}", producer.producer_id, producer.producer_epoch)
        }
        Response::Producer(producer) => producer.error.name().to_owned(),
        Response::Partitions(errors) => errors.iter().map(|error| error.name()).collect::<Vec<_>>().join(" "),
        Response::Described(None) => "no such id".to_owned(),
        Response::Described(Some(value)) => transaction(value),
        Response::Listed(listed) => listed
            .iter()
            .map(|one| format!("{}={}:{}", one.transactional_id, one.producer_id, one.state.name()))
            .collect::<Vec<_>>()
            .join(" "),
    };
    format!("{to} <- {text}\n")
}
