//! Adds controllers to the quorum and removes them (KIP-853).

use std::path::Path;

use ottla_client::{Client, Destination, Error, text};
use ottla_codec::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest, add_raft_voter_request::Listener};
use ottla_types::TopicId;

use super::describe::show_address;
use crate::{Console, Exception, Result, Settings, java};

/// Returns the error for a configuration file that does not describe a controller.
fn no_controller(problem: &str) -> Exception {
    Exception::terse(format!("{problem} Is this a valid controller configuration file?"))
}

/// Adds the controller that has these settings.
pub(super) async fn add(
    client: &Client,
    properties: &Settings,
    dry_run: bool,
    console: &mut Console,
) -> Result<()> {
    let id = controller_id(properties)?;
    let directory = directory_id(properties)?;
    let listeners = listeners(properties)?;
    if !dry_run {
        let request = AddRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(id)
            .with_voter_directory_id(directory.0)
            .with_listeners(listeners.clone())
            .with_timeout_ms(30_000);
        let response = client.send("addRaftVoter", Destination::Controller, request).await;
        response
            .and_then(|it| Error::check(it.error_code, it.error_message.as_deref()))
            .map_err(Exception::from_future)?;
    }
    let listeners = java::join(listeners.iter().map(|it| show_address(&it.name, &it.host, it.port)), ", ");
    let done = if dry_run { "DRY RUN of adding" } else { "Added" };
    console.line(format_args!(
        "{done} controller {id} with directory id {directory} and endpoints: {listeners}"
    ));
    Ok(())
}

fn controller_id(properties: &Settings) -> Result<i32> {
    let Some(id) = properties.get("node.id") else {
        return Err(no_controller("node.id not found in configuration file."));
    };
    let id = java::parse_int(id)?;
    if id < 0 {
        return Err(no_controller("node.id was negative in configuration file."));
    }
    if !properties.get("process.roles").unwrap_or_default().contains("controller") {
        return Err(no_controller("process.roles did not contain 'controller' in configuration file."));
    }
    Ok(id)
}

/// Reads the id of the metadata directory from its `meta.properties`.
fn directory_id(properties: &Settings) -> Result<TopicId> {
    let log_dirs =
        || properties.get("log.dirs").and_then(|dirs| java::split(dirs.trim(), ',').first().copied());
    let Some(directory) = properties.get("metadata.log.dir").or_else(log_dirs) else {
        return Err(no_controller("Neither metadata.log.dir nor log.dirs were found."));
    };
    let file = Path::new(directory).join("meta.properties");
    let Ok(meta) = Settings::load(file.to_str()) else {
        return Err(Exception::terse(format!("Unable to read meta.properties from {directory}")));
    };
    let id = meta.get("directory.id").and_then(|id| id.parse().ok());
    id.ok_or_else(|| Exception::terse(format!("No directory id found in {directory}")))
}

/// Returns the controller's listeners, with their advertised addresses if they have some.
fn listeners(properties: &Settings) -> Result<Vec<Listener>> {
    let mut configured = Vec::new();
    for key in ["advertised.listeners", "listeners"] {
        for listener in
            properties.get(key).unwrap_or_default().split(',').map(str::trim).filter(|one| !one.is_empty())
        {
            configured.push(parse_listener(listener)?);
        }
    }
    let Some(names) = properties.get("controller.listener.names") else {
        return Err(no_controller("controller.listener.names was not found."));
    };
    let find = |name: &str| {
        let name = name.to_uppercase();
        let found = configured.iter().find(|listener| *listener.name == *name).cloned();
        found.ok_or_else(|| {
            Exception::terse(format!("Cannot find information about controller listener name: {name}"))
        })
    };
    java::split(names, ',').into_iter().map(find).collect()
}

/// Parses `NAME://host:port`. An empty host means `localhost`.
fn parse_listener(listener: &str) -> Result<Listener> {
    let invalid = || Exception::illegal_argument(format!("Unable to parse {listener} to a broker endpoint"));
    let (name, address) = listener.split_once("://").ok_or_else(invalid)?;
    let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let host = if host.is_empty() { "localhost" } else { host };
    let listener = Listener::default().with_name(text(&name.to_uppercase())).with_host(text(host));
    Ok(listener.with_port(port.parse().map_err(|_| invalid())?))
}

/// Removes a controller.
pub(super) async fn remove(
    client: &Client,
    id: i32,
    directory: &str,
    dry_run: bool,
    console: &mut Console,
) -> Result<()> {
    if id < 0 {
        return Err(Exception::terse(format!("Invalid negative --controller-id: {id}")));
    }
    let directory: TopicId = directory.parse().map_err(|error| {
        Exception::terse(format!(
            "Failed to parse --controller-directory-id: Input string `{directory}`: {error}"
        ))
    })?;
    if !dry_run {
        let request = RemoveRaftVoterRequest::default().with_cluster_id(None);
        let request = request.with_voter_id(id).with_voter_directory_id(directory.0);
        let response = client.send("removeRaftVoter", Destination::Controller, request).await;
        response
            .and_then(|it| Error::check(it.error_code, it.error_message.as_deref()))
            .map_err(Exception::from_future)?;
    }
    // Kafka prints two spaces after the verb.
    let done = if dry_run { "DRY RUN of removing " } else { "Removed " };
    console.line(format_args!("{done} KRaft controller {id} with directory id {directory}"));
    Ok(())
}
