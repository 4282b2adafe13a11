//! InitProducerId (22), versions 0–5 (KIP-98, KIP-360, KIP-730, KIP-890).
//!
//! An idempotent producer without a transactional id gets a new producer id each time. A transactional
//! producer gets a new epoch, which fences earlier producers with the same transactional id.
//!
//! Versions: 3 adds the producer's id and epoch, to raise the epoch; 4 may return PRODUCER_FENCED, 5
//! TRANSACTION_ABORTABLE.

use ottla_coordinator_manager::transactions::{self, ProducerIds, ProducerResult, Transactions};
use ottla_security_core::acl::ResourceKind;

use crate::{
    coordinators::{producer_ids::ProducerIdBlocks, transactions::error_for_client},
    prelude::*,
};

pub(crate) struct InitProducerId {
    pub(crate) coordinators: Arc<Coordinators<Transactions>>,
    /// The unused ids of the block that the controller last allocated to this broker.
    pub(crate) producer_ids: Arc<ProducerIds>,
    /// Requests the next block from the controller.
    pub(crate) blocks: Arc<ProducerIdBlocks>,
}

/// True if the client knows PRODUCER_FENCED.
fn knows_fenced(version: i16) -> bool {
    version >= 4
}

impl Handler for InitProducerId {
    type Request = InitProducerIdRequest;
    type Response = InitProducerIdResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        if let Some(id) = &request.transactional_id {
            return Authorization::require(
                ctx,
                Operation::Write,
                Resource::transactional_id(id),
                error_response,
            );
        }
        // A client that may write to any topic may also do so idempotently (KIP-679).
        if ctx.would_allow(Operation::IdempotentWrite, Resource::CLUSTER)
            || ctx.allows_any(Operation::Write, ResourceKind::Topic)
        {
            return Authorization::Pass;
        }
        Authorization::require(ctx, Operation::IdempotentWrite, Resource::CLUSTER, error_response)
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        // A new producer sends neither id nor epoch. Sending only one of them is invalid.
        let expected = match (request.producer_id.0, request.producer_epoch) {
            (-1, -1) => None,
            (-1, _) | (_, -1) => return Reply::Now(error_response(ErrorCode::INVALID_REQUEST)),
            expected => Some(expected),
        };
        self.blocks.drop_old_block();
        let blocks = self.blocks.clone();
        let Some(id) = request.transactional_id else {
            // An idempotent producer needs no coordinator: it gets the next id, with epoch 0.
            return match self.producer_ids.take() {
                Ok(id) => Reply::Now(success_response(id, 0)),
                Err(_) => Reply::later(async move {
                    blocks.next().await.map_or_else(error_response, |id| success_response(id, 0))
                }),
            };
        };
        if id.is_empty() {
            // The coordinator would refuse an empty id, too, but it may not be available.
            return Reply::Now(error_response(ErrorCode::INVALID_REQUEST));
        }
        let timeout_ms = request.transaction_timeout_ms;
        let init = transactions::InitProducerId { transactional_id: shared(&id), timeout_ms, expected };
        let coordinators = self.coordinators.clone();
        let submit = move |ctx: &RequestContext| {
            coordinators.submit_for(Some(&ctx.creator()), &init.transactional_id.clone(), init)
        };
        let version = ctx.api_version;
        let outcome = if self.producer_ids.is_empty() {
            // The coordinator may need a new producer id, and would tell the client to retry if none were
            // available, so fetch a block first.
            let ctx = ctx.clone();
            Reply::later(async move {
                let _ = blocks.refill().await;
                submit(&ctx).outcome().await
            })
        } else {
            submit(ctx).into()
        };
        outcome.map(move |outcome| response(version, outcome))
    }
}

fn response(version: i16, outcome: Outcome<ProducerResult>) -> InitProducerIdResponse {
    match outcome {
        Ok(ProducerResult { error: ErrorCode::NONE, producer_id, producer_epoch }) => {
            success_response(producer_id, producer_epoch)
        }
        Ok(ProducerResult { error, .. }) | Err(error) => {
            error_response(error_for_client(error, knows_fenced(version)))
        }
    }
}

fn success_response(id: i64, epoch: i16) -> InitProducerIdResponse {
    InitProducerIdResponse::default().with_producer_id(ProducerId(id)).with_producer_epoch(epoch)
}

fn error_response(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_error_code(code.0)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::recorded;

    /// Responses of Kafka 4.4 to a wrong timeout, and from version 3 on to a fenced producer.
    const REFUSED: [(i16, &str); 6] = [
        (0, "000000000032ffffffffffffffffffff"),
        (1, "000000000032ffffffffffffffffffff"),
        (2, "000000000032ffffffffffffffffffff00"),
        (3, "00000000002fffffffffffffffffffff00"),
        (4, "00000000005affffffffffffffffffff00"),
        (5, "00000000005affffffffffffffffffff00"),
    ];

    #[test]
    fn refuses_producers_as_kafka_does() {
        for (version, body) in REFUSED {
            let timeout = ErrorCode::INVALID_TRANSACTION_TIMEOUT;
            let error = if version < 3 { timeout } else { ErrorCode::PRODUCER_FENCED };
            recorded::check(22, version, &response(version, Err(error)), body);
        }
    }
}
