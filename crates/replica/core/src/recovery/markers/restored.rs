//! Judges the holes that remain after an operator has restored lost files.
//!
//! No snapshot has the transactions of these files. But the start that found the loss has judged all others.

use std::{collections::BTreeMap, ops::Range};

use ottla_types::{Offset, ProducerId, Sequence};

use super::{LostMarkers, Open};
use crate::{BatchInfo, Marker};

/// Facts about restored files. The default describes a log without any.
#[derive(Debug, Default)]
pub(super) struct Restored {
    offsets: Vec<Range<Offset>>,
    may_be_compacted: bool,
    /// The outcomes of the substitutes that the files replace.
    replaced: BTreeMap<(ProducerId, Sequence), Marker>,
    is_judged: bool,
}

impl LostMarkers {
    /// Notes the offsets of a restored file, before the pass. If the log may be compacted, a hole beside the
    /// file can be a normal gap.
    pub fn note_restored(&mut self, offsets: Range<Offset>, may_be_compacted: bool) {
        self.restored.offsets.push(offsets);
        self.restored.may_be_compacted = may_be_compacted;
    }

    /// Notes a substitute that has left the log. Its transaction keeps the outcome at a remaining hole.
    pub fn note_replaced(&mut self, substitute: &BatchInfo, marker: Marker) {
        self.restored.replaced.insert((substitute.producer_id, substitute.first_sequence), marker);
    }

    /// Notes that an earlier start has judged all holes, and that none of its substitutes is missing.
    pub fn note_judged(&mut self) {
        self.restored.is_judged = true;
    }

    /// True if a transaction that begins at `start` needs no guess at `hole`.
    pub(super) fn outlasts(&self, id: ProducerId, open: &Open, start: Offset, hole: &Range<Offset>) -> bool {
        let Restored { offsets, may_be_compacted, is_judged, .. } = &self.restored;
        let was_judged = *is_judged && open.last_unrestored.is_some_and(|offset| start <= offset);
        let touches = |file: &Range<Offset>| file.start == hole.end || file.end == hole.start;
        // Without a later batch or marker, the transaction would block consumers for ever.
        let continues = self.open.get(&id).is_none_or(|last| last.offset != open.offset);
        // A transaction that got a substitute at an earlier hole shows that its marker is still lost.
        let may_be_gap = *may_be_compacted && start == open.first && offsets.iter().any(touches);
        was_judged || (may_be_gap && continues)
    }
}

impl Restored {
    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.offsets.iter().any(|file| file.contains(&offset))
    }

    /// Returns the outcome of the replaced substitute for a transaction that is open at all of `offsets`.
    pub(super) fn outcome(&self, id: ProducerId, offsets: Range<Offset>) -> Option<Marker> {
        let mut own = self.replaced.range((id, 0)..=(id, Sequence::MAX));
        let distance = |sequence| (Offset::from(sequence) - offsets.start) & Offset::from(Sequence::MAX);
        let found = own.find(|((_, sequence), _)| distance(*sequence) < offsets.end - offsets.start);
        found.map(|(_, marker)| *marker)
    }
}
