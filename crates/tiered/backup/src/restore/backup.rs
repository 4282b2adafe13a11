//! The first step of a restore: chooses one of the backups in the bucket, and reads its metadata, log start
//! offsets and broker settings.
//!
//! The bucket has one backup for each *incarnation*, which is a cluster's lifetime from a format or a restore
//! on. Only one incarnation at a time, the *owner*, may write to the bucket. It takes over by writing a
//! *claim* object that also names its predecessor, so the claims give each incarnation a *history*: itself
//! and the incarnations that it was restored from. [`Backup::read`] takes these steps:
//!
//! 1. It follows the history of the owner, or of the incarnation in `--from`, back to the first backup with
//!    intact metadata. A cluster that was lost right after its restore may have none yet.
//! 2. If there is no such backup, it builds minimal metadata from the *topic descriptions*, the objects in
//!    which brokers store the name and configs of each topic that has records in the bucket.
//! 3. Without `--from`, it fails if the bucket also has the backup of an unrelated cluster, because the
//!    operator must then choose.
//! 4. It reads the objects that the individual brokers have written.
//!
//! A backup consists of *parts* ([`BackupSection`]). Each write of a part creates a new object, so an older
//! one can stand in if the newest is corrupt.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_bucket::Bucket;
use ottla_config::preserved_topic_configs::Values;
use ottla_metadata::Image;
use ottla_tiered_core::{
    backup::object::{BackupObjectName, BackupSection, all_backups},
    description::TopicDescription,
    owner::History,
};
use ottla_tiered_manager::owner::read_claims;
use ottla_types::{Millis, REMOTE_METADATA_TOPIC, TopicId};

use super::{format_time, topics};
use crate::{
    contents::{self, LogStarts, Settings},
    objects::{BackupObjects, ENTRIES},
};

/// The state of one incarnation of a cluster.
#[derive(Debug, Default)]
pub(super) struct Backup {
    pub(super) incarnation: TopicId,
    pub(super) cluster_id: String,
    pub(super) image: Image,
    pub(super) settings: Settings,
    /// The guards (the settings that protect data, such as the authorizer) of each broker that had data.
    pub(super) guards: Vec<Values>,
    /// All objects of the backup, sorted.
    pub(super) names: Vec<BackupObjectName>,
    pub(super) starts: LogStarts,
    /// The object that the metadata came from. `None` if the metadata was rebuilt from the topic
    /// descriptions.
    pub(super) source: Option<BackupObjectName>,
    /// Wall-clock time up to which the metadata is known to contain all changes.
    pub(super) valid_until: Millis,
    /// The history of the incarnation. Only segments that were written within this history are restored.
    pub(super) history: History,
    /// The incarnations whose topics are restored, newest first.
    pub(super) incarnations: Vec<TopicId>,
    /// A message for each corrupt object whose contents are lost.
    pub(super) corruption: Vec<String>,
}

impl Backup {
    /// Reads the newest backup in the history of the incarnation `from`, which defaults to the bucket's
    /// owner. If there is none, rebuilds the metadata from the topic descriptions, with `catalog_partitions`
    /// partitions for `__remote_log_metadata`.
    pub(super) async fn read(
        bucket: &Bucket,
        from: Option<TopicId>,
        descriptions: &[TopicDescription],
        catalog_partitions: i32,
    ) -> Result<Self, String> {
        let claims = read_claims(bucket).await?;
        let objects = bucket.list(&all_backups(bucket.prefix())).await?;
        let mut names_by_incarnation =
            incarnations(bucket.prefix(), objects.iter().map(|object| object.name.as_str()));
        if let Some(from) =
            from.filter(|from| !names_by_incarnation.contains_key(from) && claims.claim_of(*from).is_none())
        {
            return Err(format!("{bucket} has no backup {from}. Leave out --from to see the backups"));
        }
        let history = claims.history_of(from);
        let mut incarnations = history.incarnations().to_vec();
        let mut corruption = Vec::new();
        let mut chosen = None;
        for life in &incarnations {
            if chosen.is_none()
                && let Some(names) = names_by_incarnation.remove(life)
            {
                chosen = Self::read_metadata(bucket, *life, names, &mut corruption).await?;
            }
        }
        let mut chosen =
            chosen.or_else(|| Self::from_descriptions(descriptions, &incarnations, catalog_partitions));
        if from.is_none() {
            // Read the other backups too, because the operator must choose if one is of an unrelated cluster.
            let mut others = Vec::new();
            for (incarnation, names) in names_by_incarnation {
                let mut ignored = Vec::new();
                // Corruption in other backups is only reported if the owner's history has no usable backup.
                let corruption = if chosen.is_some() { &mut ignored } else { &mut corruption };
                others.extend(Self::read_metadata(bucket, incarnation, names, corruption).await?);
            }
            chosen = choose(chosen, others)?;
        }
        let chosen = chosen.ok_or_else(|| no_backup(bucket, &corruption))?;
        let id = chosen.incarnation;
        // The only backup is that of an earlier owner outside the current owner's history, which the operator
        // must request explicitly.
        if !incarnations.contains(&id) && claims.claim_of(id).is_some() {
            return Err(format!("the bucket's owner has no backup. For an earlier cluster, add --from {id}"));
        }
        incarnations.push(id);
        let mut backup = Self { history, incarnations, corruption, ..chosen };
        backup.read_parts_of_brokers(bucket).await?;
        Ok(backup)
    }

