//! Names of files and directories, which follow Kafka's conventions, and the keys of the RocksDB store.

use ottla_types::{Offset, TopicPartition, is_topic_name};

/// Kafka's marker file of a clean shutdown.
pub(crate) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
/// Directory of the store, named like an unused partition of the metadata topic so that a Kafka broker can
/// use the log directory later. Kafka refuses to start if a directory is not named like a partition, and it
/// opens all partitions except those of the metadata topic.
pub(crate) const STORE: &str = "__cluster_metadata-2147483647";
/// New name for a corrupt store. Kafka does not load directories that end in `-stray`.
pub(crate) fn corrupt_store(wall: i64) -> String {
    format!("{STORE}.damaged-{wall}-stray")
}

/// The write-ahead journal of a log directory. Kafka ignores plain files there.
pub(crate) const JOURNAL: &str = "ottla-journal";
/// The file in a log's directory that says which entries of the journal belong to the log.
pub(crate) const JOURNAL_KEY: &str = "ottla-journal.key";

pub(crate) const LOCK: &str = ".lock";
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
pub(crate) const LOG_STARTS: &str = "log-start-offset-checkpoint";
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
pub(crate) const CLEANED: &str = "cleaner-offset-checkpoint";
pub(crate) const EPOCHS: &str = "leader-epoch-checkpoint";
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";

/// Returns the name of the log file of the segment that begins at `base`.
pub(crate) fn segment(base: Offset) -> String {
    format!("{base:020}.log")
}

/// Splits `00000000000000000042.log` into 42 and `log`.
pub(crate) fn parse_segment(name: &str) -> Option<(Offset, &str)> {
    let (digits, kind) = name.split_once('.')?;
    if digits.len() != 20 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    Some((digits.parse().ok()?, kind))
}

/// Parses the name of a partition's directory, such as `orders-3`.
pub(crate) fn parse_partition(name: &str) -> Option<TopicPartition> {
    let (topic, partition) = name.rsplit_once('-')?;
    let digits = !partition.is_empty() && partition.bytes().all(|b| b.is_ascii_digit());
    if !digits || !is_topic_name(topic) {
        return None;
    }
    Some(TopicPartition::new(topic, partition.parse().ok()?))
}

/// Suffix of the directories of removed logs.
pub(crate) const DELETED: &str = "-delete";

/// Reason to rename the directory of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetiredDirKind {
    /// The log will be deleted.
    Delete,
    /// The files may be the only copy of their records, and are kept for the operator.
    Stray,
}

/// Returns Kafka's name for the directory of a future log: a copy that will replace the partition's log in
/// another log directory.
pub(crate) fn future(partition: &TopicPartition, unique: u128) -> String {
    format!("{partition}.{unique:032x}-future")
}

/// Parses the name of a future log's directory.
pub(crate) fn parse_future(name: &str) -> Option<TopicPartition> {
    parse_renamed(name, "-future")
}

/// Parses the name of a removed log's directory. The topic name may be shortened.
pub(crate) fn parse_deleted(name: &str) -> Option<TopicPartition> {
    parse_renamed(name, DELETED)
}

/// True if this is the name of a stray directory of the partition. The unique part of such a name begins with
/// the first 48 bits of its topic's id.
pub(crate) fn is_stray_of(name: &str, partition: &TopicPartition, topic_id: u128) -> bool {
    let digits = name.strip_suffix("-stray").and_then(|rest| rest.rsplit('.').next());
    let unique = digits.and_then(|digits| u128::from_str_radix(digits, 16).ok());
    unique.is_some_and(|suffix_number| {
        (suffix_number ^ topic_id).leading_zeros() >= 48
            && retired_dir(partition, suffix_number, RetiredDirKind::Stray) == name
    })
}

/// Parses names such as `orders-3.<32 hexadecimal digits>-future`.
fn parse_renamed(name: &str, ending: &str) -> Option<TopicPartition> {
    let (partition, unique) = name.strip_suffix(ending)?.rsplit_once('.')?;
    if unique.len() != 32 || !unique.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    parse_partition(partition).filter(|parsed| parsed.to_string() == partition)
}

/// Returns the new name of a directory that is no longer a log, with one of Kafka's suffixes. A long topic
/// name is shortened, because file names have at most 255 bytes.
pub(crate) fn retired_dir(partition: &TopicPartition, unique: u128, why: RetiredDirKind) -> String {
    let ending = match why {
        RetiredDirKind::Delete => DELETED,
        RetiredDirKind::Stray => "-stray",
    };
    let suffix = format!("-{}.{unique:032x}{ending}", partition.partition);
    let mut name = partition.topic.to_string();
    name.truncate(255 - suffix.len());
    name + &suffix
}

/// Returns the name of Kafka's snapshot of the producers before `offset`.
pub(crate) fn kafka_snapshot(offset: Offset) -> String {
    format!("{offset:020}.snapshot")
}

/// Key of the entry about the log directory itself, which records whether it was shut down cleanly.
pub(crate) const DIR_KEY: &[u8] = b"d";

/// Key of the copy of the journal's header.
pub(crate) const JOURNAL_HEADER_KEY: &[u8] = b"j";

/// Key of the entry that records that the journal's entries with this nonce could not be replayed.
pub(crate) fn unreplayed_key(nonce: u64) -> Vec<u8> {
    [b"k".as_slice(), &nonce.to_be_bytes()].concat()
}

/// Key of the scrub's progress.
pub(crate) const SCRUB_KEY: &[u8] = b"r";

/// First key of the aborted transactions, which come after all other keys.
pub(crate) const ABORTED: &[u8] = b"z";

