//! Tests the settings of a mirror before they are stored, by sending each kind of request that the mirror
//! will need. This covers authentication, the addresses of all brokers, API versions and permissions.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use ottla_mirror_core::{Note, Status, TopicStatus};
use ottla_mirror_state::{Acl, Values};

use crate::{MirrorContext, fetcher::trial::try_topics, groups::check_groups, source::Source};

/// Maximum number of topics in one trial of a fetcher's requests. Longer lists are split.
const MAX_TRIED: usize = 1_000;

/// Returns the source's cluster id, the selected topics, and a note for each obstacle.
pub(crate) async fn check(name: &str, values: &Values, context: &MirrorContext) -> Result<Status, String> {
    let source = Source::open(name, values, context)?;
    // A wrong protocol looks like a closed connection, a malformed response or a failed handshake.
    let protocol = values.get("security.protocol").map_or("PLAINTEXT", String::as_str);
    let with_protocol = |text| format!("{text}. The mirror connects with security.protocol={protocol}");
    let source_metadata = source.verified_metadata(None).await.map_err(with_protocol)?;
    let mut status = Status { cluster_id: source_metadata.cluster_id.clone(), ..Status::default() };
    // Many Docker Compose files use the same cluster id, so an equal id alone does not prove that the source
    // is this cluster.
    let image = context.image.get();
    let is_own = |address| {
        image.brokers.values().flat_map(|it| &it.listeners).any(|it| (it.host.clone(), it.port) == address)
    };
    if *source_metadata.cluster_id == *context.cluster_id
        && source_metadata.brokers.iter().any(|it| is_own(it.address.clone()))
    {
        return Err("bootstrap.servers points to this cluster itself. Set it to the source".to_owned());
    }
    // This also tests that every broker is reachable.
    check_groups(&source_metadata, &mut status).await?;
    let names = source_metadata.topics.keys().map(String::as_str);
    let names: Vec<&str> = names.filter(|name| source.settings.selects_topic(name)).collect();
    for (name, configs) in names.iter().zip(source.configs(&names).await?) {
        status.notes.extend(configs.err().map(|text| Note::of_topic(name, &text)));
        let partitions = vec![None; source_metadata.topics[*name].leaders.len()];
        status.topics.insert((*name).to_owned(), TopicStatus { partitions, ..TopicStatus::default() });
    }
    for names in names.chunks(MAX_TRIED) {
        let trials = source_metadata.brokers.iter().map(|leader| try_topics(&source_metadata, leader, names));
        status.notes.extend(try_join_all(trials).await?.concat());
    }
    status.notes.extend(context.acls_to_copy(&source).await.err().map(Note::error));
    status.notes.extend(source.warnings());
    status.notes.extend(crate::producers::check_producers(name, &source_metadata, context).await);
    Ok(status)
}

impl MirrorContext {
    /// Returns [`Source::acls`]. Fails if there are any and this cluster has no authorizer, because they
    /// would have no effect.
    pub(crate) async fn acls_to_copy(&self, source: &Source) -> Result<Option<BTreeSet<Acl>>, String> {
        let acls = source.acls().await?;
        if acls.as_ref().is_none_or(BTreeSet::is_empty) || self.replicas.config().authorizer.is_enabled {
            return Ok(acls);
        }
        let text = "the source has ACLs, but this cluster has no authorizer. Set authorizer.class.name. Or set \
                    acls.include= in the mirror, so that every client can read the mirror topics";
        Err(text.to_owned())
    }
}
