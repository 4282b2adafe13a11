//! Reconstructs the segments of a partition from a listing of the bucket and their manifests, without the
//! catalog.

mod chain;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use ottla_types::{Millis, Offset, TopicPartitionId};

pub use self::chain::RecoveredLog;
use crate::{
    FormatError, RemoteSegment, SegmentId,
    manifest::Manifest,
    names::{ObjectNames, parse_manifest_name},
    owner::History,
    record::NO_BROKER,
    require,
};

/// Suffix of the empty object that marks a segment as deleted.
pub const MARKER: &str = ".deleted";

/// The listed objects of one segment. Any of them may be missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentObjects {
    /// The full name of the objects, without the suffix.
    pub stem: String,
    /// The segment's base offset.
    pub base: Offset,
    /// The segment's id.
    pub id: SegmentId,
    /// Size of the batches in bytes.
    pub log: Option<u64>,
    /// Size of the indexes in bytes.
    pub indexes: Option<u64>,
    /// Size of the manifest in bytes.
    pub manifest: Option<u64>,
    /// The store's time at which the segment was marked as deleted.
    pub marked: Option<Millis>,
    /// The store's time of the last write to the batches, the indexes or the manifest.
    pub modified: Millis,
}

impl SegmentObjects {
    /// True if batches, indexes and manifest exist.
    pub fn is_complete(&self) -> bool {
        self.log.is_some() && self.indexes.is_some() && self.manifest.is_some()
    }

    /// Returns the names of the objects.
    pub fn names(&self) -> ObjectNames {
        ObjectNames::with_stem(&self.stem)
    }

    /// Returns a placeholder catalog entry for a corrupt segment that a restore leaves out. It is entered as
    /// an unfinished upload, so its objects are kept until the log start passes its base offset.
    pub fn discarded_placeholder(&self, topic: Arc<str>, partition: TopicPartitionId) -> RemoteSegment {
        RemoteSegment {
            id: self.id,
            topic,
            partition,
            offsets: self.base..self.base.saturating_add(1),
            max_timestamp: self.modified.0,
            size: 0,
            epochs: vec![(0, self.base)],
            has_no_aborts: true,
            custom: None,
            broker: NO_BROKER,
            started: self.modified,
        }
    }

    /// Checks that the objects are those that a manifest describes.
    fn check(&self, prefix: &str, manifest: &Manifest, segment: &RemoteSegment) -> Result<(), FormatError> {
        let names = ObjectNames::for_segment(prefix, segment)?;
        let is_own = names == self.names() && segment.id == self.id && segment.offsets.start == self.base;
        let directory = format!("-{}/{}/", segment.partition.topic, segment.partition.partition);
        require(is_own && self.stem.contains(&directory), "its manifest describes another segment")?;
        check_size(&names.log, self.log, manifest.stored_range(0..manifest.log_bytes()).end)?;
        check_size(&names.indexes, self.indexes, manifest.indexes_bytes())
    }
}

impl RemoteSegment {
    /// True if an operator has accepted the loss of the segment. No leader waits for its repair.
    pub fn is_discarded(&self) -> bool {
        self.broker == NO_BROKER && self.size == 0
    }
}

fn check_size(name: &str, listed: Option<u64>, expected: u64) -> Result<(), FormatError> {
    match listed {
        None => Err(FormatError(format!("{name} is missing"))),
        Some(size) if size == expected => Ok(()),
        Some(size) => Err(FormatError(format!("{name} has {size} bytes instead of {expected}"))),
    }
}

/// Groups the objects in a partition's directory by segment.
#[derive(Debug, Default)]
pub struct Listing(BTreeMap<String, SegmentObjects>);

impl Listing {
    /// Adds an object with its size in bytes and its modification time. Ignores objects that do not belong to
    /// a segment.
    pub fn add(&mut self, name: &str, size: u64, modified: Millis) {
        let Some((stem, _)) = name.rsplit_once('.') else { return };
        let names = ObjectNames::with_stem(stem);
        let Some((_, base, id)) = parse_manifest_name(&names.manifest) else { return };
        let is_marker = name.ends_with(MARKER);
        if !is_marker && name != names.log && name != names.indexes && name != names.manifest {
            return;
        }
        let new = || SegmentObjects { stem: stem.to_owned(), base, id, ..SegmentObjects::default() };
        let objects = self.0.entry(stem.to_owned()).or_insert_with(new);
        if is_marker {
            objects.marked = Some(modified);
            return;
        }
        objects.modified = objects.modified.max(modified);
        if name == names.log {
            objects.log = Some(size);
        } else if name == names.indexes {
            objects.indexes = Some(size);
        } else {
            objects.manifest = Some(size);
        }
    }

    /// Returns the segments, sorted by base offset.
    pub fn finish(self) -> Vec<SegmentObjects> {
        self.0.into_values().collect()
    }
}

/// Segments classified by their manifests. A segment that is marked as deleted and partly removed is in none
/// of the lists.
#[derive(Debug, Default)]
pub struct Scan {
    /// Intact segments of this cluster's history.
    pub intact: Vec<RemoteSegment>,
    /// Intact segments of this history that are marked as deleted.
    pub marked: Vec<RemoteSegment>,
    /// Segments that a cluster outside of this history has written.
    pub foreign: Vec<RemoteSegment>,
    /// Segments that cannot be read, each with a message that names the object.
    pub corrupt: Vec<(SegmentObjects, String)>,
    /// The store's time of the last upload whose manifest names no owner, as is the case for Kafka's uploads.
    pub last_unowned_copy: Option<Millis>,
}

impl Scan {
    /// Adds a segment, given the bytes of its manifest. `prefix` is that of the bucket.
    pub fn add(&mut self, prefix: &str, history: &History, objects: &SegmentObjects, json: &[u8]) {
        let added = Manifest::decode(json).and_then(|manifest| {
            let segment = manifest.segment()?;
            if manifest.generation().is_none() {
                self.last_unowned_copy = self.last_unowned_copy.max(Some(objects.modified));
            }
            if !history.admits(manifest.generation()) {
                self.foreign.push(segment);
                return Ok(());
            }
            objects.check(prefix, &manifest, &segment)?;
            let list = if objects.marked.is_some() { &mut self.marked } else { &mut self.intact };
            list.push(segment);
            Ok(())
        });
        if let Err(why) = added {
            self.add_corrupt(objects, &why.0);
        }
    }

    /// Adds a segment that cannot be read, unless it is marked as deleted.
    pub fn add_corrupt(&mut self, objects: &SegmentObjects, why: &str) {
        if objects.marked.is_none() {
            let text = format!("the segment of {} is corrupt: {why}", objects.names().manifest);
            self.corrupt.push((objects.clone(), text));
        }
    }

    /// Advances `log_start` past the segments at the start of the log that are marked as deleted. Failed
    /// uploads are marked too, so the result never passes a record of an intact segment.
    pub fn start_after_marked(&self, log_start: Offset) -> Offset {
        let live = self.intact.iter().filter(|segment| segment.offsets.end > log_start);
        let limit = live.map(|segment| segment.offsets.start).min().unwrap_or(Offset::MAX);
        let mut marked: Vec<_> = self.marked.iter().map(|segment| &segment.offsets).collect();
        marked.sort_by_key(|offsets| offsets.start);
        let mut start = log_start;
        for offsets in marked {
            if offsets.start <= start {
                start = start.max(offsets.end.min(limit));
            }
        }
        start
    }
}
