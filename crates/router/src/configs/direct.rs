//! Validates configuration changes that are sent directly to a controller, bypassing the brokers (KIP-919).
//!
//! Normally a broker validates a change to its own settings before it forwards it, and only the broker knows
//! the paths of its log directories. A change that bypasses it may therefore lift the cordon of a log
//! directory, but not add one (`check_direct_change`). [`ControllerConfigs`] wraps the controller's handlers
//! for AlterConfigs and IncrementalAlterConfigs: it removes the resources that break this rule from the
//! request, and adds their errors to the response.

use ottla_controller_core::check_direct_change;
use ottla_metadata::{ConfigResource, ResourceType};

use crate::{
    controller_request::{CommandRequest, OnController},
    prelude::*,
};

/// A request that changes the configuration of resources.
pub(crate) trait ConfigRequest: CommandRequest {
    /// Removes the resources that [`check`] rejects. Returns a function that adds their errors to the
    /// response.
    fn take_invalid(&mut self, image: &Image) -> Box<dyn FnOnce(Self::Response) -> Self::Response + Send>;
}

/// Checks the keys and values that a request sets or appends on one resource.
pub(crate) fn check<'a>(
    image: &Image,
    kind: i8,
    name: &str,
    values: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)>,
) -> Result<(), ApiError> {
    let values = values.filter_map(|(key, value)| Some((key.as_str(), value.as_deref()?)));
    check_direct_change(image, &ConfigResource { kind: ResourceType(kind), name: name.into() }, values)
}

/// Serves a [`ConfigRequest`] on a controller's listener.
pub(crate) struct ControllerConfigs<R> {
    pub(crate) controller: OnController<R>,
    pub(crate) image: Arc<ImageCell>,
}

impl<R: ConfigRequest> Handler for ControllerConfigs<R> {
    type Request = R;
    type Response = R::Response;
    const VERSIONS: RangeInclusive<i16> = R::SUPPORTED;

    fn authorize(&self, ctx: &RequestContext, request: &mut R) -> Authorization<R::Response> {
        self.controller.authorize(ctx, request)
    }

    fn handle(&self, ctx: &RequestContext, mut request: R) -> Reply<R::Response> {
        // Only requests that bypass the brokers are validated here.
        let is_forwarded = ctx.protocol.is_none();
        if is_forwarded {
            return self.controller.handle(ctx, request);
        }
        let add_refused = request.take_invalid(&self.image.get());
        self.controller.handle(ctx, request).map(add_refused)
    }
}
