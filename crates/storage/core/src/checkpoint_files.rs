//! The text formats of Kafka's offset checkpoint files and of `leader-epoch-checkpoint`.

use ottla_types::{LeaderEpoch, Offset, TopicPartition};

/// Formats `recovery-point-offset-checkpoint` and similar files: version, count, then `topic partition
/// offset` lines.
pub fn offsets_text<'a>(entries: impl ExactSizeIterator<Item = (&'a TopicPartition, Offset)>) -> String {
    with_header(entries.map(|(name, offset)| format!("{} {} {offset}\n", name.topic, name.partition)))
}

/// Parses the text of [`offsets_text`]. Returns `None` if any line is malformed.
pub fn parse_offsets(text: &str) -> Option<Vec<(TopicPartition, Offset)>> {
    let lines = body(text)?;
    lines
        .map(|line| {
            let mut words = line.split(' ');
            let partition = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
            Some((partition, words.next()?.parse().ok()?))
        })
        .collect()
}

/// Formats `leader-epoch-checkpoint`: version, count, then `epoch start-offset` lines.
pub fn epochs_text(epochs: &[(LeaderEpoch, Offset)]) -> String {
    with_header(epochs.iter().map(|(epoch, start)| format!("{epoch} {start}\n")))
}

/// Parses the text of [`epochs_text`]. Returns `None` if it is malformed or an epoch or offset goes down.
pub fn parse_epochs(text: &str) -> Option<Vec<(LeaderEpoch, Offset)>> {
    let epochs: Vec<(LeaderEpoch, Offset)> = body(text)?
        .map(|line| {
            let (epoch, start) = line.split_once(' ')?;
            Some((epoch.parse().ok()?, start.parse().ok()?))
        })
        .collect::<Option<_>>()?;
    epochs.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1).then_some(epochs)
}

/// Joins the version, the count and the lines.
fn with_header(lines: impl ExactSizeIterator<Item = String>) -> String {
    std::iter::once(format!("0\n{}\n", lines.len())).chain(lines).collect()
}

/// Returns the lines after version and count, or `None` if their number differs from the count.
fn body(text: &str) -> Option<impl Iterator<Item = &str>> {
    let mut lines = text.lines();
    if lines.next()? != "0" {
        return None;
    }
    let count: usize = lines.next()?.parse().ok()?;
    (lines.clone().count() == count).then_some(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_texts_it_formats() {
        let entries = [(TopicPartition::new("a.b", 0), 5), (TopicPartition::new("c", 12), 0)];
        let text = offsets_text(entries.iter().map(|(partition, offset)| (partition, *offset)));
        assert_eq!(text, "0\n2\na.b 0 5\nc 12 0\n");
        assert_eq!(parse_offsets(&text), Some(entries.to_vec()));
        assert_eq!(parse_offsets("0\n3\na 0 5\n"), None);
        assert_eq!(parse_offsets(""), None);

        assert_eq!(parse_epochs(&epochs_text(&[(0, 0), (3, 17)])), Some(vec![(0, 0), (3, 17)]));
        assert_eq!(parse_epochs("0\n2\n3 17\n0 0\n"), None);
    }
}