    /// Returns the newest intact metadata of one incarnation. The metadata is stored twice, so corrupt
    /// objects are only added to `corruption` if neither copy of the newest metadata is intact.
    async fn read_metadata(
        bucket: &Bucket,
        incarnation: TopicId,
        names: Vec<BackupObjectName>,
        corruption: &mut Vec<String>,
    ) -> Result<Option<Self>, String> {
        let mut problems = Vec::new();
        let objects = BackupObjects { bucket, incarnation, names: &[] };
        for (name, is_newest) in metadata_candidates(&names) {
            let path = objects.path(name);
            let decode = |entries: Vec<Bytes>| {
                Self::decode(incarnation, &entries).map_err(|why| format!("{path} is corrupt: {why}"))
            };
            let entries = objects.get(name, ENTRIES).await?;
            match entries
                .unwrap_or_else(|| Err(format!("{path} was deleted after the listing")))
                .and_then(decode)
            {
                Ok(backup) => {
                    if !is_newest {
                        corruption.append(&mut problems);
                        corruption
                            .push(format!("topics, configs and ACLs fall back to {}", format_time(name.at)));
                    }
                    return Ok(Some(Self { names, source: Some(name), valid_until: name.at, ..backup }));
                }
                Err(why) => problems.push(why),
            }
        }
        corruption.append(&mut problems);
        Ok(None)
    }

    fn decode(incarnation: TopicId, entries: &[Bytes]) -> Result<Self, String> {
        let (cluster_id, image, settings) = contents::decode_metadata(entries)?;
        let catalog = image.topic(REMOTE_METADATA_TOPIC);
        if catalog.is_none_or(|topic| topic.id != incarnation || topic.partition_count() == 0) {
            return Err("it belongs to another backup".to_owned());
        }
        Ok(Self { incarnation, cluster_id, image, settings, ..Self::default() })
    }

    /// Builds a minimal backup from the newest topic description that one of `incarnations` has written.
    fn from_descriptions(
        descriptions: &[TopicDescription],
        incarnations: &[TopicId],
        catalog_partitions: i32,
    ) -> Option<Self> {
        let position_of = |description: &&TopicDescription| {
            topics::metadata_position(incarnations, description.incarnation, description.metadata_offset)
        };
        let newest = descriptions
            .iter()
            .filter(|description| position_of(description).is_some())
            .max_by_key(position_of)?;
        Some(Self {
            incarnation: newest.incarnation,
            cluster_id: newest.cluster_id.clone(),
            image: topics::first_image(newest, catalog_partitions),
            settings: Settings { inherited: newest.inherited.clone(), guards: newest.guards.clone() },
            ..Self::default()
        })
    }

