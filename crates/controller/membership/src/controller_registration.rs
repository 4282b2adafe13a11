//! Registers this controller in the metadata, with its listeners and supported features (KIP-919).

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use ottla_codec::{
    messages::{
        ControllerRegistrationRequest,
        controller_registration_request::{Feature, Listener},
    },
    text::wire,
};
use ottla_controller_core::{MIN_RELEASE_FOR_CONTROLLER_CLIENTS, supported_features};
use ottla_metadata::{Endpoint, Image, ImageCell, feature};
use ottla_types::{Backoff, ErrorCode};
use tracing::{info, warn};
use uuid::Uuid;

use crate::controller::ActiveController;

/// Backoff between attempts to register.
const BACKOFF: Backoff = Backoff::from_millis(100, 2_000);
/// Timeout for announcing a shutdown. After that, the controller shuts down without the announcement.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Registers this controller with the active controller, and returns when the registration appears in the
/// metadata image. `incarnation` identifies this run of the process.
pub fn register(
    node_id: i32,
    incarnation: Uuid,
    endpoints: Vec<Endpoint>,
    controller: ActiveController,
    image: Arc<ImageCell>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let request = request(node_id, incarnation, &endpoints);
        let is_registered = |image: &Image| has_registration(image, node_id, incarnation);
        let mut backoff = BACKOFF;
        loop {
            match controller.send(request.clone()).await {
                Ok(response) if response.error_code == 0 => {
                    let mut watch = image.watch();
                    if tokio::time::timeout(Duration::from_secs(5), watch.until(is_registered)).await.is_ok()
                    {
                        info!("[ControllerRegistrationManager id={node_id}] Controller registered");
                        return;
                    }
                }
                Ok(response) if response.error_code == ErrorCode::UNSUPPORTED_VERSION.0 => {
                    let needed = MIN_RELEASE_FOR_CONTROLLER_CLIENTS.name;
                    info!(
                        "[ControllerRegistrationManager id={node_id}] Waiting for metadata.version {needed}"
                    );
                    let level = |image: &Image| image.feature_level(feature::METADATA_VERSION);
                    image
                        .watch()
                        .until(|image| level(image) >= MIN_RELEASE_FOR_CONTROLLER_CLIENTS.level)
                        .await;
                }
                Ok(response) => warn!(
                    "[ControllerRegistrationManager id={node_id}] The active controller refused to register this controller: {}",
                    ErrorCode(response.error_code)
                ),
                // There is no active controller yet.
                Err(_) => {}
            }
            tokio::time::sleep(backoff.next_wait()).await;
        }
    })
}

fn has_registration(image: &Image, node_id: i32, incarnation: Uuid) -> bool {
    image.controllers.get(&node_id).is_some_and(|known| known.incarnation_id == incarnation)
}

/// True if the image contains everything that was committed before this process started, which is the case
/// once it shows this process's own registration. If `metadata.version` predates controller registrations, it
/// is enough that this node knows the leader of the quorum.
pub fn has_caught_up(image: &Image, node_id: i32, incarnation: Uuid, has_leader: bool) -> bool {
    let is_old = (1..MIN_RELEASE_FOR_CONTROLLER_CLIENTS.level)
        .contains(&image.feature_level(feature::METADATA_VERSION));
    if is_old { has_leader } else { has_registration(image, node_id, incarnation) }
}

/// Announces a shutdown by registering this controller without an incarnation id, so that no node reports it
/// as unreachable (ADR 0046).
///
/// A cluster's only controller announces nothing, because its brokers must report the outage.
pub fn announce_stop(incarnation: Uuid, controller: &ActiveController) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let access = controller.access();
        let image = access.image.get();
        let Some(own) = image.controllers.get(&access.node_id) else { return };
        let has_leader =
            access.quorum.as_ref().is_some_and(|quorum| quorum.status().borrow().leader.is_some());
        // A registration with another incarnation id belongs to a successor.
        if has_leader && image.controllers.len() > 1 && own.incarnation_id == incarnation {
            let request = request(own.id, Uuid::nil(), &own.listeners);
            let _ = tokio::time::timeout(STOP_TIMEOUT, controller.send(request)).await;
        }
    })
}

fn request(node_id: i32, incarnation: Uuid, endpoints: &[Endpoint]) -> ControllerRegistrationRequest {
    let listeners = endpoints.iter().map(|at| {
        Listener::default()
            .with_name(wire(&at.name))
            .with_host(wire(&at.host))
            .with_port(at.port)
            .with_security_protocol(at.security_protocol)
    });
    let features = supported_features().into_iter().map(|feature| {
        Feature::default()
            .with_name(wire(&feature.name))
            .with_min_supported_version(feature.min)
            .with_max_supported_version(feature.max)
    });
    ControllerRegistrationRequest::default()
        .with_controller_id(node_id)
        .with_incarnation_id(incarnation)
        .with_listeners(listeners.collect())
        .with_features(features.collect())
}
