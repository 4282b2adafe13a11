//! Reserved directory ids, and whether a log directory is online (KIP-858).

use uuid::Uuid;

use crate::BrokerRegistration;

/// The broker has not reported the replica's log directory yet.
pub const UNASSIGNED: Uuid = Uuid::from_u128(1);
/// The replica cannot be served: its log is lost, or its log directory is offline and has no known id.
pub const LOST: Uuid = Uuid::from_u128(2);

/// The replica has temporarily left the ISR and marked itself ineligible for leadership, because its disk
/// hangs or it is repairing its log. No real log directory has this id, so every controller treats the
/// replica as offline. Kafka reserves the first hundred ids, but uses only the first three.
pub const INELIGIBLE: Uuid = Uuid::from_u128(79);
/// The replica was created before log directories had ids.
pub const MIGRATING: Uuid = Uuid::nil();
/// The first `metadata.version` (3.7-IV2) in which partitions record the log directories of their replicas.
pub const LEVEL: i16 = 17;
/// The first `metadata.version` (4.3-IV0) in which log directories can be cordoned (KIP-1066).
pub const CORDON_LEVEL: i16 = 30;

impl BrokerRegistration {
    /// True if the log directory is online on this broker, or if its state is unknown.
    pub fn has_online_dir(&self, dir: Uuid) -> bool {
        match dir {
            UNASSIGNED | MIGRATING => true,
            LOST => false,
            // A broker that predates KIP-858 reports no directories, so all of them are assumed to be online.
            dir => self.log_dirs.is_empty() || self.log_dirs.contains(&dir),
        }
    }
}
