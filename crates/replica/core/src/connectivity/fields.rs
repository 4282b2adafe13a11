//! Ottla's tagged field in BrokerHeartbeat and in its response. Kafka ignores the field.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};
use ottla_types::{NodeId, Offset, TopicId};
use uuid::Uuid;

/// Tag of a request's [`ReachabilityReport`], and of a response's [`SessionGrant`]. In ApiVersions, it is the
/// tag of a probe's padding.
pub const CONNECTIVITY_TAG: i32 = 0x4f60;

const VERSION: u8 = 1;
/// Maximum number of brokers in a report. Further ones are left out.
const MAX_REPORTED: u16 = 1_024;
/// Maximum number of topics in a report, so that a heartbeat fits into one packet. With more, the report has
/// no list.
const MAX_TOPICS: usize = 64;

/// A broker's report about its links to other brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReachabilityReport {
    /// The brokers that answer neither fetches nor probes.
    pub unreachable: BTreeSet<NodeId>,
    /// True if only `replica.lag.time.max.ms` may remove this broker's followers from the ISR.
    pub keeps_followers: bool,
    /// The topics with records that were written with `acks=1` or `acks=0`, and that an in-sync follower
    /// lacks. A leadership handover could lose these records. Without this list, the controller hands over
    /// none of the broker's partitions.
    pub unreplicated: Option<BTreeSet<TopicId>>,
}

impl ReachabilityReport {
    /// Encodes the field's value.
    pub fn encode(&self) -> Bytes {
        let count = u16::try_from(self.unreachable.len()).unwrap_or(u16::MAX).min(MAX_REPORTED);
        let mut out = vec![VERSION, self.keeps_followers.into()];
        out.put_u16(count);
        self.unreachable.iter().take(count.into()).for_each(|id| out.put_i32(*id));
        let topics = self.unreplicated.as_ref().filter(|topics| topics.len() <= MAX_TOPICS);
        out.put_i8(topics.map_or(-1, |topics| topics.len() as i8));
        topics.into_iter().flatten().for_each(|topic| out.put_u128(topic.0.as_u128()));
        out.into()
    }

    /// Decodes the field's value. `None` if its version is unknown or it is truncated.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.try_get_u8().ok()? != VERSION {
            return None;
        }
        let keeps_followers = bytes.try_get_u8().ok()? != 0;
        let count = bytes.try_get_u16().ok()?.min(MAX_REPORTED);
        let unreachable = (0..count).map(|_| bytes.try_get_i32().ok()).collect::<Option<_>>()?;
        let count = bytes.try_get_i8().ok()?;
        let topics = (0..count).map(|_| Some(TopicId(Uuid::from_u128(bytes.try_get_u128().ok()?))));
        let unreplicated = (count >= 0).then_some(topics.collect::<Option<_>>()?);
        Some(Self { unreachable, keeps_followers, unreplicated })
    }
}

/// What the controller tells a broker about its session in a heartbeat response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionGrant {
    /// `broker.session.timeout.ms` of the controller. The broker's own configuration may have another value.
    pub timeout_ms: i32,
    /// Offset of the controller's last metadata record.
    pub metadata_offset: Offset,
    /// True if an in-sync follower cannot reach the broker. Its next report lists the unreplicated topics.
    pub is_unreachable: bool,
    /// Offset of the metadata record that has just moved partitions from this broker to other leaders, or -1.
    pub hand_over_offset: Offset,
}

impl SessionGrant {
    /// Encodes the field's value.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.put_i32(self.timeout_ms);
        out.put_i64(self.metadata_offset);
        out.put_u8(self.is_unreachable.into());
        out.put_i64(self.hand_over_offset);
        out.into()
    }

    /// Decodes the field's value. `None` if its version is unknown or it is invalid.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.try_get_u8().ok()? != VERSION {
            return None;
        }
        let timeout_ms = bytes.try_get_i32().ok().filter(|ms| *ms > 0)?;
        let metadata_offset = bytes.try_get_i64().ok()?;
        let is_unreachable = bytes.try_get_u8().ok()? != 0;
        let hand_over_offset = bytes.try_get_i64().ok()?;
        Some(Self { timeout_ms, metadata_offset, is_unreachable, hand_over_offset })
    }
}
