//! Keeps the most recent events of a run, so that they can be printed after a failure.

use std::{collections::VecDeque, fmt::Write as _};

/// Number of characters of the time at the start of each line.
const TIME_WIDTH: usize = 14;

#[derive(Debug)]
pub(crate) struct Trace {
    lines: VecDeque<String>,
    keep: usize,
    /// Checksum of all events. Equal runs have equal checksums.
    sum: u64,
}

impl Trace {
    pub(crate) fn new(keep: usize) -> Self {
        Self { lines: VecDeque::new(), keep, sum: 0xcbf2_9ce4_8422_2325 }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.keep > 0
    }

    pub(crate) fn add_to_checksum(&mut self, value: u64) {
        self.sum = (self.sum ^ value).wrapping_mul(0x0100_0000_01b3);
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.sum
    }

    pub(crate) fn add(&mut self, at: u64, who: i32, text: &str) {
        if self.keep == 0 {
            return;
        }
        if self.lines.len() == self.keep {
            self.lines.pop_front();
        }
        let mut line = String::new();
        write!(line, "{:>10}.{:03} {who:>4} {text}", at / 1000, at % 1000).expect("strings take all text");
        self.lines.push_back(line);
    }

    pub(crate) fn take(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines).into()
    }
}

/// Returns the last lines of all clusters in the order of time. With two clusters, lines begin with A or B.
pub(crate) fn merge(mut traces: Vec<Vec<String>>, keep: usize) -> Vec<String> {
    if traces.len() == 1 {
        return traces.remove(0);
    }
    let named = ('A'..).zip(&traces).flat_map(|(name, lines)| lines.iter().map(move |line| (name, line)));
    let mut lines: Vec<_> = named.collect();
    lines.sort_by_key(|(_, line)| &line[..TIME_WIDTH]);
    lines[lines.len().saturating_sub(keep)..].iter().map(|(name, line)| format!("{name}{line}")).collect()
}
