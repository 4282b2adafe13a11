//! The messages that tell an operator where consumers will resume.

use super::{OffsetChoice, Positions};

impl Positions {
    /// Returns the lines of the summary about the restored positions.
    pub(crate) fn totals(&self) -> Vec<String> {
        let offsets: usize = self.groups.values().map(|group| group.positions.len()).sum();
        let rule = match self.choice {
            OffsetChoice::Earliest => "at the log starts",
            OffsetChoice::Covered => "from before the first lost record of a tiered or compacted topic",
            OffsetChoice::Newest => "the newest ones. Applications skip the input whose output is lost",
        };
        let mut lines = vec![format!("Offsets:   {} groups, {offsets} offsets, {rule}", self.groups.len())];
        for (group, count) in &self.repeats {
            lines.push(format!("  group {} reads {count} offsets again", group.escape_debug()));
        }
        if self.choice != OffsetChoice::Covered {
            return lines;
        }
        if !self.repeats.is_empty() {
            lines.extend(
                self.limited_by.iter().map(|name| format!("  {name} is furthest behind in the bucket")),
            );
        }
        if !self.topics_without_backup.is_empty() {
            lines.push(format!(
                "  applications do not repeat their output in: {}",
                self.names_without_backup()
            ));
        }
        lines
    }

    /// Returns the error that asks the operator for a choice.
    pub(super) fn refusal(&self) -> String {
        format!(
            "the bucket lacks the records of these topics: {}. An application that wrote them would skip its \
             input, so nothing was restored. Choose where consumers continue:\n  \
             --offsets earliest   at the log starts, so applications write all output again\n  \
             --offsets covered    early enough to repeat the lost output in tiered and compacted topics\n  \
             --offsets newest     at their last commits, so lost output stays lost",
            self.names_without_backup()
        )
    }

    fn names_without_backup(&self) -> String {
        self.topics_without_backup.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
    }
}
