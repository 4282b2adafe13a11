//! Reads and writes `meta.properties`, which identifies a log directory.

use std::{collections::BTreeMap, io, path::Path};

use ottla_config::properties::{self, BadEscape};
use ottla_types::{NodeId, TopicId, show_id};
use uuid::Uuid;

use crate::{disk::text, error::StorageError};

const FILE: &str = "meta.properties";

/// The remedy in the error for an incomplete or invalid file. Simply formatting the directory again would
/// lose its data.
const RESTORE: &str = "Write version=1, node.id and cluster.id into the file, taking the values from the \
    other log dirs or nodes. Alternatively, move the file away and run \
    `ottla storage format -g -t CLUSTER_ID` with their cluster.id";

/// Identity of a log directory, written when it is formatted (KIP-631, KIP-858). This is version 1 of the
/// file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    /// `cluster.id`: usually 22 characters, but operators can choose any text.
    pub cluster_id: String,
    /// `node.id`.
    pub node_id: NodeId,
    /// `directory.id`: random for every directory. `None` for directories that Kafka before 3.7 formatted.
    pub directory_id: Option<Uuid>,
}

impl MetaProperties {
    /// Reads the file of the directory `dir`. Returns `None` if the directory is not formatted.
    pub fn read(dir: &Path) -> Result<Option<Self>, StorageError> {
        let path = dir.join(FILE);
        let Some(text) = text::read_optional(&path)? else { return Ok(None) };
        let corrupt = |what: String| StorageError::Corrupt { path: path.clone(), what };
        let unsupported = |what: String| StorageError::Unsupported { path: path.clone(), what };
        let values = parse_properties(&text).map_err(|error| corrupt(format!("{error}. {RESTORE}")))?;
        let value = |key: &str| {
            values.get(key).cloned().ok_or_else(|| corrupt(format!("it has no {key}. {RESTORE}")))
        };
        match value("version")?.as_str() {
            "1" => {}
            "0" => {
                return Err(unsupported(
                    "version 0 belongs to a ZooKeeper cluster: migrate it with Kafka 3.9 first. If the file \
                     keeps this version after the migration, set version=1 and rename broker.id to node.id"
                        .into(),
                ));
            }
            other if other.parse::<u32>().is_ok() => {
                return Err(unsupported(format!(
                    "version {other} is not supported: start the program that last used the directory"
                )));
            }
            other => return Err(corrupt(format!("version {other:?} is not a number. {RESTORE}"))),
        }
        let node_id = value("node.id")?;
        let node_id = node_id
            .parse()
            .map_err(|_| corrupt(format!("node.id {node_id:?} is not a number. {RESTORE}")))?;
        let parse_id = |id: &String| {
            id.parse::<TopicId>().map(|parsed| parsed.0).map_err(|_| {
                corrupt(format!(
                    "directory.id {id:?} is not an id. Remove the line, and the next startup creates a new \
                     id. A controller of a dynamic quorum must then rejoin the quorum with that id"
                ))
            })
        };
        let directory_id = values.get("directory.id").map(parse_id).transpose()?;
        Ok(Some(Self { cluster_id: value("cluster.id")?, node_id, directory_id }))
    }

    /// Writes and syncs the file. Replaces an existing one.
    pub fn write(&self, dir: &Path) -> Result<(), StorageError> {
        let cluster_id = properties::escape(&self.cluster_id);
        let directory =
            self.directory_id.map_or(String::new(), |id| format!("directory.id={}\n", show_id(id)));
        let text = format!("#\ncluster.id={cluster_id}\n{directory}node.id={}\nversion=1\n", self.node_id);
        text::replace_synced(&dir.join(FILE), text.as_bytes())
    }

