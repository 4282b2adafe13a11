//! GetTelemetrySubscriptions (71), version 0 (KIP-714).
//!
//! Tells a client which metrics to push. The client's first request has no client instance id, so the
//! response assigns one.

use ottla_client_metrics::Telemetry;
use ottla_records::Codec;

use crate::{
    client::telemetry_client::{forget_at_close, with_client},
    prelude::*,
};

/// Accepted compression codecs, in order of preference.
const COMPRESSIONS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];

pub(crate) struct GetTelemetrySubscriptions {
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) image: Arc<ImageCell>,
}

impl Handler for GetTelemetrySubscriptions {
    type Request = GetTelemetrySubscriptionsRequest;
    type Response = GetTelemetrySubscriptionsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    /// Clients interleave this request with their other requests, so it must not queue behind
    /// `WorkClass::Long` requests.
    fn work(&self, _: RawRequest<'_>) -> WorkClass {
        WorkClass::Large
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::Open
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let configs = self.image.load().configs.clone();
        let result = with_client(ctx, |client| {
            self.telemetry.subscribe(request.client_instance_id, client, &configs, ctx.now)
        });
        let response = GetTelemetrySubscriptionsResponse::default();
        let (id, subscription) = match result {
            Ok(result) => result,
            Err(error) => return Reply::Now(response.with_error_code(error.0)),
        };
        forget_at_close(ctx, &self.telemetry, id);
        let metrics = subscription.metrics.iter().map(|name| wire(name));
        Reply::Now(
            response
                .with_client_instance_id(id)
                .with_subscription_id(subscription.id)
                .with_accepted_compression_types(COMPRESSIONS.map(|codec| codec.code() as i8).to_vec())
                .with_push_interval_ms(subscription.interval_ms)
                .with_telemetry_max_bytes(i32::try_from(self.telemetry.max_bytes()).unwrap_or(i32::MAX))
                .with_delta_temporality(true)
                .with_requested_metrics(metrics.collect()),
        )
    }
}
