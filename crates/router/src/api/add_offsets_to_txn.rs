//! AddOffsetsToTxn (25), versions 0–4: adds the offsets of a consumer group to a transaction (KIP-98).
//!
//! Adds the group's partition of `__consumer_offsets` to the transaction. Clients with `transaction.version`
//! 2 do not send this request, because TxnOffsetCommit also adds the partition.
//!
//! Versions: 2 may return PRODUCER_FENCED (KIP-588); 4 TRANSACTION_ABORTABLE.

use ottla_coordinator_manager::transactions::{AddPartitions, Transactions};
use ottla_types::{OFFSETS_TOPIC, TopicPartition};

use crate::{
    coordinators::transactions::{error_for_client, knows_fenced, producer},
    prelude::*,
};

pub(crate) struct AddOffsetsToTxn {
    pub(crate) groups: Arc<Coordinators>,
    pub(crate) coordinators: Arc<Coordinators<Transactions>>,
}

impl Handler for AddOffsetsToTxn {
    type Request = AddOffsetsToTxnRequest;
    type Response = AddOffsetsToTxnResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=4;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let allowed = ctx.check(Operation::Write, Resource::transactional_id(&request.transactional_id));
        let allowed = allowed.and_then(|()| ctx.check(Operation::Read, Resource::group(&request.group_id)));
        let Err(code) = allowed else { return Authorization::Pass };
        Authorization::refuse(AddOffsetsToTxnResponse::default().with_error_code(code.0))
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        let producer = producer(&request.transactional_id, request.producer_id, request.producer_epoch);
        let id = producer.transactional_id.clone();
        let partition = TopicPartition::new(OFFSETS_TOPIC, self.groups.partition_of(&request.group_id));
        let partitions = vec![partition];
        let add = AddPartitions { producer, partitions, client_version: 0, should_wait: true };
        Reply::from(self.coordinators.submit(&id, add)).map(move |outcome| response(version, outcome))
    }
}

fn response(version: i16, outcome: Outcome<Vec<ErrorCode>>) -> AddOffsetsToTxnResponse {
    let error = match outcome {
        Ok(errors) => errors.into_iter().next().unwrap_or_default(),
        Err(error) => error,
    };
    AddOffsetsToTxnResponse::default().with_error_code(error_for_client(error, knows_fenced(version)).0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::recorded;

    /// Responses of Kafka 4.4 to a fenced producer.
    const FENCED: [(i16, &str); 5] = [
        (0, "00000000002f"),
        (1, "00000000002f"),
        (2, "00000000005a"),
        (3, "00000000005a00"),
        (4, "00000000005a00"),
    ];

    #[test]
    fn refuses_fenced_producers_as_kafka_does() {
        for (version, body) in FENCED {
            let fenced = vec![ErrorCode::PRODUCER_FENCED];
            recorded::check(25, version, &response(version, Ok(fenced)), body);
        }
    }
}
