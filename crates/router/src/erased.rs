//! Type-erased handlers and responses.
//!
//! Generic code is compiled again for each of over 100 handlers, so only decoding and encoding are generic.
//! Quotas, metrics and Envelopes use the trait objects of this module instead (ADR 0038).

use std::any::Any;

use bytes::Bytes;
use ottla_codec::{DecodeError, EncodeError, ErrorCodes};
use ottla_net::{Frame, WorkClass};

use crate::{Handler, IntoFrame, RawRequest, Reply, RequestContext, Throttled, handler::serve};

/// An encoded response, or the reason why it could not be encoded.
pub(crate) type Encoded = Result<Frame, EncodeError>;

/// A handler of any API.
pub(crate) trait AnyHandler: Send + Sync {
    /// Returns [`Handler::HAS_QUOTAS`].
    fn has_quotas(&self) -> bool;

    /// Calls [`Handler::work`].
    fn work_of(&self, request: RawRequest<'_>) -> WorkClass;

    /// Decodes, authorizes and handles a request.
    fn serve_body(
        &self,
        ctx: &RequestContext,
        body: Bytes,
    ) -> Result<Reply<Box<dyn AnyResponse>>, DecodeError>;
}

impl<H: Handler> AnyHandler for H {
    fn has_quotas(&self) -> bool {
        H::HAS_QUOTAS
    }

    fn work_of(&self, request: RawRequest<'_>) -> WorkClass {
        self.work(request)
    }

    fn serve_body(
        &self,
        ctx: &RequestContext,
        mut body: Bytes,
    ) -> Result<Reply<Box<dyn AnyResponse>>, DecodeError> {
        let request: H::Request = ottla_codec::decode(ctx.api_key, ctx.api_version, &mut body)?;
        // From here on, only slices in the request keep the frame in memory.
        drop(body);
        Ok(serve(self, ctx, request).map(erase))
    }
}

/// A response of any API.
pub(crate) trait AnyResponse: Any + ErrorCodes + Throttled + Send {
    /// Calls [`IntoFrame::into_frame`].
    fn encode_frame(self: Box<Self>, key: i16, version: i16, correlation_id: i32) -> Encoded;
}

impl<R: IntoFrame + Throttled + Send + 'static> AnyResponse for R {
    fn encode_frame(self: Box<Self>, key: i16, version: i16, correlation_id: i32) -> Encoded {
        (*self).into_frame(key, version, correlation_id)
    }
}

/// Hides the type of a response.
pub(crate) fn erase(response: impl AnyResponse) -> Box<dyn AnyResponse> {
    Box::new(response)
}
