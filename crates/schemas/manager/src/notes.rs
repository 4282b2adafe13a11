//! Stores the registry's notes of its ids in the cluster's metadata.

use ottla_codec::{
    messages::{
        IncrementalAlterConfigsRequest,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
    text::wire,
};
use ottla_metadata::ResourceType;
use ottla_types::ErrorCode;
use tokio::time::timeout;

use crate::{Service, link::QUICK_TIMEOUT, write::WriteError};

impl Service {
    /// Stores all notes or none, and waits until this node's metadata has them.
    ///
    /// A note may be stored despite an error. It then reserves its id for the next attempt.
    pub(crate) async fn store_notes(&self, notes: &[(String, String)]) -> Result<(), WriteError> {
        let set = |(key, value): &(String, String)| {
            AlterableConfig::default().with_name(wire(key)).with_value(Some(wire(value)))
        };
        let defaults = AlterConfigsResource::default()
            .with_resource_type(ResourceType::BROKER.0)
            .with_configs(notes.iter().map(set).collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![defaults]);
        let code = match timeout(QUICK_TIMEOUT, self.parts.controller.send(request)).await {
            Ok(Ok(response)) => response
                .responses
                .first()
                .map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |it| ErrorCode(it.error_code)),
            Ok(Err(code)) => code,
            Err(_) => ErrorCode::REQUEST_TIMED_OUT,
        };
        match code {
            ErrorCode::NONE => Ok(()),
            ErrorCode::INVALID_CONFIG => Err(WriteError::Conflict),
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(WriteError::Refused(
                "It may not note its ids. Upgrade the controllers, and allow ClusterAction for the brokers"
                    .into(),
            )),
            code => Err(WriteError::Failed(format!(
                "The controllers have not noted the new ids ({code}). Check that they have a quorum"
            ))),
        }
    }
}
