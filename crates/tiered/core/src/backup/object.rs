//! The names and the format of the objects in which brokers back up the cluster's state, such as its metadata
//! and committed offsets, so that a lost cluster can be restored from the bucket.
//!
//! The state is divided into *sections* ([`BackupSection`]), each with its own objects. Once per backup
//! interval, in a *round*, each broker writes those of its sections that have changed.
//!
//! An object is never overwritten. Each write creates a new one, and the object with the greatest name is the
//! current one for its section, so a delayed write cannot replace newer data.
//!
//! An object consists of a version byte, length-prefixed entries, and a checksum. Lengths and the checksum
//! are four-byte big-endian numbers. The checksum is the CRC-32C of the name, followed by all preceding
//! bytes.

use std::fmt;

use bytes::{Buf as _, BufMut as _, Bytes};
use ottla_types::{LeaderEpoch, Millis, NodeId, TopicId};

use crate::format;

/// Maximum size of an object in bytes. A larger one is neither written nor read.
pub const MAX_OBJECT_BYTES: u64 = 1 << 30;

const VERSION: u8 = 1;

/// A section of a backup. It has one writer at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BackupSection {
    /// The cluster's metadata, written by the leader of `__remote_log_metadata-0`.
    Metadata,
    /// A second copy of the metadata, in case the first is corrupt.
    MetadataCopy,
    /// The committed offsets of the groups in one partition of `__consumer_offsets`, written by its leader.
    Offsets(i32),
    /// The last stable offsets of the compacted partitions that a broker leads. Kafka Connect keeps its
    /// source offsets in such partitions, and a restore needs these earlier log ends to rewind source
    /// connectors, as it rewinds groups.
    Sources(NodeId),
    /// The log end offsets of the partitions that a broker leads, with the names of the `Offsets` and
    /// `Sources` objects that were written before them. Whatever applications had produced to these
    /// partitions at those committed offsets lies before these ends, so a restore can choose committed
    /// offsets whose output it has.
    Ends(NodeId),
    /// The log starts that a broker has seen as a leader.
    Starts(NodeId),
    /// The settings of a broker.
    Settings(NodeId),
    /// The names of a broker's objects that were still up to date in its last round. An unchanged section is
    /// not written again, so the time in an object's name does not tell this.
    Valid(NodeId),
}

impl BackupSection {
    /// True if the section has the cluster's metadata.
    pub fn is_metadata(self) -> bool {
        matches!(self, Self::Metadata | Self::MetadataCopy)
    }
}

/// Name of an object within its backup. Newer objects of a section have greater names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupObjectName {
    /// The section that the object belongs to.
    pub section: BackupSection,
    /// Leader epoch of the writer. 0 for sections that belong to one broker.
    pub epoch: LeaderEpoch,
    /// Wall clock before the contents were collected.
    pub at: Millis,
}

impl fmt::Display for BackupObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.section {
            BackupSection::Metadata => write!(f, "metadata"),
            BackupSection::MetadataCopy => write!(f, "metadata-copy"),
            BackupSection::Offsets(shard) => write!(f, "offsets-{shard}"),
            BackupSection::Sources(node) => write!(f, "sources-{node}"),
            BackupSection::Ends(node) => write!(f, "ends-{node}"),
            BackupSection::Starts(node) => write!(f, "starts-{node}"),
            BackupSection::Settings(node) => write!(f, "settings-{node}"),
            BackupSection::Valid(node) => write!(f, "valid-{node}"),
        }?;
        write!(f, ".{}.{}", self.epoch, self.at.0)
    }
}

impl BackupObjectName {
    /// Parses a name. `None` for other objects.
    pub fn parse(text: &str) -> Option<Self> {
        let (section, rest) = text.split_once('.')?;
        let (epoch, at) = rest.split_once('.')?;
        let section = match section.split_once('-') {
            None => BackupSection::Metadata,
            Some(("metadata", "copy")) => BackupSection::MetadataCopy,
            Some(("offsets", shard)) => BackupSection::Offsets(shard.parse().ok()?),
            Some(("sources", node)) => BackupSection::Sources(node.parse().ok()?),
            Some(("ends", node)) => BackupSection::Ends(node.parse().ok()?),
            Some(("starts", node)) => BackupSection::Starts(node.parse().ok()?),
            Some(("settings", node)) => BackupSection::Settings(node.parse().ok()?),
            Some(("valid", node)) => BackupSection::Valid(node.parse().ok()?),
            Some(_) => return None,
        };
        let name = Self { section, epoch: epoch.parse().ok()?, at: Millis(at.parse().ok()?) };
        (name.to_string() == text).then_some(name)
    }

