//! Kafka's small text files: offset checkpoints, `leader-epoch-checkpoint` and `partition.metadata`.

use std::{fmt::Write as _, fs, io, path::Path};

use ottla_types::{LeaderEpoch, Offset, TopicId, TopicPartition};

use crate::error::{Operation, StorageError};

/// Reads a file as text, or returns `None` if it does not exist. Invalid UTF-8 is replaced, so that it is the
/// parser that reports the corruption.
pub(crate) fn read_optional(path: &Path) -> Result<Option<String>, StorageError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(StorageError::io(Operation::Read, path)(e)),
    }
}

/// Replaces a file atomically, by writing a new one and renaming it. Readers see either the old or the new
/// text. With `sync`, this also holds after a power failure.
pub(crate) fn replace(path: &Path, bytes: &[u8], sync: bool) -> Result<(), StorageError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    fs::write(temporary, bytes).map_err(StorageError::io("write", temporary))?;
    if sync {
        sync_path(temporary)?;
    }
    fs::rename(temporary, path).map_err(StorageError::io("rename", temporary))?;
    if sync && let Some(parent) = path.parent() {
        sync_path(parent)?;
    }
    Ok(())
}

/// Calls [`replace`], and syncs the file and its directory.
pub(crate) fn replace_synced(path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    replace(path, bytes, true)
}

/// Calls [`replace`] without a sync, for files that may be lost in a power failure.
pub(crate) fn replace_unsynced(path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    replace(path, bytes, false)
}

/// Syncs a file or a directory.
pub(crate) fn sync_path(path: &Path) -> Result<(), StorageError> {
    fs::File::open(path).and_then(|file| file.sync_all()).map_err(StorageError::io(Operation::Sync, path))
}

/// Syncs the data of a file if it exists.
pub(crate) fn sync_data_if_there(path: &Path) -> Result<(), StorageError> {
    match fs::File::open(path).and_then(|file| file.sync_data()) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(StorageError::io(Operation::Sync, path)(e)),
        _ => Ok(()),
    }
}

/// Formats `recovery-point-offset-checkpoint` and similar files: version, count, then `topic partition
/// offset` lines.
pub(crate) fn offsets_text<'a>(
    entries: impl ExactSizeIterator<Item = (&'a TopicPartition, Offset)>,
) -> String {
    let mut text = format!("0\n{}\n", entries.len());
    for (partition, offset) in entries {
        writeln!(text, "{} {} {offset}", partition.topic, partition.partition)
            .expect("writing to a string cannot fail");
    }
    text
}

/// Parses the text of [`offsets_text`]. Returns `None` if any line is malformed.
pub(crate) fn parse_offsets(text: &str) -> Option<Vec<(TopicPartition, Offset)>> {
    let lines = body(text)?;
    lines
        .map(|line| {
            let mut words = line.split(' ');
            let partition = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
            Some((partition, words.next()?.parse().ok()?))
        })
        .collect()
}

/// Formats `leader-epoch-checkpoint`: version, count, then `epoch start-offset` lines.
pub(crate) fn epochs_text(epochs: &[(LeaderEpoch, Offset)]) -> String {
    let mut text = format!("0\n{}\n", epochs.len());
    for (epoch, start) in epochs {
        writeln!(text, "{epoch} {start}").expect("writing to a string cannot fail");
    }
    text
}

/// Parses the text of [`epochs_text`]. Returns `None` if it is malformed or an epoch or offset goes down.
pub(crate) fn parse_epochs(text: &str) -> Option<Vec<(LeaderEpoch, Offset)>> {
    let epochs: Vec<(LeaderEpoch, Offset)> = body(text)?
        .map(|line| {
            let (epoch, start) = line.split_once(' ')?;
            Some((epoch.parse().ok()?, start.parse().ok()?))
        })
        .collect::<Option<_>>()?;
    epochs.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1).then_some(epochs)
}

/// Returns the lines after version and count, or `None` if their number differs from the count.
fn body(text: &str) -> Option<impl Iterator<Item = &str>> {
    let mut lines = text.lines();
    if lines.next()? != "0" {
        return None;
    }
    let count: usize = lines.next()?.parse().ok()?;
    (lines.clone().count() == count).then_some(lines)
}

/// Formats `partition.metadata` (KIP-516).
pub(crate) fn partition_metadata_text(id: TopicId) -> String {
    format!("version: 0\ntopic_id: {id}")
}

/// Parses the topic id in `partition.metadata`. Returns `None` if the text has no valid id.
#[must_use]
pub fn parse_partition_metadata(text: &str) -> Option<TopicId> {
    text.lines().find_map(|line| line.strip_prefix("topic_id:")).and_then(|id| id.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_texts_it_formats() {
        let entries = [(TopicPartition::new("a.b", 0), 5), (TopicPartition::new("c", 12), 0)];
        let text = offsets_text(entries.iter().map(|(partition, offset)| (partition, *offset)));
        assert_eq!(text, "0\n2\na.b 0 5\nc 12 0\n");
        assert_eq!(parse_offsets(&text), Some(entries.to_vec()));
        assert_eq!(parse_offsets("0\n3\na 0 5\n"), None);
        assert_eq!(parse_offsets(""), None);

        assert_eq!(parse_epochs(&epochs_text(&[(0, 0), (3, 17)])), Some(vec![(0, 0), (3, 17)]));
        assert_eq!(parse_epochs("0\n2\n3 17\n0 0\n"), None);
        assert_eq!(
            parse_partition_metadata(&partition_metadata_text(TopicId::METADATA)),
            Some(TopicId::METADATA)
        );
        assert_eq!(parse_partition_metadata("version: 0\n"), None);
    }
}
