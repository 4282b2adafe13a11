//! The CSV format of `--export` and `--from-file`. Each line is either `topic,partition,offset` or
//! `group,topic,partition,offset`.

use std::collections::BTreeMap;

use ottla_types::TopicPartition;

use super::reset::Offsets;
use crate::{Exception, Result};

/// Formats new offsets as CSV. `order` sorts the partitions of a group.
pub(super) fn write(
    resets: &[(String, Offsets)],
    one_group: bool,
    order: fn(&Offsets) -> Vec<(&TopicPartition, i64)>,
) -> String {
    let mut text = String::new();
    for (group, offsets) in resets {
        for (at, offset) in order(offsets) {
            if !one_group {
                text += &format!("{},", quoted(group));
            }
            text += &format!("{},{},{offset}\n", quoted(&at.topic), at.partition);
        }
    }
    text
}

/// Quotes a field if it is long or contains special characters, as Kafka's tool does.
fn quoted(text: &str) -> String {
    /// Kafka's tool always quotes fields longer than this, to avoid scanning them for special characters.
    const MAX_UNQUOTED_LEN: usize = 24;
    match text.chars().count() > MAX_UNQUOTED_LEN || text.chars().any(|c| c < '-') {
        true => format!("\"{}\"", text.replace('"', "\"\"")),
        false => text.to_owned(),
    }
}

/// Reads a file and returns the offsets of each group. If `groups` has exactly one element, lines may omit
/// the group.
///
/// # Errors
/// The file cannot be read, or a line is malformed.
pub(super) fn read(file: &str, groups: &[&str]) -> Result<BTreeMap<String, Offsets>> {
    let text = std::fs::read_to_string(file)
        .map_err(|error| Exception::unreadable(file, &error).wrap_in_runtime_exception())?;
    parse(&text, groups).map_err(|line| {
        let text = format!(
            "{file}: expected topic,partition,offset or group,topic,partition,offset in line '{line}'"
        );
        Exception::new("java.io.IOException", text).wrap_in_runtime_exception()
    })
}

/// Parses the CSV text. The error is the first malformed line.
fn parse<'a>(text: &'a str, groups: &[&str]) -> Result<BTreeMap<String, Offsets>, &'a str> {
    let mut plans: BTreeMap<String, Offsets> = BTreeMap::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        let mut cells = cells(line);
        if cells.len() == 3
            && let [group] = groups
        {
            cells.insert(0, (*group).to_owned());
        }
        let [group, topic, partition, offset] = &cells[..] else { return Err(line) };
        let (Ok(partition), Ok(offset)) = (partition.trim().parse(), offset.trim().parse()) else {
            return Err(line);
        };
        plans
            .entry(group.clone())
            .or_default()
            .insert(TopicPartition::new(topic.as_str(), partition), offset);
    }
    Ok(plans)
}

/// Splits a line at commas that are not quoted.
fn cells(line: &str) -> Vec<String> {
    let mut cells = vec![String::new()];
    let mut is_quoted = false;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        let cell = cells.last_mut().expect("never empty");
        match c {
            '"' if is_quoted && chars.next_if_eq(&'"').is_some() => cell.push('"'),
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted => cells.push(String::new()),
            c => cell.push(c),
        }
    }
    cells
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_it_writes() {
        let long = "a-topic-with-a-long-name-in-quotes";
        let offsets: Offsets =
            [(TopicPartition::new("t", 1), 5), (TopicPartition::new(long, 0), 7)].into_iter().collect();
        let resets = vec![("a \"b\", c".to_owned(), offsets)];
        fn order(offsets: &Offsets) -> Vec<(&TopicPartition, i64)> {
            offsets.iter().map(|(at, offset)| (at, *offset)).collect()
        }
        let text = write(&resets, false, order);
        let group = "\"a \"\"b\"\", c\"";
        assert_eq!(text, format!("{group},\"{long}\",0,7\n{group},t,1,5\n"));
        assert_eq!(parse(&text, &[]), Ok(resets.iter().cloned().collect()));
        let text = write(&resets, true, order);
        assert_eq!(parse(&text, &["a \"b\", c"]), Ok(resets.into_iter().collect()));
    }

    #[test]
    fn names_malformed_lines() {
        for line in ["t", "t,0", "t,0,x", "g,t,0,1,2"] {
            assert_eq!(parse(&format!("t,0,1\n{line}\n"), &["g"]), Err(line));
        }
        assert_eq!(parse("t,0,1", &["g", "h"]), Err("t,0,1"));
    }
}
