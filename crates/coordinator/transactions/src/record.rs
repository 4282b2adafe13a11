//! Records of `__transaction_state` in Kafka's encoding. They are written as by Kafka 4.4, with one
//! additional tagged field, and the records of all older Kafka versions can be read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use ottla_codec::{
    DecodeError, EncodeError, StrBytes,
    persisted::{
        transactions::{
            TransactionLogKey, TransactionLogValue, decode_key, decode_versioned, encode_key,
            encode_versioned, read_version, transaction_log_value::PartitionsSchema,
        },
        versioned::RecordKey,
    },
    text::wire,
};
use ottla_state_machine::RecordError;
use ottla_types::TopicPartition;

use crate::{NO_EPOCH, State, Transaction};

/// Tag of a field with [`Transaction::last_producer_epoch`] as an int16. Kafka ignores it.
const LAST_EPOCH_TAG: i32 = 10_000;

/// One record about a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The state after a change.
    Transaction {
        /// The transactional id.
        transactional_id: Arc<str>,
        /// The state.
        value: Transaction,
        /// True for the flexible record version, which is used from `transaction.version` 1 on and which
        /// older brokers cannot read. The older version lacks the previous and next producer id, the previous
        /// epoch and the client's version.
        is_flexible: bool,
    },
    /// The transactional id has expired.
    Tombstone {
        /// The transactional id.
        transactional_id: Arc<str>,
    },
}

impl Record {
    /// Returns key and value. A tombstone has no value.
    ///
    /// # Errors
    /// If a name is too long for the format.
    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), RecordError> {
        self.try_encode().map_err(|_| RecordError("a name is longer than a record can hold"))
    }

    fn try_encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        Ok(match self {
            Self::Transaction { transactional_id, value, is_flexible } => {
                (encode_id(transactional_id)?, Some(encode_value(value, *is_flexible)?))
            }
            Self::Tombstone { transactional_id } => (encode_id(transactional_id)?, None),
        })
    }

    /// Decodes a record. Returns `None` for unknown record types, which newer versions may write.
    ///
    /// # Errors
    /// If key or value are malformed or have an unknown version.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        if read_version(key).map_err(malformed)? != TransactionLogKey::TYPE {
            return Ok(None);
        }
        let key: TransactionLogKey = decode_key(key).map_err(malformed)?;
        let transactional_id = key.transactional_id.as_str().into();
        let Some(value) = value else { return Ok(Some(Self::Tombstone { transactional_id })) };
        let is_flexible = read_version(value).map_err(malformed)? >= 1;
        let value = decode_value(&decode_versioned(value).map_err(malformed)?)?;
        Ok(Some(Self::Transaction { transactional_id, value, is_flexible }))
    }
}

fn malformed(_: DecodeError) -> RecordError {
    RecordError("malformed, or of an unknown version")
}

fn encode_id(transactional_id: &str) -> Result<Bytes, EncodeError> {
    encode_key(&TransactionLogKey::default().with_transactional_id(wire(transactional_id)))
}

fn encode_value(value: &Transaction, is_flexible: bool) -> Result<Bytes, EncodeError> {
    let topics = partitions_by_topic(&value.partitions)
        .map(|(topic, ids)| PartitionsSchema::default().with_topic(topic).with_partition_ids(ids));
    let mut record = TransactionLogValue::default()
        .with_producer_id(value.producer_id)
        .with_producer_epoch(value.producer_epoch)
        .with_transaction_timeout_ms(value.timeout_ms)
        .with_transaction_status(value.state as i8)
        .with_transaction_partitions((value.state != State::Empty).then(|| topics.collect()))
        .with_transaction_last_update_timestamp_ms(value.updated_ms)
        .with_transaction_start_timestamp_ms(value.started_ms);
    if is_flexible {
        record = record
            .with_previous_producer_id(value.previous_producer_id)
            .with_next_producer_id(value.next_producer_id)
            .with_client_transaction_version(value.client_version);
        if value.last_producer_epoch != NO_EPOCH {
            let field = Bytes::copy_from_slice(&value.last_producer_epoch.to_be_bytes());
            record.unknown_tagged_fields.insert(LAST_EPOCH_TAG, field);
        }
    }
    encode_versioned(i16::from(is_flexible), &record)
}

/// Groups partitions by topic, as Kafka's records and messages list them.
pub fn partitions_by_topic<'a>(
    all: impl IntoIterator<Item = &'a TopicPartition>,
) -> impl Iterator<Item = (StrBytes, Vec<i32>)> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    all.into_iter().for_each(|it| topics.entry(&it.topic).or_default().push(it.partition));
    topics.into_iter().map(|(topic, partitions)| (wire(topic), partitions))
}

fn decode_value(value: &TransactionLogValue) -> Result<Transaction, RecordError> {
    let state = usize::try_from(value.transaction_status).ok().and_then(|status| State::ALL.get(status));
    let mut partitions = BTreeSet::new();
    for topic in value.transaction_partitions.iter().flatten() {
        let name: Arc<str> = topic.topic.as_str().into();
        partitions.extend(topic.partition_ids.iter().map(|id| TopicPartition::new(name.clone(), *id)));
    }
    let last_epoch = value.unknown_tagged_fields.get(&LAST_EPOCH_TAG).and_then(|field| field.first_chunk());
    Ok(Transaction {
        producer_id: value.producer_id,
        previous_producer_id: value.previous_producer_id,
        next_producer_id: value.next_producer_id,
        producer_epoch: value.producer_epoch,
        last_producer_epoch: last_epoch.copied().map_or(NO_EPOCH, i16::from_be_bytes),
        timeout_ms: value.transaction_timeout_ms,
        state: *state.ok_or(RecordError("a transaction has an unknown state"))?,
        partitions,
        started_ms: value.transaction_start_timestamp_ms,
        updated_ms: value.transaction_last_update_timestamp_ms,
        client_version: value.client_transaction_version,
    })
}

#[cfg(test)]
mod tests;
