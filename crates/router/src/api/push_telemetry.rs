//! PushTelemetry (72), version 0 (KIP-714).
//!
//! Receives the metrics of a client. The page `/metrics/clients` shows them.

use ottla_client_metrics::{Push, Telemetry};

use crate::{
    client::telemetry_client::{forget_at_close, with_client},
    prelude::*,
};

pub(crate) struct PushTelemetry {
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) image: Arc<ImageCell>,
}

impl Handler for PushTelemetry {
    type Request = PushTelemetryRequest;
    type Response = PushTelemetryResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    /// Clients send this between their other requests, so it must not queue behind long-running requests.
    fn work(&self, _: RawRequest<'_>) -> WorkClass {
        WorkClass::Large
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::Open
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let configs = self.image.load().configs.clone();
        let push = Push {
            subscription_id: request.subscription_id,
            terminating: request.terminating,
            compression: request.compression_type,
            metrics: &request.metrics,
        };
        let result = with_client(ctx, |client| {
            self.telemetry.push(request.client_instance_id, client, &push, &configs, ctx.now)
        });
        forget_at_close(ctx, &self.telemetry, request.client_instance_id);
        let code = result.err().unwrap_or(ErrorCode::NONE);
        Reply::Now(PushTelemetryResponse::default().with_error_code(code.0))
    }
}
