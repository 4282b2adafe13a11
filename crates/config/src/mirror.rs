//! Reads from a topic's configs whether the topic is replicated from another cluster (docs/adr/0079).
//!
//! A *mirror* replicates topics from a source cluster into this one. Such a *mirror topic* keeps the offsets
//! of the source, so clients may not write to it until its *cutover*, which ends the replication and makes it
//! a normal topic. Replicas need to know how far a topic is on this path, so it is stored in the topic's
//! hidden dynamic configs (see [state](crate::state)), from which `TopicConfig` reads it.

use ottla_types::{FinishedCutover, LeaderEpoch, MirrorState};
use serde::{Deserialize, Serialize};

use crate::{overrides::Overrides, state::StateKey};

/// The mirror that replicates a topic from another cluster, or did so in the past.
pub const TOPIC: StateKey<TopicMirror> = StateKey::new("ottla.state.mirror.topic", 1);
/// The fields of [`FinishedCutover`], from which a leader can tell which open transactions are the source's.
/// The third number is unused. The key is kept when the mirror is deleted.
pub const CUTOVER: StateKey<(LeaderEpoch, i32, i64)> = StateKey::new("ottla.state.mirror.switch", 1);
/// The id of the local topic that was *set aside* so that its mirror could copy it anew into this one. The
/// key tells replicas to keep the logs of that deleted topic. It outlives the mirror, because a broker may
/// learn of the deletion much later.
pub const REPLACES: StateKey<String> = StateKey::new("ottla.state.mirror.replaces", 1);

/// True if these stored configs belong to a mirror topic, whose next offsets are assigned by the source
/// cluster.
pub fn is_mirror_topic(values: &Overrides) -> bool {
    TopicMirror::of(values).is_some_and(|mirror| mirror.state.follows_source())
}

/// Reads the last cutover from the stored configs of a topic. Returns `None` if there was none, or if the
/// topic has since become a mirror topic again.
pub fn finished_cutover(values: &Overrides) -> Option<FinishedCutover> {
    let (own_epoch, partitions, _) = CUTOVER.get(values).ok()??;
    Some(FinishedCutover { own_epoch, partitions })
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
    /// The topic's id in the source cluster. For an existing topic, the first update from there sets it.
    pub source_id: Option<String>,
    /// Leader epoch in which an existing topic became read-only in order to be mirrored, for example to fail
    /// back to this cluster. `None` if the mirror created the topic.
    pub start_epoch: Option<LeaderEpoch>,
    /// True if `retention.ms` is set in this cluster. Otherwise the log start only follows the source's.
    #[serde(default)]
    pub has_own_retention: bool,
    /// True if the two clusters may have compacted the topic differently.
    #[serde(default)]
    pub is_in_doubt: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "MirrorState", rename_all = "UPPERCASE")]
enum StoredState {
    Mirroring,
    // Earlier builds had these two states, in which the topic was also read-only and not copied.
    #[serde(alias = "STARTING", alias = "STOPPING")]
    Paused,
    Stopped,
}

impl TopicMirror {
    /// Returns the state of a topic about which nothing else is known yet.
    pub fn new(name: &str, state: MirrorState) -> Self {
        Self {
            name: name.to_owned(),
            state,
            since: 0,
            source_id: None,
            start_epoch: None,
            has_own_retention: false,
            is_in_doubt: false,
        }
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

    #[test]
    fn pauses_a_topic_when_an_earlier_build_left_it_between_states() {
        for state in ["STARTING", "STOPPING"] {
            let text = format!(r#"1:{{"name":"m","state":"{state}","since":0,"own_epoch":7}}"#);
            let values = Overrides::from([(TOPIC.name().into(), text.into())]);
            assert_eq!(TopicMirror::of(&values), Some(TopicMirror::new("m", MirrorState::Paused)));
        }
    }
}
