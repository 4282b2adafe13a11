//! Abbreviates long lists in log lines to the first few names and a count.

use std::fmt::{self, Write as _};

/// Maximum length of one name in bytes. A longer name is truncated.
const MAX_NAME: usize = 1000;

/// Counts names and keeps the first few. Prints as `a-0, a-1 and 998 more`.
#[derive(Clone, Debug)]
pub struct FirstFew {
    count: usize,
    shown: usize,
    text: String,
    max_bytes: usize,
}

impl Default for FirstFew {
    /// Returns a list with capacity for about five partition names.
    fn default() -> Self {
        Self::new(150)
    }
}

impl FirstFew {
    /// Returns an empty list that stops keeping names once its text has reached `max_bytes`.
    pub fn new(max_bytes: usize) -> Self {
        Self { count: 0, shown: 0, text: String::new(), max_bytes }
    }

    /// Counts a name, and formats it only if the list is not full.
    pub fn push(&mut self, name: impl fmt::Display) {
        self.count += 1;
        if self.is_full() {
            return;
        }
        let separator = if self.shown > 0 { ", " } else { "" };
        let most = self.text.len() + MAX_NAME;
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{separator}{name}");
        if self.text.len() > most {
            self.text.truncate(self.text.floor_char_boundary(most));
            self.text.push_str("...");
        }
        self.shown += 1;
    }

    /// True if further names are only counted.
    pub fn is_full(&self) -> bool {
        self.text.len() >= self.max_bytes
    }

    /// Returns the number of all names, kept or not.
    pub fn count(&self) -> usize {
        self.count
    }
}

impl fmt::Display for FirstFew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count - self.shown {
            0 => f.write_str(&self.text),
            more => write!(f, "{} and {more} more", self.text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_the_rest_when_the_list_is_full() {
        let mut list = FirstFew::new(8);
        (0..1000).for_each(|index| list.push(format_args!("a-{index}")));
        assert_eq!((list.count(), list.to_string().as_str()), (1000, "a-0, a-1 and 998 more"));
    }

    #[test]
    fn truncates_a_name_when_it_is_too_long() {
        let mut list = FirstFew::default();
        list.push("€".repeat(5000));
        assert_eq!(list.to_string(), "€".repeat(333) + "...");
    }
}