    /// Formats `dir` as a log directory: creates it if needed, and writes the file. Returns an error if it is
    /// already formatted.
    pub fn format(&self, dir: &Path) -> Result<(), StorageError> {
        match std::fs::create_dir_all(dir) {
            Err(e) if e.kind() != io::ErrorKind::AlreadyExists => {
                return Err(StorageError::io("create", dir)(e));
            }
            _ => {}
        }
        if Self::read(dir)?.is_some() {
            return Err(StorageError::AlreadyFormatted { path: dir.to_path_buf() });
        }
        self.write(dir)
    }
}

/// Parses the file. Trailing blanks are ignored except in `cluster.id`, which can be any text.
fn parse_properties(text: &str) -> Result<BTreeMap<String, String>, BadEscape> {
    let entries = properties::parse(text)?.into_iter().map(|property| {
        let value =
            if property.key == "cluster.id" { property.value } else { property.value.trim().to_owned() };
        (property.key, value)
    });
    Ok(entries.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_files_of_kafka_and_its_own() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        assert_eq!(MetaProperties::read(dir.path()).expect("no error"), None);
        let kafka = "#\n#Sun Nov 22 19:38:39 UTC 2026\nnode.id=7\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAQ\nversion=1\n\
                     cluster.id=4L6g3nShT-eMCtK--X86sw\n";
        std::fs::write(dir.path().join(FILE), kafka).expect("writes");
        let meta = MetaProperties::read(dir.path()).expect("reads").expect("is there");
        assert_eq!(meta.node_id, 7);
        assert_eq!(meta.cluster_id, "4L6g3nShT-eMCtK--X86sw");
        assert_eq!(meta.directory_id, Some(Uuid::from_u128(1)));
        assert!(matches!(meta.format(dir.path()), Err(StorageError::AlreadyFormatted { .. })));

        let other = dir.path().join("a/b");
        meta.format(&other).expect("formats");
        assert_eq!(MetaProperties::read(&other).expect("reads"), Some(meta));
    }

    #[test]
    fn preserves_a_cluster_id_with_special_characters() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for id in [r"a\b\", " a b ", "=a:b#!", "a\nnode.id=2", "\u{e9}\u{1f600}"] {
            let meta = MetaProperties { cluster_id: id.to_owned(), node_id: 1, directory_id: None };
            meta.write(dir.path()).expect("writes");
            assert_eq!(MetaProperties::read(dir.path()).expect("reads"), Some(meta));
        }
        let kafka = "version=1\nnode.id=1\ncluster.id=\\ a\\#\\!\\:\\\\\\u00e9\n";
        std::fs::write(dir.path().join(FILE), kafka).expect("writes");
        let meta = MetaProperties::read(dir.path()).expect("reads").expect("is there");
        assert_eq!(meta.cluster_id, " a#!:\\\u{e9}");
    }

    #[test]
    fn names_corruption_and_remedy() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for (text, word, remedy) in [
            ("version=1\nnode.id=x\ncluster.id=c\n", "not a number", "Write version=1"),
            ("version=x\n", "not a number", "Write version=1"),
            ("node.id=1\n", "it has no version", "storage format -g -t"),
            ("version=1\nnode.id=1\n", "it has no cluster.id", "from the other log dirs or nodes"),
            ("version=1\nnode.id=1\ncluster.id=c\ndirectory.id=?\n", "not an id", "Remove the line"),
        ] {
            std::fs::write(dir.path().join(FILE), text).expect("writes");
            let error = MetaProperties::read(dir.path()).expect_err("refused").to_string();
            assert!(error.contains(word) && error.contains(remedy), "{error}");
            // Formatting over the file would lose the data, so the file must be moved away first.
            assert!(!error.contains("storage format") || error.contains("move the file away"), "{error}");
        }
    }

    #[test]
    fn names_another_version_without_calling_it_corrupt() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for (text, remedy) in [("version=0\n", "set version=1"), ("version=2\n", "start the program")] {
            std::fs::write(dir.path().join(FILE), text).expect("writes");
            let error = MetaProperties::read(dir.path()).expect_err("refused");
            assert!(matches!(error, StorageError::Unsupported { .. }), "{error}");
            assert!(error.to_string().contains(remedy), "{error}");
        }
    }
}
