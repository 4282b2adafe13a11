//! Ottla's tagged field in BrokerHeartbeat and in its response. Kafka ignores the field.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};
use ottla_types::{NodeId, Offset};

/// Tag of a request's [`ReachReport`], and of a response's [`SessionGrant`]. In ApiVersions, it is the tag of
/// a probe's padding.
pub const STANDING_TAG: i32 = 0x4f60;

const VERSION: u8 = 0;
/// Maximum number of brokers in a report. Further ones are left out.
const MAX_REPORTED: u16 = 1_024;

/// A broker's report about its links to other brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReachReport {
    /// The brokers that answer neither fetches nor probes.
    pub unreachable: BTreeSet<NodeId>,
    /// True if only `replica.lag.time.max.ms` may remove this broker's followers from in-sync sets.
    pub keeps_followers: bool,
}

impl ReachReport {
    /// Encodes the field's value.
    pub fn encode(&self) -> Bytes {
        let count = u16::try_from(self.unreachable.len()).unwrap_or(u16::MAX).min(MAX_REPORTED);
        let mut out = vec![VERSION, self.keeps_followers.into()];
        out.put_u16(count);
        self.unreachable.iter().take(count.into()).for_each(|id| out.put_i32(*id));
        out.into()
    }

    /// Decodes the field's value. `None` if its version is unknown or it is cut off.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        (bytes.try_get_u8().ok()? == VERSION).then_some(())?;
        let keeps_followers = bytes.try_get_u8().ok()? != 0;
        let count = bytes.try_get_u16().ok()?.min(MAX_REPORTED);
        let unreachable = (0..count).map(|_| bytes.try_get_i32().ok()).collect::<Option<_>>()?;
        Some(Self { unreachable, keeps_followers })
    }
}

/// The controller's terms for a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionGrant {
    /// `broker.session.timeout.ms` of the controller. The broker's own file may have another value.
    pub timeout_ms: i32,
    /// Offset of the controller's last metadata record.
    pub metadata_offset: Offset,
}

impl SessionGrant {
    /// Encodes the field's value.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.put_i32(self.timeout_ms);
        out.put_i64(self.metadata_offset);
        out.into()
    }

    /// Decodes the field's value. `None` if its version is unknown or it is invalid.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        (bytes.try_get_u8().ok()? == VERSION).then_some(())?;
        let timeout_ms = bytes.try_get_i32().ok().filter(|ms| *ms > 0)?;
        Some(Self { timeout_ms, metadata_offset: bytes.try_get_i64().ok()? })
    }
}
