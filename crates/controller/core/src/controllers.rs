//! Registration of controllers (KIP-919), and its removal.

use ottla_codec::persisted::metadata::register_controller_record::{ControllerEndpoint, ControllerFeature};

use crate::prelude::*;

impl DecisionBuilder<'_, '_> {
    /// Records a controller's listeners and supported features. Feature upgrades check these features.
    pub(crate) fn register_controller(
        &mut self,
        request: &ControllerRegistrationRequest,
    ) -> ControllerRegistrationResponse {
        let response = ControllerRegistrationResponse::default().with_error_message(None);
        let refuse = |code: ErrorCode, why: &str| {
            response.clone().with_error_code(code.0).with_error_message(Some(wire(why)))
        };
        if self.state.metadata_version() < levels::CONTROLLER_REGISTRATION {
            let why = "The current MetadataVersion is too old to support controller registrations.";
            return refuse(ErrorCode::UNSUPPORTED_VERSION, why);
        }
        if request.controller_id < 0 {
            return refuse(ErrorCode::INVALID_REQUEST, "The controller id must not be negative.");
        }
        let end_points = request.listeners.iter().map(|at| ControllerEndpoint {
            name: at.name.clone(),
            host: at.host.clone(),
            port: at.port,
            security_protocol: at.security_protocol,
            ..Default::default()
        });
        let features = request.features.iter().map(|feature| ControllerFeature {
            name: feature.name.clone(),
            min_supported_version: feature.min_supported_version,
            max_supported_version: feature.max_supported_version,
            ..Default::default()
        });
        self.add(RegisterControllerRecord {
            controller_id: request.controller_id,
            incarnation_id: request.incarnation_id,
            zk_migration_ready: false,
            end_points: end_points.collect(),
            features: features.collect(),
            ..Default::default()
        });
        response
    }

    /// Removes the registration of a controller that will not return. The features of that controller then no
    /// longer block upgrades.
    pub(crate) fn unregister_controller(
        &mut self,
        request: &UnregisterControllerRequest,
    ) -> UnregisterControllerResponse {
        let id = request.controller_id;
        let response = UnregisterControllerResponse::default().with_error_message(None);
        let refuse = |code: ErrorCode, why: &str| {
            response.clone().with_error_code(code.0).with_error_message(Some(wire(why)))
        };
        if id == self.state.settings.node_id {
            return refuse(
                ErrorCode::INVALID_REQUEST,
                "Controller cannot unregister itself while it is active.",
            );
        }
        if self.state.metadata_version() < levels::CONTROLLER_UNREGISTRATION {
            let why = "The current MetadataVersion is too old to support controller unregistration.";
            return refuse(ErrorCode::UNSUPPORTED_VERSION, why);
        }
        if !self.image().controllers.contains_key(&id) {
            let why = format!("Controller ID {id} is not currently registered.");
            return refuse(ErrorCode::CONTROLLER_ID_NOT_REGISTERED, &why);
        }
        self.add(UnregisterControllerRecord { controller_id: id, ..Default::default() });
        response
    }
}
