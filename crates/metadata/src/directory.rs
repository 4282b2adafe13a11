//! Directory ids with a special meaning, and the state of log dirs (KIP-858).

use uuid::Uuid;

use crate::BrokerRegistration;

/// The broker has not reported the replica's log dir yet.
pub const UNASSIGNED: Uuid = Uuid::from_u128(1);
/// The replica cannot be served: its log is lost, or its log dir is offline and has no known id.
pub const LOST: Uuid = Uuid::from_u128(2);

/// The replica has withdrawn for now, because its disk hangs or it repairs its log. No log dir has this id,
/// so all controllers count it as offline. Kafka reserves the first hundred ids, and uses only the first
/// three.
pub const WITHDRAWN: Uuid = Uuid::from_u128(79);
/// The replica was created before log dirs had ids.
pub const MIGRATING: Uuid = Uuid::nil();
/// First level of `metadata.version` (3.7-IV2) at which partitions record the log dirs of their replicas.
pub const LEVEL: i16 = 17;
/// First level of `metadata.version` (4.3-IV0) at which log dirs can be cordoned (KIP-1066).
pub const CORDON_LEVEL: i16 = 30;

impl BrokerRegistration {
    /// True if a log dir of this broker is online, or its state is not known.
    pub fn has_online_dir(&self, dir: Uuid) -> bool {
        match dir {
            UNASSIGNED | MIGRATING => true,
            LOST => false,
            // A broker from before KIP-858 reports no dirs, so they count as online.
            dir => self.log_dirs.is_empty() || self.log_dirs.contains(&dir),
        }
    }
}
