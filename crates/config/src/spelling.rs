//! Suggests a correction for a mistyped key, option or command.

/// Returns the most similar known word, if `word` is probably a misspelling of it. `None` if `word` is known.
pub fn closest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let longest = (word.len() / 4).clamp(1, 6);
    let similar = known.into_iter().filter(|name| name.len().abs_diff(word.len()) <= longest);
    let (edits, name) = similar.map(|name| (distance(word.as_bytes(), name.as_bytes()), name)).min()?;
    (1..=longest).contains(&edits).then_some(name)
}

/// Returns the edit distance between two words, where an edit inserts, removes or replaces a byte, or swaps
/// two adjacent ones. The running time is proportional to the product of the lengths, which `closest` limits.
fn distance(a: &[u8], b: &[u8]) -> usize {
    let mut last: Vec<usize> = (0..=b.len()).collect();
    let mut before_last: Vec<usize> = Vec::new();
    for (i, x) in a.iter().enumerate() {
        let mut row = vec![i + 1];
        for (j, y) in b.iter().enumerate() {
            let edits = (last[j] + usize::from(x != y)).min(last[j + 1] + 1).min(row[j] + 1);
            let is_swap = i > 0 && j > 0 && *x == b[j - 1] && *y == a[i - 1];
            row.push(if is_swap { edits.min(before_last[j - 1] + 1) } else { edits });
        }
        before_last = std::mem::replace(&mut last, row);
    }
    last[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_a_word_only_when_it_is_similar() {
        let meant = |word| closest(word, ["list", "last", "describe"]);
        assert_eq!(["lsit", "lis", "listt", "lizt"].map(meant), [Some("list"); 4]);
        assert_eq!(meant("dsecirbe"), Some("describe"));
        assert_eq!(["list", "tsil", "create", ""].map(meant), [None; 4]);
    }
}