    /// Encodes these entries as the contents of the object.
    pub fn encode(&self, entries: &[Bytes]) -> Result<Bytes, String> {
        let size = 5 + entries.iter().map(|entry| 4 + entry.len()).sum::<usize>();
        if size as u64 > MAX_OBJECT_BYTES {
            return Err(format!("{self} would have {size} bytes, and the limit is {MAX_OBJECT_BYTES}"));
        }
        let mut object: Vec<u8> = Vec::with_capacity(size);
        object.put_u8(VERSION);
        for entry in entries {
            object.put_u32(entry.len() as u32);
            object.put_slice(entry);
        }
        let checksum = self.checksum(&object);
        object.put_u32(checksum);
        Ok(object.into())
    }

    /// Checks the format version of the object at `path`.
    ///
    /// # Errors
    /// A message with the remedy, if the format is newer than this release supports. A corrupt object is not
    /// an error here.
    pub fn check_format(&self, path: &str, object: &[u8]) -> Result<(), String> {
        let Some((body @ [version, ..], checksum)) = object.split_last_chunk() else { return Ok(()) };
        // A higher version counts only with a valid checksum, because corruption may have changed its byte.
        let is_newer = *version > VERSION && u32::from_be_bytes(*checksum) == self.checksum(body);
        if is_newer { format::check(path, (*version).into(), VERSION.into()) } else { Ok(()) }
    }

    /// Returns the entries of an object, or describes how it is corrupt. Call
    /// [`check_format`](Self::check_format) first.
    pub fn decode(&self, mut object: Bytes) -> Result<Vec<Bytes>, String> {
        let end = object.len().checked_sub(4).filter(|end| *end > 0).ok_or("it is too short")?;
        let checksum = object.split_off(end).get_u32();
        if checksum != self.checksum(&object) {
            return Err("its checksum is wrong".into());
        }
        let version = object.get_u8();
        if version != VERSION {
            return Err(format!("it has the unknown format {version}"));
        }
        let mut entries = Vec::new();
        while !object.is_empty() {
            let length = object.try_get_u32().ok().map(|length| length as usize);
            let length = length.filter(|length| *length <= object.len()).ok_or("an entry is truncated")?;
            entries.push(object.split_to(length));
        }
        Ok(entries)
    }

    fn checksum(&self, bytes: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(self.to_string().as_bytes()), bytes)
    }
}

/// Returns the name prefix of all backups, with a trailing slash.
pub fn all_backups(prefix: &str) -> String {
    format!("{prefix}ottla-backup/")
}

/// Returns the name prefix of one backup's objects, with a trailing slash. Each format or restore of a
/// cluster begins a separate backup, named by `incarnation`, the topic id of the cluster's
/// `__remote_log_metadata`.
pub fn one_backup(prefix: &str, incarnation: TopicId) -> String {
    format!("{}{incarnation}/", all_backups(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: BackupObjectName =
        BackupObjectName { section: BackupSection::Offsets(7), epoch: 3, at: Millis(1000) };

    #[test]
    fn parses_only_its_own_names() {
        assert_eq!(NAME.to_string(), "offsets-7.3.1000");
        for section in [
            BackupSection::Metadata,
            BackupSection::MetadataCopy,
            BackupSection::Offsets(7),
            BackupSection::Starts(1),
            BackupSection::Valid(2),
        ] {
            let name = BackupObjectName { section, ..NAME };
            assert_eq!(BackupObjectName::parse(&name.to_string()), Some(name));
        }
        for other in ["notes.3.1000", "metadata.3.1000#1", "offsets-07.3.1000", "metadata.3", ""] {
            assert_eq!(BackupObjectName::parse(other), None, "{other}");
        }
    }

    #[test]
    fn prefers_new_leader_when_old_one_writes_later() {
        assert!(
            BackupObjectName { epoch: 10, ..NAME } > BackupObjectName { epoch: 9, at: Millis(9000), ..NAME }
        );
    }

    #[test]
    fn refuses_object_when_changed_truncated_or_renamed() {
        let entries = [Bytes::from_static(b"one"), Bytes::new()];
        let object = NAME.encode(&entries).expect("is small");
        assert_eq!(object[..12], *b"\x01\0\0\0\x03one\0\0\0\0");
        assert_eq!(NAME.decode(object.clone()), Ok(entries.to_vec()));
        for at in 0..object.len() {
            let mut changed = object.to_vec();
            changed[at] ^= 1;
            assert!(NAME.decode(changed.into()).is_err(), "byte {at}");
            assert!(NAME.decode(object.slice(..at)).is_err(), "length {at}");
            assert_eq!(NAME.check_format("", &[b"\x03", &object[1..=at]].concat()), Ok(()), "length {at}");
        }
        assert!(BackupObjectName { epoch: 4, ..NAME }.decode(object).is_err());
    }

    #[test]
    fn names_the_problem_when_only_the_checksum_fits() {
        let object = |body: &[u8]| [body, &NAME.checksum(body).to_be_bytes()[..]].concat();
        assert!(NAME.check_format("it", &object(b"\x02")).is_err_and(|why| why.contains("it has format 2")));
        assert!(NAME.decode(object(b"\x02").into()).is_err());
        assert!(
            NAME.decode(object(b"\x01\xff\xff\xff\xff").into()).is_err_and(|why| why.contains("truncated"))
        );
    }
}
