//! The states of partitions and groups as `kafka-cluster-mirrors` and the console display them
//! (docs/mirrors.md).

use ottla_types::MirrorState;

use crate::{GroupState, PartitionStatus, Status};

/// One partition in the displayed table.
pub struct PartitionRow<'a> {
    /// Name of the topic.
    pub topic: &'a str,
    /// Index of the partition.
    pub index: i32,
    /// The topic's state, or `OFFLINE`, `WAITING` or `FAILED`.
    pub state: &'static str,
    /// The report of its leader.
    pub status: Option<&'a PartitionStatus>,
    /// The cause and the remedy, if the partition needs attention.
    pub reason: Option<String>,
}

impl PartitionRow<'_> {
    /// The state of a partition that waits for an operator.
    pub const FAILED: &'static str = "FAILED";
}

impl Status {
    /// Returns all partitions, sorted.
    pub fn rows(&self) -> impl Iterator<Item = PartitionRow<'_>> {
        self.partitions().map(|(topic, state, index, status)| {
            let (state, reason) = match status {
                None => ("OFFLINE", Some("it has no leader in this cluster".to_owned())),
                Some(PartitionStatus { problem: Some(problem), .. }) => (
                    if problem.is_failure() { PartitionRow::FAILED } else { "WAITING" },
                    Some(problem.to_string()),
                ),
                Some(PartitionStatus { lag: Some(1..), .. }) if state == MirrorState::Stopped => {
                    let reason = "the source has later records. They are not copied. Move its producers to \
                                  this cluster, and send these records again";
                    (state.name(), Some(reason.to_owned()))
                }
                Some(_) => (state.name(), None),
            };
            PartitionRow { topic, index, state, status, reason }
        })
    }
}

impl GroupState {
    /// Returns the name in capitals.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ready => "READY",
            Self::Local => "LOCAL",
            Self::Active => "ACTIVE",
            Self::Behind => "BEHIND",
        }
    }
}
