//! ShareAcknowledge (79), versions 1–2.
//!
//! Accepts, releases or rejects records that the member has acquired (KIP-932). The response waits until the
//! acknowledgements are persisted. If one range is invalid, all ranges of that partition are refused. With
//! epoch -1, the session is closed afterwards, which releases the remaining records.
//!
//! Versions: 2 renews locks (KIP-1222).

use ottla_share_core::sessions::CLOSE;

use crate::{
    prelude::*,
    share::{ReadAccessCache, ShareReply, ShareServices, acknowledgements},
};

/// Serves ShareAcknowledge.
pub(crate) struct ShareAcknowledge(pub(crate) ShareServices);

impl Handler for ShareAcknowledge {
    type Request = ShareAcknowledgeRequest;
    type Response = ShareReply<false>;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const IS_LINEAR: bool = true;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        self.serve(ctx, &request).unwrap_or_else(|code| Reply::Now(ShareReply::refused(code)))
    }
}

impl ShareAcknowledge {
    fn serve(
        &self,
        ctx: &RequestContext,
        request: &ShareAcknowledgeRequest,
    ) -> Result<Reply<ShareReply<false>>, ErrorCode> {
        let services = &self.0;
        let member = services.member(ctx, request.group_id.as_ref(), request.member_id.as_ref())?;
        services.deliveries.begin_acknowledge(&member, request.share_session_epoch)?;
        let applied = services.apply(
            &member,
            acknowledgements!(request),
            &mut ReadAccessCache::new(ctx, services.image.get()),
        );
        if request.share_session_epoch == CLOSE {
            services.deliveries.close_session(&member);
        }
        let mut reply = ShareReply::new(services.lock_ms(&member));
        let image = services.image.clone();
        let listener = ctx.listener.clone();
        let response = async move {
            applied.add_to(&mut reply).await;
            reply.with_leaders(&image.get(), &listener)
        };
        Ok(Reply::later(response).before_next_request())
    }
}
