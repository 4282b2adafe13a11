//! Errors for resources that the client may not use.

use ottla_metadata::ResourceType;

use crate::prelude::*;

/// Returns an error with Kafka's text.
pub(crate) fn denied(code: ErrorCode) -> ApiError {
    let text = match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => "Topic authorization failed.",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "Group authorization failed.",
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => "Transactional Id authorization failed.",
        _ => "Cluster authorization failed.",
    };
    ApiError::new(code, text)
}

/// Returns the error of requests that change ACLs, if there is no authorizer.
pub(crate) fn without_authorizer(ctx: &RequestContext) -> Option<ApiError> {
    let error = || ApiError::new(ErrorCode::SECURITY_DISABLED, "No Authorizer is configured.");
    ctx.authorizer.is_none().then(error)
}

/// Returns an error if the client may not change the configuration of brokers. Brokers call this before they
/// validate the new values, because validation reads files. As in Kafka, this error has no message.
pub(crate) fn check_broker_change(ctx: &RequestContext, kind: i8) -> Result<(), ApiError> {
    let is_broker = matches!(ResourceType(kind), ResourceType::BROKER | ResourceType::BROKER_LOGGER);
    if is_broker {
        ctx.check(Operation::AlterConfigs, Resource::CLUSTER)?;
    }
    Ok(())
}

/// Returns the error if the client may not do the operation on the configuration of a resource. Requests with
/// unknown types pass, because their handlers refuse them.
pub(crate) fn check_config(
    ctx: &RequestContext,
    operation: Operation,
    kind: i8,
    name: &str,
) -> Result<(), ApiError> {
    let resource = match ResourceType(kind) {
        ResourceType::TOPIC => Resource::topic(name),
        ResourceType::GROUP => Resource::group(name),
        ResourceType::BROKER | ResourceType::BROKER_LOGGER | ResourceType::CLIENT_METRICS => {
            Resource::CLUSTER
        }
        _ => return Ok(()),
    };
    ctx.check(operation, resource).map_err(denied)
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use ottla_codec::messages::{
        AlterConfigsRequest, IncrementalAlterConfigsRequest, alter_configs_request,
        incremental_alter_configs_request,
    };

    use super::*;
    use crate::{
        Handler,
        api::{alter_configs::AlterConfigsOnBroker, incremental_alter_configs::IncrementalAlterConfigs},
        configs::broker_config::BrokerConfigValidator,
        configs::loggers::Loggers,
        controller_request::OnController,
        testing::{FakeQuorum, answer, context, image, only},
    };

    #[tokio::test]
    async fn reads_files_only_for_clients_that_may_change_them() {
        let reads = Arc::new(AtomicUsize::new(0));
        let counter = reads.clone();
        let check = Arc::new(move |_: &_| {
            counter.fetch_add(1, Ordering::Relaxed);
            Err("no such file".to_owned())
        });
        let own = BrokerConfigValidator {
            image: image(),
            static_settings: Arc::default(),
            node_id: 1,
            check_files: check,
        };
        let replacing = AlterConfigsOnBroker {
            validator: own.clone(),
            controller: OnController::new(FakeQuorum::new(true)),
        };
        let changing = IncrementalAlterConfigs::on_broker(
            OnController::new(FakeQuorum::new(true)),
            1,
            own,
            Loggers::default(),
        );
        let ask = async |super_user| {
            let ctx = RequestContext { authorizer: only(super_user), ..context(33, 2) };
            let broker = alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(ResourceType::BROKER.0)
                .with_resource_name("1".into());
            let request = AlterConfigsRequest::default().with_resources(vec![broker]);
            let replaced = answer(replacing.handle(&ctx, request)).await.responses.remove(0);
            let broker = incremental_alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(ResourceType::BROKER.0)
                .with_resource_name("1".into());
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![broker]);
            let changed = answer(changing.handle(&ctx, request)).await.responses.remove(0);
            assert_eq!(
                (replaced.error_code, replaced.error_message),
                (changed.error_code, changed.error_message.clone())
            );
            (ErrorCode(changed.error_code), changed.error_message)
        };
        assert_eq!(ask("User:root").await, (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, None));
        assert_eq!(reads.load(Ordering::Relaxed), 0);
        assert_eq!(ask("User:ANONYMOUS").await.0, ErrorCode::INVALID_REQUEST);
        assert_eq!(reads.load(Ordering::Relaxed), 2);
    }
}
