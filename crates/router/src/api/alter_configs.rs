//! AlterConfigs (33), versions 0–2 (KIP-133). Newer clients use IncrementalAlterConfigs.
//!
//! Replaces the whole configuration of a resource: keys that the request omits return to their defaults.
//! Version 2 is flexible. As in Kafka, brokers check changes of broker resources before they forward them.

use ottla_codec::messages::{
    alter_configs_request::AlterConfigsResource, alter_configs_response::AlterConfigsResourceResponse,
};

use crate::{
    access::denied::{check_broker_change, check_config},
    configs::{
        broker_config::{BrokerConfigValidator, LocalResourceCounts},
        direct::{self, ConfigRequest},
    },
    controller_request::OnController,
    controllers::Forwarded,
    prelude::*,
    topics::topic_ref::take_refused,
};

/// Serves the API on brokers. A broker refuses changes for other brokers.
pub(crate) struct AlterConfigsOnBroker<H = Forwarded<OnController<AlterConfigsRequest>>> {
    pub(crate) validator: BrokerConfigValidator,
    pub(crate) controller: H,
}

impl<H> Handler for AlterConfigsOnBroker<H>
where
    H: Handler<Request = AlterConfigsRequest, Response = AlterConfigsResponse>,
{
    type Request = AlterConfigsRequest;
    type Response = AlterConfigsResponse;
    const VERSIONS: RangeInclusive<i16> = AlterConfigsRequest::SUPPORTED;

    /// The request may be forwarded, see `Forwarded`.
    fn work(&self, _: RawRequest<'_>) -> WorkClass {
        WorkClass::Large
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, mut request: Self::Request) -> Reply<Self::Response> {
        let named = request.resources.iter().map(|one| (one.resource_type, one.resource_name.as_str()));
        let local_counts = LocalResourceCounts::count(self.validator.node_id, named);
        let mut refused = Vec::new();
        request.resources.retain(|resource| {
            let once = local_counts.check_once(resource.resource_type, &resource.resource_name);
            let allowed = once.and_then(|()| check_broker_change(ctx, resource.resource_type));
            let checked = allowed.and_then(|()| self.validator.check_replacement(resource));
            refused.extend(checked.as_ref().err().map(|error| refuse(resource, error)));
            checked.is_ok()
        });
        if request.resources.is_empty() {
            return Reply::Now(AlterConfigsResponse::default().with_responses(refused));
        }
        self.controller.handle(ctx, request).map(|mut response| {
            response.responses.splice(0..0, refused);
            response
        })
    }
}

impl ControllerRequest for AlterConfigsRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=2;

    fn authorize(&mut self, ctx: &RequestContext) -> Authorization<AlterConfigsResponse> {
        let refused = take_refused(&mut self.resources, |it| {
            check_config(ctx, Operation::AlterConfigs, it.resource_type, &it.resource_name)
        });
        Authorization::without(refused, |response: &mut AlterConfigsResponse, refused| {
            response.responses.splice(0..0, refused.iter().map(|(it, error)| refuse(it, error)));
        })
    }

    fn refuse(&self, _: i16, error: &ApiError) -> AlterConfigsResponse {
        let refused = self.resources.iter().map(|resource| refuse(resource, error));
        AlterConfigsResponse::default().with_responses(refused.collect())
    }
}

impl ConfigRequest for AlterConfigsRequest {
    fn take_invalid(&mut self, image: &Image) -> Box<dyn FnOnce(Self::Response) -> Self::Response + Send> {
        let refused = take_refused(&mut self.resources, |it| {
            let values = it.configs.iter().map(|config| (&config.name, &config.value));
            direct::check(image, it.resource_type, &it.resource_name, values)
        });
        Box::new(move |mut response| {
            response.responses.extend(refused.iter().map(|(it, error)| refuse(it, error)));
            response
        })
    }
}

fn refuse(resource: &AlterConfigsResource, error: &ApiError) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone())
        .with_error_code(error.code.0)
        .with_error_message(message(error))
}
