//! Chooses a backup in the bucket, and reads it.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use ottla_bucket::Bucket;
use ottla_groups::Record;
use ottla_metadata::Image;
use ottla_types::{Millis, OFFSETS_TOPIC, REMOTE_METADATA_TOPIC, TopicId};

use super::{Listing, PARALLEL_READS, show_time};
use crate::{
    contents::{self, Starts},
    object::{MAX_OBJECT_BYTES, Name, Part, all_backups, one_backup},
};

/// The newest object of each part of a backup.
type Newest = BTreeMap<Part, Name>;

/// The state of one incarnation of a cluster.
#[derive(Debug, Default)]
pub(super) struct Backup {
    pub(super) incarnation: TopicId,
    pub(super) cluster_id: String,
    pub(super) image: Image,
    /// Committed offsets.
    pub(super) offsets: Vec<Record>,
    pub(super) starts: Starts,
    /// Wall clock up to which each part is known to have all changes.
    pub(super) valid_until: BTreeMap<Part, Millis>,
    /// Wall clock of the last round of any broker.
    pub(super) last_round: Millis,
}

impl Backup {
    /// Reads the backup `from`, or else the one that [`choose`] returns. Adds damaged objects to `damage`.
    pub(super) async fn read(
        bucket: &Bucket,
        listing: &Listing,
        from: Option<TopicId>,
        damage: &mut Vec<String>,
    ) -> Result<Self, String> {
        let incarnations = incarnations(bucket.prefix(), listing);
        if let Some(from) = from.filter(|from| !incarnations.contains_key(from)) {
            return Err(format!("{bucket} has no backup {from}. Leave out --from to see the backups"));
        }
        let mut all = Vec::new();
        for (incarnation, newest) in
            incarnations.iter().filter(|(incarnation, _)| from.is_none_or(|from| from == **incarnation))
        {
            all.push(Self::read_metadata(bucket, *incarnation, newest).await?);
        }
        if all.is_empty() {
            return Err(format!(
                "{bucket} has no backup. Check that ottla.remote.storage.url is that of the lost cluster"
            ));
        }
        let mut backup = choose(all)?;
        let newest = &incarnations[&backup.incarnation];
        backup.read_rest(bucket, newest, damage).await?;
        Ok(backup)
    }

    async fn read_metadata(bucket: &Bucket, incarnation: TopicId, newest: &Newest) -> Result<Self, String> {
        let name = newest[&Part::Metadata];
        let (path, entries) = get(bucket, incarnation, name).await?;
        let decoded =
            entries.and_then(|entries| contents::decode_metadata(&entries)).and_then(|(id, image)| {
                let own = image.topic(REMOTE_METADATA_TOPIC);
                let is_own = own.is_some_and(|topic| topic.id == incarnation && topic.partition_count() > 0);
                if is_own { Ok((id, image)) } else { Err("it belongs to another backup".to_owned()) }
            });
        let (cluster_id, image) = decoded.map_err(|why| {
            format!(
                "cannot use {path}: {why}. Get an intact copy of it, or choose another backup with --from"
            )
        })?;
        let valid_until = BTreeMap::from([(Part::Metadata, name.at)]);
        let last_round = newest.values().map(|name| name.at).fold(name.at, Millis::max);
        Ok(Self { incarnation, cluster_id, image, valid_until, last_round, ..Self::default() })
    }

    async fn read_rest(
        &mut self,
        bucket: &Bucket,
        newest: &Newest,
        damage: &mut Vec<String>,
    ) -> Result<(), String> {
        let incarnation = self.incarnation;
        let rest = newest.values().copied().filter(|name| name.part != Part::Metadata);
        let read = |name: Name| async move { (name, get(bucket, incarnation, name).await) };
        // The order of the names matters: `Part::Valid` comes after the parts that it names.
        let mut objects = stream::iter(rest).map(read).buffered(PARALLEL_READS);
        while let Some((name, object)) = objects.next().await {
            let (path, entries) = object?;
            if let Err(why) = entries.and_then(|entries| self.add(name, &entries, newest)) {
                damage.push(format!("{path} is damaged: {why}"));
            }
        }
        Ok(())
    }

    fn add(&mut self, name: Name, entries: &[Bytes], newest: &Newest) -> Result<(), String> {
        match name.part {
            Part::Metadata => {}
            // A restore has no place for offsets that are newer than their topic's metadata.
            Part::Offsets(_) if self.image.topic(OFFSETS_TOPIC).is_none() => {}
            Part::Offsets(_) => self.offsets.extend(contents::decode_offsets(entries)?),
            Part::Starts(_) => {
                for (id, remote) in contents::decode_starts(entries)? {
                    contents::raise(&mut self.starts, id, remote);
                }
            }
            Part::Valid(_) => {
                let named = entries.iter().filter_map(|entry| Name::parse(std::str::from_utf8(entry).ok()?));
                for valid in named.filter(|valid| newest.get(&valid.part) == Some(valid)) {
                    self.valid_until.entry(valid.part).and_modify(|until| *until = name.at.max(*until));
                }
            }
        }
        self.valid_until.insert(name.part, name.at);
        Ok(())
    }

    /// True if one of the two was restored from the other, or both from a third. Only a restore keeps topic
    /// ids. An operator may give the same cluster id to an empty cluster.
    fn is_related_to(&self, other: &Self) -> bool {
        self.cluster_id == other.cluster_id
            && self.image.topics.iter().any(|topic| other.image.topic_by_id(topic.id).is_some())
    }
}

/// Returns the backups that have metadata.
pub(super) fn incarnations(prefix: &str, listing: &Listing) -> BTreeMap<TopicId, Newest> {
    let dir = all_backups(prefix);
    let parse = |path: &String| {
        let (incarnation, name) = path.strip_prefix(dir.as_str())?.split_once('/')?;
        Some((incarnation.parse::<TopicId>().ok()?, Name::parse(name)?))
    };
    let mut incarnations: BTreeMap<TopicId, Newest> = BTreeMap::new();
    for (incarnation, name) in listing.keys().filter_map(parse) {
        let newest = incarnations.entry(incarnation).or_default().entry(name.part).or_insert(name);
        *newest = name.max(*newest);
    }
    incarnations.retain(|_, newest| newest.contains_key(&Part::Metadata));
    incarnations
}

/// Returns the newest backup, if all others are of the same cluster. `all` is not empty.
pub(super) fn choose(mut all: Vec<Backup>) -> Result<Backup, String> {
    all.sort_by_key(|backup| std::cmp::Reverse(backup.last_round));
    if all[1..].iter().all(|older| older.is_related_to(&all[0])) {
        return Ok(all.swap_remove(0));
    }
    let mut lines = vec!["the bucket has backups of several clusters. Choose one:".to_owned()];
    for Backup { incarnation, cluster_id, image, last_round, .. } in &all {
        let topics = image.topics.len();
        let time = show_time(*last_round);
        lines.push(format!(
            "  --from {incarnation}   cluster {cluster_id}, {topics} topics, last written {time}"
        ));
    }
    Err(lines.join("\n"))
}

/// Returns the whole name of an object, and its entries or its damage. Fails if the bucket fails.
async fn get(
    bucket: &Bucket,
    incarnation: TopicId,
    name: Name,
) -> Result<(String, Result<Vec<Bytes>, String>), String> {
    let path = format!("{}{name}", one_backup(bucket.prefix(), incarnation));
    let object = super::segments::get(bucket, &path, MAX_OBJECT_BYTES).await?;
    Ok((path, name.decode(object)))
}
