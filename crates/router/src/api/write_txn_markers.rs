//! WriteTxnMarkers (27), versions 1–2: ends transactions in partitions that this broker leads (KIP-98).
//!
//! Transaction coordinators and `kafka-transactions.sh abort` send this request. [`MarkerWriter`] writes a
//! marker to each partition.
//!
//! Versions: 2 has the `transaction.version` of the transaction, so that late markers can be recognized
//! (KIP-1228).

use std::collections::HashSet;

use ottla_coordinator_manager::MarkerWriter;

use crate::{prelude::*, topics::topic_key::TopicKey};

pub(crate) struct WriteTxnMarkers {
    pub(crate) writer: MarkerWriter,
}

impl Handler for WriteTxnMarkers {
    type Request = WriteTxnMarkersRequest;
    type Response = WriteTxnMarkersResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        // Operators may end transactions, too (KIP-664).
        if ctx.would_allow(Operation::Alter, Resource::CLUSTER)
            || ctx.allows(Operation::ClusterAction, Resource::CLUSTER)
        {
            return Authorization::Pass;
        }
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        Authorization::refuse(MarkerWriter::refusal(std::mem::take(request), error))
    }

    fn handle(&self, _: &RequestContext, mut request: Self::Request) -> Reply<Self::Response> {
        // Each partition gets at most one marker per producer, so that a small request cannot fill a log.
        let mut seen = HashSet::new();
        for marker in &mut request.markers {
            let producer = (marker.producer_id, marker.producer_epoch);
            for topic in &mut marker.topics {
                let name = TopicKey::from(topic.name.clone());
                topic.partition_indexes.retain(|index| seen.insert((producer, name.clone(), *index)));
            }
            marker.topics.retain(|topic| !topic.partition_indexes.is_empty());
        }
        request.markers.retain(|marker| !marker.topics.is_empty());
        Reply::later(self.writer.write(request))
    }
}
