//! Commands to the transaction coordinator, and its responses. The router translates the versions of each
//! API.
//!
//! The coordinator retains the strings of a command after the request, so the caller must copy them out of
//! the network buffer.

use std::{collections::BTreeSet, sync::Arc};

use ottla_types::{ErrorCode, ProducerEpoch, ProducerId, TopicPartition};

use crate::{NO_EPOCH, NO_PRODUCER_ID, State, Transaction, Transactions};

/// A request or event for the transactional ids of one partition.
#[derive(Clone, Debug)]
pub enum Command {
    /// InitProducerId (22).
    InitProducerId(InitProducerId),
    /// AddPartitionsToTxn (24) and AddOffsetsToTxn (25).
    AddPartitions(AddPartitions),
    /// AddPartitionsToTxn (24) with `verify_only`.
    VerifyPartitions(VerifyPartitions),
    /// EndTxn (26).
    End(EndTxn),
    /// Markers have been written to some partitions. `producer` is from the [`Markers`]. This event has no
    /// response.
    MarkersWritten {
        /// The producer in the markers.
        producer: Producer,
        /// The partitions with a marker, and those that no longer exist.
        partitions: Vec<TopicPartition>,
    },
    /// DescribeTransactions (65), for one transactional id.
    Describe(Arc<str>),
    /// ListTransactions (66).
    List(ListTransactions),
    /// The cluster's `transaction.version` has changed. This event has no response.
    SetVersion(i16),
    /// Memory is short, so the oldest idle ids must expire early. This event has no response.
    ExpireOldest,
    /// The timer of a transactional id has fired. This event comes from
    /// [`Core::due`](ottla_state_machine::Core::due) and has no response.
    Due(Arc<str>),
}

ottla_state_machine::core_requests! { Transactions;
    InitProducerId => Response::Producer(ProducerResult), |it| Command::InitProducerId(it);
    AddPartitions => Response::Partitions(Vec<ErrorCode>), |it| Command::AddPartitions(it);
    VerifyPartitions => Response::Partitions(Vec<ErrorCode>), |it| Command::VerifyPartitions(it);
    EndTxn => Response::Producer(ProducerResult), |it| Command::End(it);
    DescribeTransaction => Response::Described(Option<Transaction>), |it| Command::Describe(it.0);
    ListTransactions => Response::Listed(Vec<ListedTransaction>), |it| Command::List(it);
}

/// Adds partitions to the producer's transaction.
#[derive(Clone, Debug)]
pub struct AddPartitions {
    /// The client.
    pub producer: Producer,
    /// The partitions to add.
    pub partitions: Vec<TopicPartition>,
    /// The `transaction.version` that the client uses: 0, or 2 if the partition's leader sends this command.
    pub client_version: i16,
    /// True if the request waits for the end of the previous transaction. If false, the answer is
    /// `CONCURRENT_TRANSACTIONS` at once.
    pub should_wait: bool,
}

/// Checks that the producer's transaction has these partitions (KIP-890).
#[derive(Clone, Debug)]
pub struct VerifyPartitions {
    /// The client.
    pub producer: Producer,
    /// The partitions that must be in the transaction.
    pub partitions: Vec<TopicPartition>,
}

/// Commits or aborts the producer's transaction.
#[derive(Clone, Debug)]
pub struct EndTxn {
    /// The client.
    pub producer: Producer,
    /// False for an abort.
    pub commit: bool,
    /// The `transaction.version` that the client uses: 0 or 2.
    pub client_version: i16,
}

/// Describes the transaction of this transactional id.
#[derive(Clone, Debug)]
pub struct DescribeTransaction(pub Arc<str>);

/// InitProducerId (22) with a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitProducerId {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// Longest duration of a transaction in milliseconds.
    pub timeout_ms: i32,
    /// The id and epoch of a producer that continues after an error (KIP-360).
    pub expected: Option<(ProducerId, ProducerEpoch)>,
}

/// The producer in a client's request. Its id and epoch may be out of date.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Producer {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
}

/// ListTransactions (66): a transaction must pass all filters.
#[derive(Clone, Debug, Default)]
pub struct ListTransactions {
    /// Names of states. Empty for all.
    pub states: Arc<BTreeSet<Arc<str>>>,
    /// Producer ids. Empty for all.
    pub producer_ids: Arc<BTreeSet<ProducerId>>,
    /// Only transactions that began more than this time ago, in milliseconds (KIP-994).
    pub longer_than_ms: Option<i64>,
}

/// A response. [`CoreRequest`](ottla_state_machine::CoreRequest) maps each request type to its variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The producer to continue with.
    Producer(ProducerResult),
    /// `NONE` or an error for each partition, in the order of the command.
    Partitions(Vec<ErrorCode>),
    /// `None` if the transactional id does not exist.
    Described(Option<Transaction>),
    /// Sorted by transactional id.
    Listed(Vec<ListedTransaction>),
}

/// The id and epoch of a producer, or an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerResult {
    /// `NONE`, or why the request failed.
    pub error: ErrorCode,
    /// The producer id, or -1 after an error and for clients that keep their epoch after a transaction.
    pub producer_id: ProducerId,
    /// -1 if there is no producer id.
    pub producer_epoch: ProducerEpoch,
}

impl ProducerResult {
    /// Returns a response without a producer id.
    pub(crate) fn without_id(error: ErrorCode) -> Self {
        Self { error, producer_id: NO_PRODUCER_ID, producer_epoch: NO_EPOCH }
    }

    /// Returns the producer that the client continues with.
    pub(crate) fn from_transaction(transaction: &Transaction) -> Self {
        let (producer_id, producer_epoch) = transaction.next_producer();
        Self { error: ErrorCode::NONE, producer_id, producer_epoch }
    }
}

/// A listed transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The producer id.
    pub producer_id: ProducerId,
    /// The state.
    pub state: State,
}

impl Response {
    /// Returns an error response of the same kind, for when the log did not store the records that the
    /// response depends on.
    pub(crate) fn failed(self, error: ErrorCode) -> Self {
        match self {
            Self::Producer(_) => Self::Producer(ProducerResult::without_id(error)),
            Self::Partitions(errors) => Self::Partitions(vec![error; errors.len()]),
            Self::Described(_) | Self::Listed(_) => self,
        }
    }
}

/// Transaction markers that the leaders of partitions must write (WriteTxnMarkers). The sender retries until
/// every partition has its marker, and reports its progress with [`Command::MarkersWritten`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Markers {
    /// The producer in the markers.
    pub producer: Producer,
    /// False for an abort.
    pub commit: bool,
    /// The partitions of the transaction.
    pub partitions: Vec<TopicPartition>,
    /// The `transaction.version` that the client uses. From 2 on, a partition refuses a marker whose epoch is
    /// not higher than the epoch of the transaction (KIP-1228).
    pub client_version: i16,
}
