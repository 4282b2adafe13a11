//! Delays the response to a change that revokes access until the change is backed up, because a restore could
//! otherwise undo it (docs/adr/0045).
//!
//! The change itself takes effect immediately, so an object storage outage never prevents locking out an
//! intruder.

use futures::{FutureExt as _, future::BoxFuture};
use ottla_codec::Request;
use ottla_config::BrokerConfig;
use tracing::warn;

use crate::{IntoFrame, Throttled, prelude::*, text::wire_truncated};

/// Waits until the backup contains the committed ACLs and users, or returns the reason why that could not be
/// confirmed. The argument is the metadata image from before the change.
pub type ConfirmBackup = Arc<dyn Fn(Arc<Image>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Error code and message of each result in a response.
pub(crate) type Results<'a> = Vec<(&'a mut i16, &'a mut Option<StrBytes>)>;

/// A request that can revoke access.
pub(crate) trait Revocation:
    Request<Response: IntoFrame + Throttled + Send + 'static> + 'static
{
    /// False if the request only grants access. This must not depend on the current state, because a retry of
    /// a change that is already applied has to wait too.
    fn may_revoke(&self, _: &BrokerConfig) -> bool {
        true
    }

    /// Returns the results of a response.
    fn results(response: &mut Self::Response) -> Results<'_>;
}

/// Serves an API with `inner`, and then waits for the backup.
pub(crate) struct AwaitBackup<H> {
    pub(crate) inner: H,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) image: Arc<ImageCell>,
    /// `None` without backups.
    pub(crate) confirm: Option<ConfirmBackup>,
}

impl<H: Handler<Request = R, Response = R::Response>, R: Revocation> Handler for AwaitBackup<H> {
    type Request = R;
    type Response = R::Response;
    const VERSIONS: RangeInclusive<i16> = H::VERSIONS;

    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        self.inner.work(request)
    }

    fn authorize(&self, ctx: &RequestContext, request: &mut R) -> Authorization<R::Response> {
        self.inner.authorize(ctx, request)
    }

    fn handle(&self, ctx: &RequestContext, request: R) -> Reply<R::Response> {
        // A forwarded request has no protocol. The forwarding broker does the waiting instead, because many
        // clients share its connection to the controller.
        let backup = match &self.confirm {
            Some(confirm) if ctx.protocol.is_some() && request.may_revoke(&self.config) => {
                confirm(self.image.get())
            }
            _ => return self.inner.handle(ctx, request),
        };
        match self.inner.handle(ctx, request) {
            Reply::Later { answer, holds, next } => {
                let answer = async move {
                    let mut response = answer.await;
                    wait_for_backup(R::results(&mut response), backup).await;
                    response
                };
                Reply::Later { answer: answer.boxed(), holds, next }
            }
            refused => refused,
        }
    }
}

/// Waits for the backup if any result reports a successful revocation, and turns those results into errors if
/// the backup fails.
async fn wait_for_backup(mut results: Results<'_>, backup: BoxFuture<'static, Result<(), String>>) {
    // RESOURCE_NOT_FOUND is what the retry of a user's deletion returns, so it has to wait too.
    results.retain(|(code, _)| matches!(ErrorCode(**code), ErrorCode::NONE | ErrorCode::RESOURCE_NOT_FOUND));
    if results.is_empty() {
        return;
    }
    let Err(why) = backup.await else { return };
    let text = format!(
        "The change of ACLs or users is in force, but not backed up, so a restore could undo it. Repeat the \
         request until it succeeds. Reason: {why}"
    );
    warn!("{text}");
    let text = wire_truncated(&text);
    for (code, message) in results {
        *code = ErrorCode::REQUEST_TIMED_OUT.0;
        *message = Some(text.clone());
    }
}