    /// Reads the log start offsets, the guards, and the times at which brokers last confirmed that the
    /// metadata was unchanged.
    async fn read_parts_of_brokers(&mut self, bucket: &Bucket) -> Result<(), String> {
        let objects = BackupObjects { bucket, incarnation: self.incarnation, names: &self.names };
        let partitions = self.image.topics.iter().flat_map(|topic| topic.partitions.iter());
        let brokers: BTreeSet<_> = partitions.flat_map(|one| one.replicas.iter().copied()).collect();
        self.guards.push(self.settings.guards.clone());
        for section in BTreeSet::from_iter(self.names.iter().map(|name| name.section)) {
            let mut problems = Vec::new();
            let consequence = match section {
                BackupSection::Starts(_) => {
                    let newest = objects.newest(section, contents::decode_starts, &mut problems).await?;
                    for (id, remote) in newest.into_iter().flat_map(|(_, starts)| starts) {
                        contents::raise_log_starts(&mut self.starts, id, remote);
                    }
                    "Deleted records may return"
                }
                // Only brokers with replicas count, because others may have left the cluster long ago.
                BackupSection::Settings(broker) if brokers.contains(&broker) => {
                    let decode = |entries: &[Bytes]| Settings::decode(entries.first()?);
                    let newest = objects.newest(section, decode, &mut problems).await?;
                    self.guards.extend(newest.map(|(_, settings)| settings.guards));
                    "Its settings are not compared"
                }
                // This affects only a time in the restore's summary, so corruption is not reported.
                BackupSection::Valid(_) => {
                    if let Some((name, entries)) = objects.newest(section, ENTRIES, &mut problems).await?
                        && self.source.is_some_and(|source| entries.contains(&source.to_string().into()))
                    {
                        self.valid_until = self.valid_until.max(name.at);
                    }
                    continue;
                }
                _ => continue,
            };
            self.corruption.extend(problems.iter().map(|why| format!("{why}. {consequence}")));
        }
        Ok(())
    }

    /// True if one of the two clusters was restored from the other, or both from a third. The cluster id is
    /// not enough to tell, because an operator may give the same id to an empty cluster, so they must also
    /// share a topic id, which only a restore preserves.
    fn is_related_to(&self, other: &Self) -> bool {
        self.cluster_id == other.cluster_id
            && self.image.topics.iter().any(|topic| other.image.topic_by_id(topic.id).is_some())
    }
}

/// Returns the sorted objects of each backup that has metadata.
fn incarnations<'a>(
    prefix: &str,
    paths: impl Iterator<Item = &'a str>,
) -> BTreeMap<TopicId, Vec<BackupObjectName>> {
    let dir = all_backups(prefix);
    let parse = |path: &str| {
        let (incarnation, name) = path.strip_prefix(dir.as_str())?.split_once('/')?;
        Some((incarnation.parse::<TopicId>().ok()?, BackupObjectName::parse(name)?))
    };
    let mut incarnations: BTreeMap<TopicId, Vec<BackupObjectName>> = BTreeMap::new();
    for (incarnation, name) in paths.filter_map(parse) {
        incarnations.entry(incarnation).or_default().push(name);
    }
    incarnations.retain(|_, names| names.iter().any(|name| name.section.is_metadata()));
    incarnations.values_mut().for_each(|names| names.sort());
    incarnations
}

/// Returns the metadata objects in order of preference, each with a flag that tells whether it is the newest
/// of its part.
pub(super) fn metadata_candidates(names: &[BackupObjectName]) -> Vec<(BackupObjectName, bool)> {
    let is_newest =
        |name: &BackupObjectName| names.iter().all(|other| other.section != name.section || other <= name);
    let metadata = names.iter().filter(|name| name.section.is_metadata());
    let mut candidates: Vec<_> = metadata.map(|name| (*name, is_newest(name))).collect();
    candidates.sort_by_key(|(name, is_newest)| std::cmp::Reverse((*is_newest, name.epoch, name.at)));
    candidates
}

/// Returns the backup of the bucket's owner if all others belong to the same cluster, or the only backup if
/// the owner has none. Fails with a list of the backups if the operator must choose.
pub(super) fn choose(of_owner: Option<Backup>, mut others: Vec<Backup>) -> Result<Option<Backup>, String> {
    match &of_owner {
        Some(own) if others.iter().all(|other| other.is_related_to(own)) => return Ok(of_owner),
        None if others.len() <= 1 => return Ok(others.pop()),
        _ => {}
    }
    let mut lines = vec!["the bucket has backups of several clusters. Choose one:".to_owned()];
    for Backup { incarnation, cluster_id, image, names, .. } in of_owner.iter().chain(&others) {
        let topics = image.topics.len();
        let time = names.iter().map(|name| name.at).max().map_or_else(|| "never".to_owned(), format_time);
        lines.push(format!(
            "  --from {incarnation}   cluster {cluster_id}, {topics} topics, last written {time}"
        ));
    }
    Err(lines.join("\n"))
}

fn no_backup(bucket: &Bucket, corruption: &[String]) -> String {
    if corruption.is_empty() {
        format!("{bucket} has no backup. Check that ottla.remote.storage.url is that of the lost cluster")
    } else {
        format!("{bucket} has no intact backup:\n  {}\nPut an intact copy back", corruption.join("\n  "))
    }
}