/// Key of an aborted transaction whose marker has this offset.
pub(crate) fn aborted_key(partition: &TopicPartition, marker: Offset) -> Vec<u8> {
    key(ABORTED[0], partition, &marker.to_be_bytes())
}

/// Builds a key from a byte for its kind, the partition's name with a two-byte length, and `rest`.
fn key(family: u8, partition: &TopicPartition, rest: &[u8]) -> Vec<u8> {
    let name = partition.to_string();
    let mut key = Vec::with_capacity(3 + name.len() + rest.len());
    key.push(family);
    key.extend_from_slice(&u16::try_from(name.len()).expect("a directory's name is short").to_be_bytes());
    key.extend_from_slice(name.as_bytes());
    key.extend_from_slice(rest);
    key
}

/// Range of the keys of all checkpoints.
pub(crate) const CHECKPOINTS: std::ops::Range<&[u8]> = b"c"..b"d";

/// Range of the keys of all losses.
pub(crate) const LOSSES: std::ops::Range<&[u8]> = b"x"..b"y";

/// Key of the entry that records that a log has lost records.
pub(crate) fn loss_key(partition: &TopicPartition) -> Vec<u8> {
    key(b'x', partition, &[])
}

/// Returns the partition in the key of a checkpoint or a loss.
pub(crate) fn parse_key(key: &[u8]) -> Option<TopicPartition> {
    parse_partition(std::str::from_utf8(key.get(3..)?).ok()?)
}

/// Key of a log's checkpoint.
pub(crate) fn checkpoint_key(partition: &TopicPartition) -> Vec<u8> {
    key(b'c', partition, &[])
}

/// Key of a log's start offset.
pub(crate) fn log_start_key(partition: &TopicPartition) -> Vec<u8> {
    key(b'l', partition, &[])
}

/// Slot of a log's latest producer snapshot.
pub(crate) const LATEST_SLOT: u8 = 0;
/// Slot of the latest producer snapshot whose batches are all synced.
pub(crate) const SYNCED_SLOT: u8 = 1;

/// Key of the producer snapshot in [`LATEST_SLOT`] or [`SYNCED_SLOT`].
pub(crate) fn snapshot_key(partition: &TopicPartition, slot: u8) -> Vec<u8> {
    key(b'p', partition, &[slot])
}

/// Key of a sealed segment's index.
pub(crate) fn sealed_key(partition: &TopicPartition, base: Offset) -> Vec<u8> {
    key(b's', partition, &base.to_be_bytes())
}

/// Key of one chunk of the active segment's index.
pub(crate) fn chunk_key(partition: &TopicPartition, base: Offset, chunk: u32) -> Vec<u8> {
    let mut rest = base.to_be_bytes().to_vec();
    rest.extend_from_slice(&chunk.to_be_bytes());
    key(b'a', partition, &rest)
}

/// Range of all keys of a log in one key family: `s` for sealed indexes, `a` for chunks of the active one,
/// `z` for aborted transactions.
pub(crate) fn key_range(family: u8, partition: &TopicPartition) -> (Vec<u8>, Vec<u8>) {
    (key(family, partition, &[]), key(family, partition, &[0xff; 13]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_and_parses_kafkas_names() {
        assert_eq!(segment(42), "00000000000000000042.log");
        assert_eq!(parse_segment("00000000000000000042.log"), Some((42, "log")));
        assert_eq!(parse_segment("00000000000000000042.log.deleted"), Some((42, "log.deleted")));
        assert_eq!(parse_segment("42.log"), None);
        assert_eq!(parse_partition("a-b-3"), Some(TopicPartition::new("a-b", 3)));
        for bad in ["a-b", "-3", "a-", "a-3.x-delete", "a-99999999999", ".ottla-index", "lost+found"] {
            assert_eq!(parse_partition(bad), None, "{bad}");
        }
        let long = TopicPartition::new("x".repeat(249), 0);
        for why in [RetiredDirKind::Delete, RetiredDirKind::Stray] {
            let name = retired_dir(&long, 1, why);
            assert_eq!(name.len(), 255);
            assert_eq!(parse_partition(&name), None, "must not parse as a partition");
            assert_eq!(parse_deleted(&name).is_some(), why == RetiredDirKind::Delete);
        }
        let name = retired_dir(&TopicPartition::new("a-b", 3), 1, RetiredDirKind::Stray);
        let future = future(&TopicPartition::new("a.b-c", 3), 1);
        assert_eq!(future, "a.b-c-3.00000000000000000000000000000001-future");
        assert_eq!(
            (parse_future(&future), parse_partition(&future)),
            (Some(TopicPartition::new("a.b-c", 3)), None)
        );
        for bad in
            ["a-3-future", "a-3.1-future", "a-03.00000000000000000000000000000001-future", name.as_str()]
        {
            assert_eq!(parse_future(bad), None, "{bad}");
        }
        assert_eq!(name, "a-b-3.00000000000000000000000000000001-stray");
        for bad in ["backup-delete", "a-3-delete", "a-3.1-delete", future.as_str()] {
            assert_eq!(parse_deleted(bad), None, "{bad}");
        }
    }

    #[test]
    fn sorts_keys_by_log_segment_and_chunk() {
        let a = TopicPartition::new("t", 1);
        let b = TopicPartition::new("t", 11);
        let (from, to) = key_range(b'a', &a);
        for key in [chunk_key(&a, 0, 0), chunk_key(&a, i64::MAX, u32::MAX)] {
            assert!(from <= key && key < to);
        }
        let other = chunk_key(&b, 0, 0);
        assert!(other < from || other >= to);
        assert!(chunk_key(&a, 5, 300) < chunk_key(&a, 6, 0));
    }
}
