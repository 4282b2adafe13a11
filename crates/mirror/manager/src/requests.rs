//! Sends the two private requests, OttlaMirror and OttlaAlterMirror, for brokers and for
//! `kafka-cluster-mirrors`.

use futures::future::{BoxFuture, join_all};
use ottla_client::{Client, Destination, Error};
use ottla_codec::messages::{OttlaAlterMirrorRequest, OttlaAlterMirrorResponse, OttlaMirrorRequest};
use ottla_mirror_core::{Action, Query, Status};
use ottla_mirror_state::{AlterMirrorRequest, MirrorChange, from_json, to_json};
use ottla_types::{ErrorCode, NodeId};

/// Maximum number of partitions in one request. Callers split longer lists.
pub const MAX_PARTITIONS: usize = 5_000;

/// The reports of one broker, or the reason why there are none.
pub type BrokerReports = (NodeId, Result<Vec<Status>, Error>);

/// Sends a query to these brokers concurrently, without retries.
pub fn query_brokers<'a>(
    client: &'a Client,
    brokers: &[NodeId],
    mirror: &str,
    action: Action,
) -> BoxFuture<'a, Vec<BrokerReports>> {
    let json = to_json(&Query { mirror: mirror.to_owned(), action });
    let request = OttlaMirrorRequest::default().with_json(json.into());
    let responses = brokers.iter().map(|&id| {
        let request = request.clone();
        async move { (id, query_broker(client, id, request).await) }
    });
    Box::pin(join_all(responses))
}

async fn query_broker(
    client: &Client,
    id: NodeId,
    request: OttlaMirrorRequest,
) -> Result<Vec<Status>, Error> {
    let (_, response) = client.once_in_versions(0..=0, Destination::Node(id), |_| request).await?;
    Error::check(response.error_code, str::from_utf8(&response.report).ok())?;
    from_json(&response.report).map_err(|text| Error::from_code(ErrorCode::INVALID_REQUEST, Some(&text)))
}

/// Sends a change to the controller, through any broker.
///
/// # Errors
/// The controller's refusal, or the reason why it has not answered.
pub async fn alter(client: &Client, mirror: &str, change: MirrorChange) -> Result<(), Error> {
    let request = alter_request(mirror, change);
    let check_response = |_, response| check(&response).map_err(Error::retriable_if_temporary);
    client.call("the controller", Destination::Any, |_| request.clone(), check_response).await
}

pub(crate) fn alter_request(mirror: &str, change: MirrorChange) -> OttlaAlterMirrorRequest {
    let json = to_json(&AlterMirrorRequest { mirror: mirror.to_owned(), change });
    OttlaAlterMirrorRequest::default().with_json(json.into())
}

pub(crate) fn check(response: &OttlaAlterMirrorResponse) -> Result<(), Error> {
    Error::check(response.error_code, str::from_utf8(&response.error_message).ok())
}

/// Formats an error for the user. The code `INVALID_REQUEST` is omitted, because it adds nothing to the
/// message.
pub fn explain(error: &Error) -> String {
    match error {
        Error::Code { code: ErrorCode::INVALID_REQUEST, message: Some(text), .. } => text.clone(),
        Error::Unsupported { .. } => format!("{error}. All brokers must run a version of Ottla with mirrors"),
        _ => error.to_string(),
    }
}
