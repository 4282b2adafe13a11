//! The hidden keys in which mirrors keep their state (docs/adr/0079).
//!
//! Topics have them, and so do the defaults of all brokers. Requests about configs neither show nor change
//! them.

use std::sync::Arc;

use ottla_types::{FinishedSwitch, MirrorState};

use crate::overrides::Overrides;

/// The beginning of all keys.
pub const PREFIX: &str = "ottla.mirror.";
/// The key of a topic that names its mirror.
pub const NAME: &str = "ottla.mirror.name";
/// The key of a topic that has its [`MirrorState`].
pub const STATE: &str = "ottla.mirror.state";
/// The key of a topic that has its [`FinishedSwitch`]. It stays when the mirror is deleted.
pub const SWITCH: &str = "ottla.mirror.switch";

/// True if only the commands of mirrors may change this key.
pub fn is_key(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// True for a key of mirrors whose value cannot be a secret.
pub fn is_public_key(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(PREFIX) else { return false };
    !rest.contains(".ssl.") && !rest.contains(".sasl.")
}

/// True if the stored values are those of a topic whose next offsets belong to a mirror's source.
pub fn is_copy(values: &Overrides) -> bool {
    TopicMirror::of(values).is_some_and(|mirror| mirror.state.is_copy())
}

/// Returns the last switch from the stored values of a topic. `None` again once the topic is a copy.
pub fn finished_switch(values: &Overrides) -> Option<FinishedSwitch> {
    FinishedSwitch::parse(values.get(SWITCH)?)
}

/// The mirror of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicMirror {
    /// Name of the mirror.
    pub name: Arc<str>,
    /// State of the topic.
    pub state: MirrorState,
}

impl TopicMirror {
    /// Reads the stored values of a topic. `None` if the topic has no mirror.
    pub fn of(values: &Overrides) -> Option<Self> {
        Some(Self { name: values.get(NAME)?.clone(), state: MirrorState::named(values.get(STATE)?) })
    }

    /// Returns the text for a client that has tried to change the topic.
    pub fn refusal(&self) -> String {
        format!(
            "The topic is a read-only copy of the mirror {}. Use the source cluster, or switch with \
             kafka-cluster-mirrors --stop --drain",
            self.name
        )
    }
}
