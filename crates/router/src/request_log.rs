//! Logs requests if the logger `kafka.request.logger` is at DEBUG level. The lines have Kafka's format and
//! keys, but omit the request and response bodies.

use std::time::Duration;

use serde_json::json;
use tracing::{Level, debug};

use crate::{RequestContext, Session};

const LOGGER: &str = "kafka.request.logger";

/// A request whose response is not ready yet.
pub(crate) struct RequestLogEntry(serde_json::Value);

impl RequestLogEntry {
    /// Describes a request. `None` if requests are not logged. `name` is the name of the API.
    pub(crate) fn new(ctx: &RequestContext, session: &Session, name: &str) -> Option<Self> {
        tracing::enabled!(target: LOGGER, Level::DEBUG).then(|| {
            Self(json!({
                "requestHeader": {
                    "requestApiKey": ctx.api_key,
                    "requestApiVersion": ctx.api_version,
                    "correlationId": ctx.correlation_id,
                    "clientId": ctx.client_id(),
                    "requestApiKeyName": upper_snake_case(name),
                },
                "connection": format!("{}-{}", ctx.peer, ctx.connection),
                "securityProtocol": session.protocol.name(),
                "principal": ctx.principal.to_string(),
                "listener": &*ctx.listener,
            }))
        })
    }

    /// Logs the request. `local` is the time spent in the handler, and `remote` the time spent waiting for
    /// replicas or for new records.
    pub(crate) fn log(mut self, local: Duration, remote: Duration) {
        let ms = |time: Duration| json!(time.as_secs_f64() * 1000.0);
        self.0["totalTimeMs"] = ms(local + remote);
        self.0["localTimeMs"] = ms(local);
        self.0["remoteTimeMs"] = ms(remote);
        debug!(target: LOGGER, "Completed request:{}", self.0);
    }
}

/// Writes the name of an API like Kafka's constants: `API_VERSIONS` for `ApiVersions`.
fn upper_snake_case(name: &str) -> String {
    let mut text = String::with_capacity(name.len() + 4);
    for c in name.chars() {
        if c.is_ascii_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(c.to_ascii_uppercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_names_of_apis_like_kafka() {
        assert_eq!(upper_snake_case("ApiVersions"), "API_VERSIONS");
        assert_eq!(upper_snake_case("Fetch"), "FETCH");
    }
}
