//! Configurations of topics, brokers, groups and client metrics, and log levels of brokers.

use std::collections::BTreeSet;

use ottla_client::{Client, ConfigScope, Resource};
use ottla_config::{Scope, table};
use ottla_controller_core::check_topic_name;
use ottla_types::{ErrorCode, SharedSort as _};

use super::{entities::singular, values::Changes};
use crate::{Console, Exception, Result, admin::show_synonym, hints, java};

/// Returns the resource type, and the protocol code of the only config source that `--describe` shows without
/// `--all`, such as 1 for `DYNAMIC_TOPIC_CONFIG`. `None` shows all sources. An empty broker name stands for
/// the cluster-wide defaults.
fn kind_of(kind: &str, name: &str) -> (ConfigScope, Option<i8>) {
    match kind {
        "topics" => (ConfigScope::Topic, Some(1)),
        "brokers" if name.is_empty() => (ConfigScope::Broker, Some(3)),
        "brokers" => (ConfigScope::Broker, Some(2)),
        "client-metrics" => (ConfigScope::ClientMetrics, Some(7)),
        "groups" => (ConfigScope::Group, Some(8)),
        _ => (ConfigScope::BrokerLogger, None),
    }
}

/// Prints the configs of the named resource, or of all resources of the type. Without `all`, only the dynamic
/// configs of the resource itself are printed.
pub(super) async fn describe(
    client: &Client,
    kind: &str,
    name: Option<&str>,
    all: bool,
    console: &mut Console,
) -> Result<()> {
    if !all
        && let Some(name) = name
        && !exists(client, kind, name).await?
    {
        let kind = singular(kind);
        console.line(format_args!("The {kind} '{name}' doesn't exist and doesn't have dynamic config."));
        return Ok(());
    }
    let names = match name {
        Some(name) => vec![name.to_owned()],
        None => names(client, kind).await?,
    };
    for name in names {
        let which = if all { "All" } else { "Dynamic" };
        match name.as_str() {
            "" => console.line(format_args!("Default configs for {kind} in the cluster are:")),
            name => console.line(format_args!("{which} configs for {} {name} are:", singular(kind))),
        }
        // The request includes synonyms (`true`), because they are part of the output.
        let (scope, source) = kind_of(kind, &name);
        let configs =
            client.configs(&[Resource::new(scope, name)], true).await.map_err(Exception::from_future)?;
        let mut entries: Vec<_> = configs.iter().flat_map(|config| &config.0).collect();
        entries.retain(|entry| all || source.is_none_or(|source| entry.config_source == source));
        entries.shared_sort_by(|a, b| a.name.cmp(&b.name));
        for entry in entries {
            let synonyms: Vec<String> = entry.synonyms.iter().map(show_synonym).collect();
            console.line(format_args!(
                "  {}={} sensitive={} synonyms={{{}}}",
                &*entry.name,
                entry.value.as_deref().unwrap_or("null"),
                entry.is_sensitive,
                synonyms.join(", ")
            ));
        }
    }
    Ok(())
}

/// True if there is such a resource, or a configuration for it.
async fn exists(client: &Client, kind: &str, name: &str) -> Result<bool> {
    if kind == "topics" {
        check_topic_name(name)
            .map_err(|text| Exception::from_code(ErrorCode::INVALID_TOPIC_EXCEPTION, Some(&text)))?;
    }
    let existing = names(client, kind).await?;
    Ok(name.is_empty() || existing.iter().any(|one| one == name))
}

/// Returns all resources of a type. For brokers, the empty name stands for their defaults.
async fn names(client: &Client, kind: &str) -> Result<Vec<String>> {
    let names = match kind {
        "topics" => {
            let topics = client.topics().await.map_err(Exception::from_future)?;
            java::map_order(topics.into_iter().map(|topic| topic.name).collect(), |name| name)
        }
        "client-metrics" => {
            client.config_resources(ConfigScope::ClientMetrics).await.map_err(Exception::from_future)?
        }
        "groups" => {
            let groups = client.groups(&[], &[]).await.map_err(Exception::from_future)?;
            let mut names: BTreeSet<String> = groups.into_iter().map(|group| group.id).collect();
            // A group can have configs without existing. If such groups cannot be listed, use only the
            // existing ones.
            match client.config_resources(ConfigScope::Group).await {
                Ok(configured) => names.extend(configured),
                Err(error)
                    if [ErrorCode::UNSUPPORTED_VERSION, ErrorCode::CLUSTER_AUTHORIZATION_FAILED]
                        .contains(&error.code()) => {}
                Err(error) => return Err(error.into()),
            }
            names.into_iter().collect()
        }
        _ => {
            let nodes = client.cluster().await.map_err(Exception::from_future)?.nodes;
            nodes.iter().map(|node| node.id.to_string()).chain([String::new()]).collect()
        }
    };
    Ok(names)
}

/// Sets and removes configs of one resource. Unknown loggers are rejected here, whereas unknown broker and
/// topic configs only get a hint and are still sent.
pub(super) async fn alter(client: &Client, kind: &str, name: &str, changes: &Changes) -> Result<()> {
    let Changes { added, deleted } = changes;
    let resource = Resource::new(kind_of(kind, name).0, name);
    for key in deleted.iter().chain(added.iter().map(|(key, _)| key)) {
        match resource.kind {
            ConfigScope::Broker if table::find_broker(key).is_none() => hint(Scope::Broker, key),
            ConfigScope::Topic if table::find(Scope::Topic, key).is_none() => hint(Scope::Topic, key),
            _ => {}
        }
    }
    if resource.kind == ConfigScope::BrokerLogger {
        let configs =
            client.configs(std::slice::from_ref(&resource), false).await.map_err(Exception::from_future)?;
        let keys = deleted.iter().chain(added.iter().map(|(key, _)| key));
        let unknown: Vec<&String> =
            keys.filter(|key| configs.iter().all(|config| config.value(key).is_none())).collect();
        if !unknown.is_empty() {
            let text = format!("Invalid broker logger(s): {}", java::join(&unknown, ","));
            return Err(Exception::from_code(ErrorCode::INVALID_CONFIG, Some(&text)));
        }
    }
    let changes = deleted.iter().map(|key| (key.clone(), None));
    let changes = changes.chain(added.iter().map(|(key, value)| (key.clone(), Some(value.clone()))));
    client.alter_configs(&resource, &changes.collect::<Vec<_>>()).await.map_err(Exception::from_future)
}

/// Suggests a correction for an unknown config name. This helps because the cluster accepts any name in a
/// broker's config without an error.
fn hint(scope: Scope, key: &str) {
    hints::suggest_key(key, table::nearest(scope, key));
}
