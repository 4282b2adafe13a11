//! Requests to the active controller, and its address.

mod active;
mod catch_up;
mod channel;
mod node_requests;
mod retry;

use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_controller_core::Controller;
use ottla_metadata::{Endpoint, Image, ImageCell};
use ottla_raft::Handle;
pub use ottla_raft::observer::ControllerAddress;
use ottla_service::Task;
use ottla_types::NodeId;
use tokio::sync::watch;

pub use active::{ActiveController, ActiveControllerCall, ControllerAccess, KRaftVersion};
pub(crate) use catch_up::describe_quorum;
pub use channel::Channel;
pub use node_requests::{NodeRequest, has_not_controller, is_not_controller};

/// Watches the address of the active controller. `None` if this node is the active controller, or if the
/// address is unknown.
pub fn follow_leader(
    config: Arc<BrokerConfig>,
    quorum: &Handle<Controller>,
    image: Arc<ImageCell>,
) -> watch::Receiver<Option<ControllerAddress>> {
    let (sender, receiver) = watch::channel(None);
    let mut status = quorum.status();
    let quorum = quorum.clone();
    Task::start("controller-address", async move {
        let mut images = image.watch();
        loop {
            let leader = status.borrow_and_update().leader.filter(|leader| *leader != config.node_id);
            let address = leader.and_then(|id| address(&config, &image, &quorum, id));
            let unknown = leader.is_some() && address.is_none();
            sender.send_if_modified(|known| {
                let changed = *known != address;
                *known = address;
                changed
            });
            tokio::select! {
                changed = status.changed() => if changed.is_err() { return },
                // The address becomes known when the leader is registered.
                _ = images.changed(), if unknown => {}
                () = sender.closed() => return,
            }
        }
    })
    .detach();
    receiver
}

/// Returns the address of a controller.
///
/// In a static quorum, the address comes from `controller.quorum.voters`. Otherwise it comes from the
/// quorum's list of voters, with the controller's registration and then that setting as fallbacks. The
/// registration is not the first choice because it may belong to a replaced process, and a new leader may not
/// have registered yet.
fn address(
    config: &BrokerConfig,
    image: &ImageCell,
    quorum: &Handle<Controller>,
    id: i32,
) -> Option<ControllerAddress> {
    let image = image.load();
    let view = quorum.quorum();
    let is_static = quorum.status().borrow().kraft_version == 0;
    let at = |host: &str, port| ControllerAddress { id, host: host.into(), port };
    let listed = || view.voters.iter().filter(|voter| voter.id == id).flat_map(|voter| &voter.endpoints);
    let name = config.listeners.controllers.first();
    let named = listed().find(|endpoint| name.is_some_and(|name| *endpoint.name == **name));
    let registered = if is_static { None } else { registered_endpoint(config, &image, id) };
    let configured = config.quorum.voters.iter().find(|voter| voter.id == id);
    named
        .map(|endpoint| at(&endpoint.host, endpoint.port))
        .or_else(|| registered.map(|endpoint| at(&endpoint.host, endpoint.port)))
        .or_else(|| listed().next().map(|endpoint| at(&endpoint.host, endpoint.port)))
        .or_else(|| configured.map(|voter| at(&voter.host, voter.port)))
}

/// Returns a registered controller's endpoint for the first name in `controller.listener.names`. Connections
/// to controllers use the authentication and TLS settings of that listener.
pub(crate) fn registered_endpoint<'a>(
    config: &BrokerConfig,
    image: &'a Image,
    id: NodeId,
) -> Option<&'a Endpoint> {
    let name = config.listeners.controllers.first()?;
    image.controllers.get(&id)?.listeners.iter().find(|at| *at.name == **name)
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{RegisterControllerRecord, register_controller_record};
    use ottla_metadata::MetadataEntry;

    use super::*;

    #[test]
    fn chooses_the_first_of_the_controllers_listeners() {
        let endpoint = |name: &'static str, port| {
            register_controller_record::ControllerEndpoint::default()
                .with_name(name.into())
                .with_host("there".into())
                .with_port(port)
        };
        let record = RegisterControllerRecord::default()
            .with_controller_id(2)
            .with_end_points(vec![endpoint("PLAIN", 1), endpoint("SECURE", 2)]);
        let mut image = Image::new();
        image.apply(&MetadataEntry::at_level(record, i16::MAX));
        let mut config = BrokerConfig::default();
        config.listeners.controllers = vec!["SECURE".into(), "PLAIN".into()];
        assert_eq!(registered_endpoint(&config, &image, 2).map(|at| at.port), Some(2));
        assert_eq!(registered_endpoint(&config, &image, 3), None);
    }
}
