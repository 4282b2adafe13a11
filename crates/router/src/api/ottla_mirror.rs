//! OttlaMirror: reports the state of this broker's mirrors, and runs the steps of a cutover (ADR 0079). This
//! is a private API.
//!
//! Reading the state requires Describe on the cluster, and all cutover steps require Alter.

use futures::future::BoxFuture;
use ottla_mirror_core::{Action, Note, Query, Status};
use ottla_mirror_state::{from_json, to_json};

use crate::prelude::*;

/// Maximum size in bytes of the JSON in a mirror request. A larger one is refused before it is parsed.
pub(super) const MAX_JSON: usize = 2 << 20;

/// Executes a query, and returns this broker's status of each mirror or an error message.
pub type MirrorQueries = Arc<dyn Fn(Query) -> BoxFuture<'static, Result<Vec<Status>, String>> + Send + Sync>;

pub(crate) struct OttlaMirror(pub(crate) MirrorQueries);

impl Handler for OttlaMirror {
    type Request = OttlaMirrorRequest;
    type Response = OttlaMirrorResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::Describe, Resource::CLUSTER, |code| refusal(code, ""))
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        if request.json.len() > MAX_JSON {
            return Reply::Now(refusal(ErrorCode::MESSAGE_TOO_LARGE, ""));
        }
        let query: Query = match from_json(&request.json) {
            Ok(query) => query,
            Err(text) => return Reply::Now(refusal(ErrorCode::INVALID_REQUEST, &text)),
        };
        if !matches!(query.action, Action::Describe) && !ctx.allows(Operation::Alter, Resource::CLUSTER) {
            return Reply::Now(refusal(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, ""));
        }
        let statuses = (self.0)(query);
        let ctx = ctx.clone();
        let reply = Reply::later(async move {
            match statuses.await {
                Ok(mut mirrors) => {
                    mirrors.iter_mut().for_each(|status| hide(&ctx, status));
                    OttlaMirrorResponse::default().with_report(to_json(&mirrors))
                }
                Err(text) => refusal(ErrorCode::INVALID_REQUEST, &text),
            }
        });
        reply.before_next_request()
    }
}

/// Removes the topics and groups that the client may not describe. Nothing is hidden from a client with Alter
/// on the cluster, because it could grant itself the ACLs to see them.
fn hide(ctx: &RequestContext, status: &mut Status) {
    if !ctx.would_allow(Operation::Alter, Resource::CLUSTER) {
        status.retain_topics(&|name| ctx.would_allow(Operation::Describe, Resource::topic(name)));
        status.groups.retain(|it| ctx.would_allow(Operation::Describe, Resource::group(&it.group)));
        status.incomplete_topics.retain(|name| status.topics.contains_key(name));
        // Notes can mention any group, so drop them and report only that there is an error.
        if std::mem::take(&mut status.notes).iter().any(|note| note.is_error) {
            let text = "some data is not mirrored. A user with Alter on the cluster can see the cause";
            status.notes.insert(Note::error(text.to_owned()));
        }
    }
}

fn refusal(code: ErrorCode, text: &str) -> OttlaMirrorResponse {
    OttlaMirrorResponse::default().with_error_code(code.0).with_report(text.to_owned().into())
}
