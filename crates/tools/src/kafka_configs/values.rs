//! Values of `--add-config`, `--add-config-file` and `--delete-config`.

use crate::{Exception, ParsedOptions, Result, Settings, java};

/// The values that `--alter` sets, and the keys that it removes.
pub(super) struct Changes {
    pub added: Vec<(String, String)>,
    pub deleted: Vec<String>,
}

/// Returns the keys and values to set, in the order of Kafka's tool.
pub(super) fn added(options: &ParsedOptions) -> Result<Vec<(String, String)>> {
    let mut entries = Vec::new();
    if let Some(file) = options.value("add-config-file")? {
        entries = Settings::load(Some(file))?.into_pairs();
    }
    if let Some(text) = options.value("add-config")? {
        entries = pairs(text)?;
    }
    for (key, _) in &entries {
        if !key.chars().all(|c| c.is_ascii_alphanumeric() || "$._-".contains(c)) {
            return Err(Exception::illegal_argument(format!(
                "Invalid character found for config key: {key}"
            )));
        }
    }
    Ok(java::map_order(entries, |(key, _)| key))
}

/// Parses `k1=v1,k2=[v2,v3]`. If a key is repeated, its last value wins.
fn pairs(text: &str) -> Result<Vec<(String, String)>> {
    let mut entries: Vec<(String, String)> = Vec::new();
    for part in java::without_trailing_empty(split_outside(text, ',')) {
        let [key, value] = split_outside(part, '=')[..] else {
            return Err(Exception::illegal_argument(
                "requirement failed: Invalid entity config: all configs to be added must be in the format \"key=val\" \
                 or  \"key=[val1,val2]\" to group values which contain commas.",
            ));
        };
        let key = key.trim();
        entries.retain(|(known, _)| known != key);
        entries.push((key.into(), value.replace(['[', ']'], "").trim().into()));
    }
    Ok(entries)
}

/// Splits a string at separators that are not inside brackets.
fn split_outside(text: &str, separator: char) -> Vec<&str> {
    let is_outside = |rest: &str| rest.find(']').is_none_or(|end| rest[..end].contains('['));
    let mut parts = Vec::new();
    let mut start = 0;
    for (at, _) in text.match_indices(separator) {
        if is_outside(&text[at + 1..]) {
            parts.push(&text[start..at]);
            start = at + 1;
        }
    }
    parts.push(&text[start..]);
    parts
}

/// Returns the keys to remove.
pub(super) fn deleted(options: &ParsedOptions) -> Vec<String> {
    let all = options.values("delete-config").into_iter().flat_map(|keys| keys.split(','));
    all.filter(|key| !key.is_empty()).map(|key| key.trim().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_commas_in_brackets() {
        let entries = pairs("a=1, b = [x,y=z],c=").expect("valid");
        let expected = [("a", "1"), ("b", "x,y=z"), ("c", "")].map(|(key, value)| (key.into(), value.into()));
        assert_eq!(entries, expected);
        for wrong in ["a", "a=1=2", "a=1,b"] {
            assert!(pairs(wrong).is_err(), "{wrong}");
        }
    }
}
