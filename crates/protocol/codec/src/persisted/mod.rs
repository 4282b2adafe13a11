//! The records that Kafka persists, in every version that Apache Kafka 4.4 reads and writes.
//!
//! - [`metadata`]: the metadata log `__cluster_metadata` and its snapshots
//! - [`offsets`], [`transactions`], [`share`]: the topics of the coordinators
//! - [`remote`]: the topic of tiered storage
//! - [`control`]: the records of control batches
//! - [`snapshot`]: the first and last record of a metadata snapshot, and the binary files next to a log
//! - [`json`]: the same records as Kafka's tools print them
//!
//! There are two formats. Metadata records start with their key and version as varints
//! ([`metadata::MetadataRecord`]). Coordinator records have a key and a value, each with a 2-byte prefix: the
//! record's type in the key, the version in the value ([`versioned`]).

pub mod control;
pub mod json;
pub mod metadata;
pub mod versioned;

pub mod offsets {
    //! The records of `__consumer_offsets`: committed offsets, and the groups of every protocol.

    pub use super::versioned::{decode_key, decode_versioned, encode_key, encode_versioned, read_version};
    pub use crate::generated::offsets::*;
}

pub mod transactions {
    //! The records of `__transaction_state`.

    pub use super::versioned::{decode_key, decode_versioned, encode_key, encode_versioned, read_version};
    pub use crate::generated::transactions::*;
}

pub mod share {
    //! The records of `__share_group_state`.

    pub use super::versioned::{decode_key, decode_versioned, encode_key, encode_versioned, read_version};
    pub use crate::generated::share::*;
}

pub mod remote {
    //! The records of `__remote_log_metadata` (KIP-405). They have the frame of metadata records, with their
    //! own keys.

    pub use crate::generated::remote::*;
}

pub mod snapshot {
    //! The first and last record of a metadata snapshot, and the data of the binary files next to a log.
    //! These files are `.snapshot` (producer state) and `.txnindex` (aborted transactions).

    pub use super::control::{SnapshotFooterRecord, SnapshotHeaderRecord};
    pub use crate::generated::files::*;
}
