//! Sets of offsets: those that a user selects, and those that were already resent or discarded.

use std::{fmt, ops::Range, str::FromStr};

use ottla_types::SharedSort as _;

/// Maximum size in bytes of the ranges in an offset commit's metadata. Together with the leader epoch, this
/// fits the default `offset.metadata.max.bytes`. A set with more gaps is refused.
const MAX_METADATA_BYTES: usize = 4080;

/// Offsets of a topic, written as `0:5,0:10-19,2:100-,3`. An empty selection means all offsets.
#[derive(Clone, Debug, Default)]
pub struct Selection(pub(super) Vec<(i32, Range<i64>)>);

impl FromStr for Selection {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let entry = |entry: &str| {
            let (partition, offsets) = entry.split_once(':').unwrap_or((entry, "0-"));
            let (first, last) = offsets.split_once('-').unwrap_or((offsets, offsets));
            let end = if last.is_empty() { i64::MAX } else { last.parse::<i64>().ok()?.checked_add(1)? };
            let offsets = Some(first.parse().ok()?..end).filter(|offsets| !offsets.is_empty())?;
            Some((partition.parse().ok().filter(|index| *index >= 0)?, offsets))
        };
        let entries = text.split(',').map(str::trim).map(entry).collect::<Option<_>>();
        entries.map(Self).ok_or("expected partitions with offsets, such as 0:5,0:10-19,2:100-,3")
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().map(|(index, at)| format!("{index}:{}-{}", at.start, at.end - 1));
        f.write_str(&entries.collect::<Vec<_>>().join(","))
    }
}

impl Selection {
    pub(super) fn partitions(&self) -> impl Iterator<Item = i32> {
        self.0.iter().map(|(partition, _)| *partition)
    }

    /// Returns the selected parts of a partition's offsets in order, each offset once.
    pub(super) fn within(&self, partition: i32, span: Range<i64>) -> Vec<Range<i64>> {
        if self.0.is_empty() {
            return merged(vec![span]);
        }
        let own = self.0.iter().filter(|(index, _)| *index == partition);
        merged(own.map(|(_, wanted)| wanted.start.max(span.start)..wanted.end.min(span.end)).collect())
    }
}

/// The offsets of a partition that were resent or discarded, as sorted ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HandledOffsets(Vec<Range<i64>>);

impl HandledOffsets {
    /// Decodes a committed offset and its metadata, for a partition whose log covers `span`.
    pub(super) fn decode(offset: i64, metadata: &str, span: &Range<i64>) -> Self {
        let later = metadata.split(',').filter_map(|entry| {
            let (start, length) = entry.split_once('+')?;
            let start = offset.checked_add(start.parse().ok()?)?;
            Some(start.max(0)..start.checked_add(length.parse().ok()?)?)
        });
        let all = later.chain(std::iter::once(0..offset.max(span.start)));
        Self(merged(all.map(|one| one.start..one.end.min(span.end)).collect()))
    }

    /// Returns the offset to commit, which is the first one not yet handled, and metadata that lists the
    /// handled ranges after it as `distance+length`.
    pub(super) fn encode(&self) -> (i64, String) {
        let offset = self.0.first().filter(|first| first.start == 0).map_or(0, |first| first.end);
        let later = self.0.iter().filter(|one| one.start > 0);
        let later = later.map(|one| format!("{}+{}", one.start - offset, one.end - one.start));
        (offset, later.collect::<Vec<_>>().join(","))
    }

    /// Returns the set with `offsets` added, or `None` if its metadata would be too long.
    pub(super) fn with(&self, offsets: Range<i64>) -> Option<Self> {
        let all = Self(merged(self.0.iter().cloned().chain([offsets]).collect()));
        (all.encode().1.len() <= MAX_METADATA_BYTES).then_some(all)
    }

    /// Returns the parts of `wanted` that are not yet handled.
    pub(super) fn gaps(&self, mut wanted: Range<i64>) -> Vec<Range<i64>> {
        let mut gaps = Vec::new();
        for one in &self.0 {
            gaps.push(wanted.start..one.start.min(wanted.end));
            wanted.start = wanted.start.max(one.end);
        }
        gaps.push(wanted);
        merged(gaps)
    }
}

/// Sorts ranges, drops the empty ones, and joins those that touch.
fn merged(mut ranges: Vec<Range<i64>>) -> Vec<Range<i64>> {
    ranges.retain(|one| !one.is_empty());
    ranges.shared_sort_by_key(|one| one.start);
    ranges.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_an_offset_once_when_entries_overlap() {
        let selection: Selection = "0:10-19, 0:5,0:15-,1".parse().expect("valid");
        assert_eq!(selection.within(0, 3..30), [5..6, 10..30]);
        assert_eq!(selection.within(1, 3..30).pop(), Some(3..30));
        assert_eq!(selection.within(2, 3..30), []);
        assert!(["", "0:", "-1", "0:9-3", "0:-3", "x"].iter().all(|text| text.parse::<Selection>().is_err()));
    }

    #[test]
    fn keeps_the_gaps_when_the_progress_is_stored() {
        let handled = HandledOffsets::decode(-1, "", &(3..30));
        let handled = [10..12, 3..5, 20..21].into_iter().try_fold(handled, |all, one| all.with(one));
        let (offset, metadata) = handled.expect("short").encode();
        assert_eq!((offset, metadata.as_str()), (5, "5+2,15+1"));
        assert_eq!(HandledOffsets::decode(offset, &metadata, &(3..30)).gaps(3..30), [5..10, 12..20, 21..30]);
        assert_eq!(HandledOffsets::decode(offset, &metadata, &(11..30)).encode(), (12, "8+1".into()));
    }

    #[test]
    fn refuses_a_range_when_the_note_gets_too_long() {
        let scattered =
            |count| (0..count).try_fold(HandledOffsets(vec![]), |all, at| all.with(2 * at..2 * at + 1));
        assert!(scattered(500).is_some() && scattered(1000).is_none());
    }
}
