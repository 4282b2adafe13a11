//! Tells whether the backup has looked for groups after the last restored record was written.
//!
//! A later group with `auto.offset.reset=latest` has begun behind all restored records, so it skips none. The
//! proof compares no clocks: each round names the log ends that the bucket had before the round began.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{RestoredLogs, ends::Ends};
use crate::object::{Name, Part};

/// Beginning of an entry of [`Part::Valid`] that names earlier log ends.
const AFTER: &str = "after ";

/// Returns further entries of [`Part::Valid`], for a round that has begun with these objects.
pub(crate) fn earlier_ends(listed: &[Name]) -> Vec<Bytes> {
    let mut ends: Vec<Name> = listed.iter().copied().filter(|it| matches!(it.part, Part::Ends(_))).collect();
    ends.sort();
    let newest: BTreeMap<Part, Name> = ends.into_iter().map(|name| (name.part, name)).collect();
    newest.values().map(|name| format!("{AFTER}{name}").into()).collect()
}

/// One round of a broker.
pub(super) struct Round {
    /// The parts that the round has brought up to date.
    pub(super) parts: Vec<Part>,
    after: Vec<Name>,
}

impl Round {
    /// Reads the entries of [`Part::Valid`].
    pub(super) fn decode(entries: &[Bytes]) -> Self {
        let texts = || entries.iter().filter_map(|entry| str::from_utf8(entry).ok());
        Self {
            parts: texts().filter_map(Name::parse).map(|name| name.part).collect(),
            after: texts().filter_map(|text| Name::parse(text.strip_prefix(AFTER)?)).collect(),
        }
    }

    /// True if all restored records were written before this round.
    pub(super) fn follows(&self, logs: &RestoredLogs, ends: &[(Name, Ends)]) -> bool {
        let is_earlier = |name: &Name| self.after.iter().any(|last| last.part == name.part && name <= last);
        let earlier: Vec<_> = ends.iter().filter(|(name, _)| is_earlier(name)).collect();
        let mut filled = logs.iter().filter(|(_, log)| log.start < log.end);
        filled.all(|(id, log)| earlier.iter().any(|(_, ends)| ends.led.get(id) >= Some(&log.end)))
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{Millis, TopicId, TopicPartitionId};

    use super::{super::Restored, *};

    #[test]
    fn follows_records_only_when_their_end_was_listed() {
        let id = TopicPartitionId { topic: TopicId::ZERO, partition: 0 };
        let name = |at| Name { part: Part::Ends(2), epoch: 0, at: Millis(at) };
        let ends = [10, 20, 30].map(|end| (name(end), Ends { led: [(id, end)].into(), ..Ends::default() }));
        let round = Round::decode(&earlier_ends(&[name(20), name(10)]));
        let follows = |end| round.follows(&[(id, Restored { end, ..Restored::default() })].into(), &ends);
        assert_eq!([0, 20, 21].map(follows), [true, true, false]);
        assert!(round.parts.is_empty());
    }
}
