//! Checks that no producer of this cluster can have the same id as one of a new mirror's source.
//!
//! Mirrored batches keep their producer ids. After the cutover, a partition would take the first batch of a
//! local producer with such an id for a duplicate, and acknowledge it without storing it. Ottla issues ids
//! from a random range, so only producers with [old ids](ottla_types::is_old_producer_id) are at risk.

use ottla_mirror_core::{Action, Note};
use ottla_mirror_state::stored::Mirror;

use crate::{MirrorContext, requests::query_brokers, source::SourceMetadata};

/// Returns an error if the mirror `name` is new, and a partition that this broker leads knows a local
/// producer with an old id.
///
/// A failback is exempt. Its source mirrors this cluster, so it has passed this check itself, and the old ids
/// in its logs are those of this cluster's producers.
pub(crate) async fn check_producers(
    name: &str,
    source_metadata: &SourceMetadata,
    context: &MirrorContext,
) -> Option<Note> {
    if Mirror::names(&context.image.get()).contains(&name) {
        return None;
    }
    let producer = ottla_service::block_in_place(|| describe_old_producer(context))?;
    let brokers: Vec<_> = source_metadata.brokers.iter().map(|broker| broker.id).collect();
    let responses = query_brokers(&source_metadata.source.client, &brokers, "", Action::Describe).await;
    let mut mirrors = responses.into_iter().flat_map(|(_, reports)| reports.unwrap_or_default());
    let is_failback = mirrors.any(|mirror| *mirror.cluster_id == *context.cluster_id);
    (!is_failback).then(|| {
        Note::error(format!(
            "{producer}. Kafka or an earlier version of Ottla has issued that id, so the source may use it too. \
             Restart this cluster's producers, and then wait, or lower producer.id.expiration.ms while you \
             create the mirror"
        ))
    })
}

/// Describes the old producer that expires last on this broker. Expiry is computed here, because partitions
/// remove expired producers only every few minutes.
fn describe_old_producer(context: &MirrorContext) -> Option<String> {
    let expiration_ms = i64::from(context.replicas.config().producer_id_expiration_ms);
    let now = context.clock.wall();
    let mut replicas = Vec::new();
    context.replicas.each(|replica| replicas.push(replica.clone()));
    let producers = replicas.iter().filter_map(|replica| {
        let (id, producer) = replica.last_old_producer()?;
        let left_ms = expiration_ms.saturating_sub(now.since(producer.last_append()));
        Some((producer.transaction_start().is_some(), left_ms, id, replica.name()))
    });
    let (is_open, left_ms, id, partition) = producers.max()?;
    let expiry =
        if is_open { "after its open transaction".to_owned() } else { format!("in {} s", left_ms / 1000) };
    (is_open || left_ms > 0).then(|| format!("{partition} knows the producer {id}, which expires {expiry}"))
}
