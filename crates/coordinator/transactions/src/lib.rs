//! The rules of the transaction coordinator: transactional ids, their producers, and the outcome of
//! transactions (KIP-98, KIP-360, KIP-890).
//!
//! [`Transactions`] holds the transactional ids of one partition of `__transaction_state`. It is pure:
//! commands go in, records and responses come out, and time is an argument. A
//! [`Shard`](ottla_state_machine::Shard) connects it with the partition's log. [`Record`] has Kafka's format.
//!
//! A transaction ends in three steps:
//!
//! 1. EndTxn, a timeout or a new producer writes the outcome into the log: the transaction is prepared.
//! 2. When this record is durable, the driver gets [`Markers`]. [`MarkerQueue`] sends them to the leaders of
//!    all partitions, until each has written its marker. [`Command::MarkersWritten`] reports the progress.
//! 3. After the last marker, the transaction is complete, and the next one can begin.
//!
//! A new coordinator repeats step 2 for all prepared transactions, which is safe because a duplicate marker
//! has no effect.
//!
//! [`Command::AddPartitions`] adds partitions to a transaction. Old clients send this command before they
//! produce. For clients with `transaction.version` 2, the leader of the partition sends the command. Before a
//! leader appends the first batch of an old client, the leader checks with [`Command::VerifyPartitions`] that
//! the client has added the partition.

mod command;
mod end;
mod init_producer_id;
mod invariants;
mod markers;
mod producer_ids;
mod query;
mod record;
mod requests;
mod transaction;
mod transactions;

pub use command::*;
pub use markers::{MarkerActions, MarkerQueue, PendingMarkers};
pub use producer_ids::ProducerIds;
pub use query::is_state_name;
pub use record::{Record, partitions_by_topic};
pub use transaction::{NO_EPOCH, NO_PRODUCER_ID, State, Transaction};
pub use transactions::{Transactions, TransactionsConfig};
