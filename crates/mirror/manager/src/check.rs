//! Tests the settings of a mirror before they are stored: authentication, the addresses of all brokers, and
//! permissions.

use futures::future::join_all;
use ottla_client::{FetchOptions, Position};
use ottla_mirror_core::{MirrorProblem, Note, Status, TopicStatus};
use ottla_mirror_state::Values;
use ottla_types::{ErrorCode, TopicPartition};

use crate::{
    MirrorContext,
    source::{Source, SourceMetadata},
};

/// Maximum number of topics in one Fetch that tests the permission to read. Longer lists are split.
const MAX_TRIED: usize = 200;

/// Returns the source's cluster id, the selected topics, and a note for each obstacle.
pub(crate) async fn check(name: &str, values: &Values, context: &MirrorContext) -> Result<Status, String> {
    let source = Source::open(name, values, context)?;
    let source_metadata = source.verified_metadata(None).await?;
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
    // Listing the groups of every broker tests that each one is reachable. Only errors matter.
    for listed in join_all(source_metadata.brokers.iter().map(|broker| source.groups(broker.id))).await {
        listed?;
    }
    let names = source_metadata.topics.keys().map(String::as_str);
    let names: Vec<&str> = names.filter(|name| source.settings.selects_topic(name)).collect();
    for (name, configs) in names.iter().zip(source.configs(&names).await?) {
        status.notes.extend(configs.err().map(|text| Note::of_topic(name, &text)));
        let partitions = vec![None; source_metadata.topics[*name].leaders.len()];
        status.topics.insert((*name).to_owned(), TopicStatus { partitions, ..TopicStatus::default() });
    }
    for names in names.chunks(MAX_TRIED) {
        status.notes.extend(unreadable_topic_notes(&source_metadata, names).await?);
    }
    match source.acls().await {
        Ok(acls) => status
            .notes
            .extend(acls.and_then(|acls| context.check_authorizer(acls.len()).err()).map(Note::error)),
        Err(text) => drop(status.notes.insert(Note::error(text))),
    }
    Ok(status)
}

/// Returns a note for each topic that the user may not read. Any broker checks the permission, even if it has
/// no replica of the topic.
async fn unreadable_topic_notes(
    source_metadata: &SourceMetadata,
    names: &[&str],
) -> Result<Vec<Note>, String> {
    let broker = source_metadata.brokers.first().ok_or("the source reports no running broker")?;
    // Fetch beyond the end of the log, so that the response has an error code but no records.
    let past_end = names.iter().map(|name| Position::new(TopicPartition::new(*name, 0), i64::MAX)).collect();
    let fetched = source_metadata.source.client.fetch(broker.id, past_end, FetchOptions::default()).await;
    let fetched = fetched.map_err(|error| format!("cannot fetch from the source: {error}"))?;
    let denied = fetched
        .iter()
        .filter(|(_, data)| ErrorCode(data.error_code) == ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    Ok(denied.map(|(at, _)| Note::of_topic(&at.topic, &MirrorProblem::Denied.to_string())).collect())
}

impl MirrorContext {
    /// Checks that this cluster has an authorizer if there are any ACLs to copy, because they would otherwise
    /// have no effect.
    pub(crate) fn check_authorizer(&self, acls: usize) -> Result<(), String> {
        if acls == 0 || self.replicas.config().authorizer.is_enabled {
            return Ok(());
        }
        let text = "the source has ACLs, but this cluster has no authorizer. Set authorizer.class.name. Or set \
                    acls.include= in the mirror, so that every client can read the mirror topics";
        Err(text.to_owned())
    }
}
