//! IncrementalAlterConfigs (44), versions 0–1 (KIP-339, KIP-226, KIP-412).
//!
//! Version 1 is flexible. As in Kafka, a broker validates changes to broker resources before it forwards
//! them: they must name this broker or the cluster-wide default, and have valid values. A controller also
//! refuses invalid values if a client sends the request directly to it, whereas Kafka's controllers store
//! such values and the brokers then ignore them.
//!
//! Log levels are changed on the node that receives the request, and are not persisted.

use ottla_codec::messages::{
    incremental_alter_configs_request::AlterConfigsResource,
    incremental_alter_configs_response::AlterConfigsResourceResponse,
};
use ottla_controller_core::{check_config_operations, writes_state};
use ottla_metadata::ResourceType;

use crate::{
    access::denied::{check_broker_change, check_config, denied},
    configs::{
        broker_config::{BrokerConfigValidator, LocalResourceCounts},
        direct::{self, ConfigRequest, ControllerConfigs},
        loggers::Loggers,
    },
    handler::serve,
    prelude::*,
    topics::topic_ref::take_refused,
};

const SET: i8 = 0;
const APPEND: i8 = 2;

/// The handler to which a controller passes the valid resources.
type ControllerHandler = ControllerConfigs<IncrementalAlterConfigsRequest>;

/// Checks a request, then passes the valid resources to `H`.
pub(crate) struct IncrementalAlterConfigs<H> {
    controller: H,
    node_id: NodeId,
    /// `None` on controllers, which may change the settings of any broker. A broker refuses changes for other
    /// brokers.
    broker_validator: Option<BrokerConfigValidator>,
    loggers: Loggers,
}

impl IncrementalAlterConfigs<ControllerHandler> {
    pub(crate) fn on_controller(controller: ControllerHandler, node_id: NodeId, loggers: Loggers) -> Self {
        Self { controller, node_id, broker_validator: None, loggers }
    }
}

impl<H> IncrementalAlterConfigs<H> {
    pub(crate) fn on_broker(
        controller: H,
        node_id: NodeId,
        validator: BrokerConfigValidator,
        loggers: Loggers,
    ) -> Self {
        Self { controller, node_id, broker_validator: Some(validator), loggers }
    }

    /// Validates the changes to a resource. Changes to log levels are also applied here.
    fn check(
        &self,
        ctx: &RequestContext,
        resource: &AlterConfigsResource,
        validate_only: bool,
    ) -> Result<(), ApiError> {
        let name = resource.resource_name.as_str();
        let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        if self.broker_validator.is_some() {
            check_broker_change(ctx, resource.resource_type)?;
        }
        // As in Kafka, changing log levels requires a different permission on controllers than on brokers.
        let may_change_loggers =
            || self.broker_validator.is_some() || ctx.allows(Operation::ClusterAction, Resource::CLUSTER);
        match (ResourceType(resource.resource_type), name.parse::<NodeId>()) {
            (ResourceType::BROKER, _) => {
                self.broker_validator.as_ref().map_or(Ok(()), |validator| validator.check_changes(resource))
            }
            (ResourceType::BROKER_LOGGER, _) if !may_change_loggers() => {
                Err(denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
            }
            (ResourceType::BROKER_LOGGER, Ok(id)) if id == self.node_id => {
                check_config_operations(resource)?;
                self.loggers.alter(&resource.configs, validate_only)
            }
            (ResourceType::BROKER_LOGGER, Ok(_)) => {
                invalid(format!("Unexpected node id. Expected {}, but received {name}", self.node_id))
            }
            (ResourceType::BROKER_LOGGER, Err(_)) => {
                invalid(format!("Node id must be an integer, but it is: {name}"))
            }
            _ => Ok(()),
        }
    }
}

impl<H> Handler for IncrementalAlterConfigs<H>
where
    H: Handler<Request = IncrementalAlterConfigsRequest, Response = IncrementalAlterConfigsResponse>,
{
    type Request = IncrementalAlterConfigsRequest;
    type Response = IncrementalAlterConfigsResponse;
    const VERSIONS: RangeInclusive<i16> = IncrementalAlterConfigsRequest::SUPPORTED;

    /// The request may be forwarded, see `Forwarded`.
    fn work(&self, _: RawRequest<'_>) -> WorkClass {
        WorkClass::Large
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, mut request: Self::Request) -> Reply<Self::Response> {
        // Invalid resources and log levels are answered here, and the rest goes to the controller.
        let mut local_responses = Vec::new();
        let validate_only = request.validate_only;
        let named = request.resources.iter().map(|one| (one.resource_type, one.resource_name.as_str()));
        let local_counts = LocalResourceCounts::count(self.node_id, named);
        request.resources.retain(|resource| {
            let once = local_counts.check_once(resource.resource_type, &resource.resource_name);
            let result = match once.and_then(|()| self.check(ctx, resource, validate_only)) {
                Ok(()) if ResourceType(resource.resource_type) == ResourceType::BROKER_LOGGER => {
                    ErrorCode::NONE.into()
                }
                Ok(()) => return true,
                Err(error) => error,
            };
            local_responses.push(resource_response(resource, &result));
            false
        });
        if request.resources.is_empty() {
            return Reply::Now(IncrementalAlterConfigsResponse::default().with_responses(local_responses));
        }
        serve(&self.controller, ctx, request).map(|mut response| {
            response.responses.splice(0..0, local_responses);
            response
        })
    }
}

impl ControllerRequest for IncrementalAlterConfigsRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=1;

    fn authorize(&mut self, ctx: &RequestContext) -> Authorization<IncrementalAlterConfigsResponse> {
        let refused = take_refused(&mut self.resources, |it| {
            // Ottla's nodes also use this API to store their internal state, which clients may not change.
            if writes_state(it) {
                return ctx.check(Operation::ClusterAction, Resource::CLUSTER).map_err(denied);
            }
            check_config(ctx, Operation::AlterConfigs, it.resource_type, &it.resource_name)
        });
        Authorization::without(refused, |response: &mut IncrementalAlterConfigsResponse, refused| {
            response.responses.splice(0..0, refused.iter().map(|(it, error)| resource_response(it, error)));
        })
    }

    fn refuse(&self, _: i16, error: &ApiError) -> IncrementalAlterConfigsResponse {
        let refused = self.resources.iter().map(|resource| resource_response(resource, error));
        IncrementalAlterConfigsResponse::default().with_responses(refused.collect())
    }
}

impl ConfigRequest for IncrementalAlterConfigsRequest {
    fn take_invalid(&mut self, image: &Image) -> Box<dyn FnOnce(Self::Response) -> Self::Response + Send> {
        let refused = take_refused(&mut self.resources, |it| {
            let added = it.configs.iter().filter(|config| matches!(config.config_operation, SET | APPEND));
            let values = added.map(|config| (&config.name, &config.value));
            direct::check(image, it.resource_type, &it.resource_name, values)
        });
        Box::new(move |mut response| {
            response.responses.extend(refused.iter().map(|(it, error)| resource_response(it, error)));
            response
        })
    }
}

fn resource_response(resource: &AlterConfigsResource, error: &ApiError) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone())
        .with_error_code(error.code.0)
        .with_error_message(message(error))
}
