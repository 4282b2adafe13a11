//! EndTxn (26), versions 0–5: commits or aborts a transaction (KIP-98).
//!
//! Versions: 2 may return PRODUCER_FENCED (KIP-588); 5 returns the producer's id and epoch for the next
//! transaction (KIP-890).

use ottla_coordinator_manager::transactions::{EndTxn as End, ProducerResult, Transactions};

use crate::{
    coordinators::transactions::{error_for_client, knows_fenced, producer},
    prelude::*,
};

pub(crate) struct EndTxn {
    pub(crate) coordinators: Arc<Coordinators<Transactions>>,
}

/// Returns the `transaction.version` that the client uses.
fn client_version(version: i16) -> i16 {
    if version >= 5 { 2 } else { 0 }
}

impl Handler for EndTxn {
    type Request = EndTxnRequest;
    type Response = EndTxnResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let resource = Resource::transactional_id(&request.transactional_id);
        Authorization::require(ctx, Operation::Write, resource, |code| {
            EndTxnResponse::default().with_error_code(code.0)
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        let producer = producer(&request.transactional_id, request.producer_id, request.producer_epoch);
        let id = producer.transactional_id.clone();
        let end = End { producer, commit: request.committed, client_version: client_version(version) };
        Reply::from(self.coordinators.submit(&id, end)).map(move |outcome| response(version, outcome))
    }
}

fn response(version: i16, outcome: Outcome<ProducerResult>) -> EndTxnResponse {
    let ProducerResult { error, producer_id, producer_epoch } =
        outcome.unwrap_or_else(|error| ProducerResult { error, producer_id: -1, producer_epoch: -1 });
    EndTxnResponse::default()
        .with_error_code(error_for_client(error, knows_fenced(version)).0)
        .with_producer_id(ProducerId(producer_id))
        .with_producer_epoch(producer_epoch)
}

#[cfg(test)]
mod tests {
    use ottla_types::ErrorCode;

    use super::*;
    use crate::testing::recorded;

    /// Responses of Kafka 4.4 to a fenced producer.
    const FENCED: [(i16, &str); 6] = [
        (0, "00000000002f"),
        (1, "00000000002f"),
        (2, "00000000005a"),
        (3, "00000000005a00"),
        (4, "00000000005a00"),
        (5, "00000000005affffffffffffffffffff00"),
    ];

    #[test]
    fn refuses_fenced_producers_as_kafka_does() {
        for (version, body) in FENCED {
            recorded::check(26, version, &response(version, Err(ErrorCode::PRODUCER_FENCED)), body);
        }
    }
}
