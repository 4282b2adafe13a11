//! Reads from a topic's configs whether the topic is replicated from another cluster (docs/adr/0079).
//!
//! A *mirror* replicates topics from a source cluster into this one. Such a *mirror topic* keeps the offsets
//! of the source, so clients may not write to it until its *cutover*, which ends the replication and makes it
//! a normal topic. Replicas need to know how far a topic is on this path, so it is stored in the topic's
//! hidden dynamic configs (see [state](crate::state)), from which `TopicConfig` reads it.
//!
//! | State | Meaning |
//! |---|---|
//! | `Starting` | An existing topic has become read-only, and waits for its own transactions to end. |
//! | `Mirroring` | Leaders copy batches from the source. |
//! | `Paused` | Nothing is copied, and clients still cannot write. |
//! | `Stopping` | The cutover has begun: leaders abort the transactions that the source has left open. |
//! | `Stopped` | The cutover is complete, and clients can write. |

use ottla_types::{FinishedCutover, LeaderEpoch, MirrorState, ProducerId};
use serde::{Deserialize, Serialize};

use crate::{overrides::Overrides, state::StateKey};

/// The mirror that replicates a topic from another cluster, or did so in the past.
pub const TOPIC: StateKey<TopicMirror> = StateKey::new("ottla.state.mirror.topic", 1);
/// The fields of [`FinishedCutover`], from which a leader can rewrite the markers of the topic's last
/// cutover: the first leader epoch whose batches were written in this cluster, the number of partitions at
/// that time, and the limit below which both clusters may have issued a producer id. The key is kept when the
/// mirror is deleted.
pub const CUTOVER: StateKey<(LeaderEpoch, i32, ProducerId)> = StateKey::new("ottla.state.mirror.switch", 1);

/// True if these stored configs belong to a mirror topic, whose next offsets are assigned by the source
/// cluster.
pub fn is_mirror_topic(values: &Overrides) -> bool {
    TopicMirror::of(values).is_some_and(|mirror| mirror.state.follows_source())
}

/// Reads the last cutover from the stored configs of a topic. Returns `None` if there was none, or if the
/// topic has since become a mirror topic again.
pub fn finished_cutover(values: &Overrides) -> Option<FinishedCutover> {
    let (own_epoch, partitions, old_producer_id_limit) = CUTOVER.get(values).ok()??;
    Some(FinishedCutover { own_epoch, partitions, old_producer_id_limit })
}

/// The mirroring state of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicMirror {
    /// Name of the mirror.
    pub name: String,
    /// State of the topic.
    #[serde(with = "StoredState")]
    pub state: MirrorState,
    /// Wall-clock time in ms at which the topic became a mirror topic.
    pub since: i64,
    /// The topic's id in the source cluster. It is missing or outdated while the state is `Starting`.
    pub source_id: Option<String>,
    /// Leader epoch in which an existing topic became read-only in order to be mirrored, for example to fail
    /// back to this cluster. `None` if the mirror created the topic.
    pub start_epoch: Option<LeaderEpoch>,
    /// Batches from this leader epoch on were written in this cluster. `None` before the cutover.
    pub own_epoch: Option<LeaderEpoch>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "MirrorState", rename_all = "UPPERCASE")]
enum StoredState {
    Starting,
    Mirroring,
    Paused,
    Stopping,
    Stopped,
}

impl TopicMirror {
    /// Returns the state of a topic about which nothing else is known yet.
    pub fn new(name: &str, state: MirrorState) -> Self {
        Self { name: name.to_owned(), state, since: 0, source_id: None, start_epoch: None, own_epoch: None }
    }

    /// Reads the state from the stored configs of a topic. `None` if the topic has no mirror.
    ///
    /// If the state is unreadable, the topic is treated as a paused mirror topic, because in that state
    /// nothing modifies its records.
    pub fn of(values: &Overrides) -> Option<Self> {
        // `CUTOVER` is only read so that an unreadable value there also pauses the topic.
        let stored = CUTOVER.get(values).and_then(|_| TOPIC.get(values));
        stored.unwrap_or_else(|_| Some(Self::new("of a newer version", MirrorState::Paused)))
    }

    /// Returns the error message for a client that tries to modify the topic.
    pub fn refusal(&self) -> String {
        format!(
            "The topic is read-only, because it is replicated by the mirror {}. Use the source cluster, or \
             cut over with kafka-cluster-mirrors --stop --drain",
            self.name
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_a_topic_read_only_when_its_state_is_newer() {
        let state = |key: &str, text: &str| {
            TopicMirror::of(&Overrides::from([(key.into(), text.into())])).map(|mirror| mirror.state)
        };
        let stopped = r#"{"name":"m","state":"STOPPED","since":5}"#;
        assert_eq!(state(TOPIC.name(), &format!("1:{stopped}")), Some(MirrorState::Stopped));
        assert_eq!(state(TOPIC.name(), &format!("2:{stopped}")), Some(MirrorState::Paused));
        assert_eq!(state(CUTOVER.name(), "1:[7,1,0]"), None);
        assert_eq!(state(CUTOVER.name(), "2:[7,1,0]"), Some(MirrorState::Paused));
    }
}
