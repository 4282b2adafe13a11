//! Kafka's `quorum-state` file, which names the last epoch and its leader.
//!
//! The file is written for a Kafka controller that takes over the directory, since Ottla keeps its own vote
//! in raft's store. Ottla reads only the epoch from it: if raft's store has an earlier term, then the store
//! has lost writes or Kafka has used the directory.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

use ottla_types::{LeaderEpoch, NO_LEADER, NodeId};

use crate::RaftError;

const NAME: &str = "quorum-state";
/// The vote in an epoch without a known leader. Kafka must neither vote again in that epoch, nor resume a
/// candidacy that Ottla may have won, so the file names a node that does not exist.
const SPENT_VOTE: NodeId = NodeId::MAX;

/// Returns the epoch of the last known leader or vote; `None` if the file is missing or has none.
pub(crate) fn epoch(dir: &Path) -> Result<Option<LeaderEpoch>, RaftError> {
    let path = dir.join(NAME);
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(RaftError::File { path, source }),
    };
    let value: Option<serde_json::Value> = serde_json::from_slice(&text).ok();
    Ok(value.and_then(|value| value.get("leaderEpoch")?.as_i64()).and_then(|epoch| i32::try_from(epoch).ok()))
}

/// Writes the file in version 0 of the format, which is the only one that Kafka 3.7 reads, and which later
/// releases read with any `kraft.version`. The list of voters is left empty, so that Kafka does not compare
/// it with its own.
pub(crate) fn write(dir: &Path, epoch: LeaderEpoch, leader: Option<NodeId>) -> Result<(), RaftError> {
    let vote = if leader.is_some() { NO_LEADER } else { SPENT_VOTE };
    let leader = leader.unwrap_or(NO_LEADER);
    let path = dir.join(NAME);
    let part = dir.join("quorum-state.tmp");
    let text = format!(
        "{{\"leaderId\":{leader},\"leaderEpoch\":{epoch},\"votedId\":{vote},\
         \"clusterId\":\"\",\"appliedOffset\":0,\"currentVoters\":[],\"data_version\":0}}"
    );
    let write = || {
        let mut file = File::create(&part)?;
        file.write_all(text.as_bytes())?;
        // Without this sync, a power failure could leave an empty file under the new name.
        file.sync_all()?;
        fs::rename(&part, &path)?;
        File::open(dir)?.sync_all()
    };
    write().map_err(|source| RaftError::File { path, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_written_epoch() {
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(epoch(dir.path()).expect("no file"), None);
        write(dir.path(), 7, Some(3)).expect("written");
        assert_eq!(epoch(dir.path()).expect("read"), Some(7));
    }

    #[test]
    fn writes_the_fields_that_kafka_3_7_needs() {
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path(), 7, Some(3)).expect("written");
        let text = fs::read(dir.path().join(NAME)).expect("read");
        let fields = serde_json::json!({
            "clusterId": "", "leaderId": 3, "leaderEpoch": 7, "votedId": -1, "appliedOffset": 0,
            "currentVoters": [], "data_version": 0,
        });
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&text).expect("JSON"), fields);
    }
}
