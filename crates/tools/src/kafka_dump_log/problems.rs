//! Collects the problems found in the files, which the tool prints at the end, after all contents.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io::{self, Write},
};

/// Values grouped by the file in which they were found, in the order in which the files were read.
#[derive(Debug, Default)]
pub(super) struct ByFile<T>(Vec<(String, T)>);

/// All problems that were found so far.
#[derive(Debug, Default)]
pub(super) struct Problems {
    /// Offsets in an offset index that do not match the log, each with the offset found in the log.
    pub offsets: ByFile<BTreeMap<Reverse<i64>, i64>>,
    /// Timestamps in a time index that do not match the log, each with the timestamp found in the log.
    pub timestamps: ByFile<Vec<(i64, i64)>>,
    /// Timestamps in a time index that are not larger than the previous ones.
    pub out_of_order: ByFile<Vec<(i64, i64)>>,
    /// Offsets in a time index that are not the last offset of a batch, each with the last offset of the
    /// batch that contains it, or -1.
    pub not_found: ByFile<Vec<(i64, i64)>>,
    /// Gaps in a log, each as the offset before the gap and the offset after it.
    pub gaps: ByFile<BTreeMap<i64, i64>>,
}

impl<T: Default> ByFile<T> {
    /// Returns the entry for a file, and creates it if necessary. The search starts at the end, because the
    /// file is usually the last one.
    pub(super) fn of(&mut self, file: &str) -> &mut T {
        let index = self.0.iter().rposition(|(name, _)| name == file).unwrap_or_else(|| {
            self.0.push((file.to_owned(), T::default()));
            self.0.len() - 1
        });
        &mut self.0[index].1
    }
}

impl Problems {
    pub(super) fn print(&self, err: &mut dyn Write) -> io::Result<()> {
        for (file, offsets) in &self.offsets.0 {
            writeln!(err, "Mismatches in :{file}")?;
            for (Reverse(index), log) in offsets {
                writeln!(err, "  Index offset: {index}, log offset: {log}")?;
            }
        }
        for (file, timestamps) in &self.timestamps.0 {
            writeln!(err, "Found timestamp mismatch in :{file}")?;
            for (index, log) in timestamps {
                writeln!(err, "  Index timestamp: {index}, log timestamp: {log}")?;
            }
        }
        for (file, timestamps) in &self.out_of_order.0 {
            writeln!(err, "Found out of order timestamp in :{file}")?;
            for (index, previous) in timestamps {
                writeln!(err, "  Index timestamp: {index}, Previously indexed timestamp: {previous}")?;
            }
        }
        for (file, offsets) in &self.not_found.0 {
            writeln!(err, "The following indexed offsets are not found in :{file}")?;
            for (index, log) in offsets {
                writeln!(err, "Indexed offset: {index}, found log offset: {log}")?;
            }
        }
        for (file, gaps) in &self.gaps.0 {
            writeln!(err, "Non-consecutive offsets in {file}")?;
            for (offset, next) in gaps {
                writeln!(err, "  {offset} is followed by {next}")?;
            }
        }
        Ok(())
    }
}
