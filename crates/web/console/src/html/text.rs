//! Numbers, times, URLs and commands as texts.

use std::fmt::Display;

use time::{Date, Month, OffsetDateTime};

use crate::request::{PageError, Result};

/// Returns a path with its query.
pub(crate) fn url(path: &str, parameters: &[(&str, &str)]) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

/// Returns a whole number with separators, such as `1,234`.
pub(crate) fn number(number: impl Display) -> String {
    let mut text = number.to_string();
    let first = usize::from(text.starts_with('-')) + 1;
    for at in (first..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}

/// Returns a number with its noun, such as `1 topic` or `2 topics`.
pub(crate) fn count(count: impl Display, noun: &str) -> String {
    let count = number(count);
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

pub(crate) fn size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().si().to_string()
}

pub(crate) fn rate(bytes_per_second: f32) -> String {
    size(bytes_per_second as u64) + "/s"
}

/// Returns a duration in its largest fitting unit.
pub(crate) fn duration(ms: i64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min")];
    let (length, unit) = units.into_iter().find(|(length, _)| ms >= 2 * length).unwrap_or((1000, "s"));
    format!("{} {unit}", number(ms.max(0) / length))
}

/// Returns milliseconds since 1970 as a date and a time in UTC.
pub(crate) fn moment(ms: i64) -> String {
    match OffsetDateTime::from_unix_timestamp(ms / 1000) {
        Ok(at) if ms >= 0 => format!("{} {:02}:{:02}:{:02}", at.date(), at.hour(), at.minute(), at.second()),
        _ => super::UNKNOWN.to_owned(),
    }
}

/// Reads a date in UTC, with as much of a time as the user likes. Returns milliseconds since 1970.
pub(crate) fn parse_moment(text: &str) -> Result<i64> {
    let parse = || {
        let parts = text
            .trim()
            .trim_end_matches('Z')
            .split(['-', 'T', ' ', ':'])
            .map(|part| part.parse::<u16>().ok());
        let parts: Vec<u16> =
            parts.collect::<Option<_>>().filter(|parts: &Vec<_>| (3..=6).contains(&parts.len()))?;
        let part = |at: usize| u8::try_from(parts.get(at).copied().unwrap_or(0)).ok();
        let date =
            Date::from_calendar_date(parts[0].into(), Month::try_from(part(1)?).ok()?, part(2)?).ok()?;
        let seconds = date.with_hms(part(3)?, part(4)?, part(5)?).ok()?.assume_utc().unix_timestamp();
        (seconds >= 0).then_some(seconds * 1000)
    };
    parse().ok_or_else(|| PageError::invalid("Write the time in UTC, such as 2026-01-31 14:30."))
}

/// Joins the first items of a list, and counts the rest.
pub(crate) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let mut list = ottla_types::FirstFew::default();
    items.into_iter().for_each(|item| list.push(item));
    list.to_string()
}

pub(crate) fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Gives the text of an error a capital letter and a full stop.
pub(crate) fn sentence(text: &str) -> String {
    let mut letters = text.trim_end_matches('.').chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).chain(['.']).collect()
}

/// Returns one word for a shell. A pasted control character could run a command, so it becomes an escape.
pub(crate) fn quoted(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:,/=@+".contains(c)) {
        return word.to_owned();
    }
    if !word.contains(char::is_control) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let escaped = word.bytes().map(|byte| match byte {
        b' '..=b'~' if !br"'\".contains(&byte) => char::from(byte).to_string(),
        _ => format!(r"\x{byte:02x}"),
    });
    format!("$'{}'", escaped.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_digits_when_there_are_more_than_three() {
        assert_eq!([0, 999, 1000, -100, -1234567].map(number), ["0", "999", "1,000", "-100", "-1,234,567"]);
    }

    #[test]
    fn reads_a_time_when_its_parts_are_valid() {
        for (text, shown) in
            [("2026-01-31", "2026-01-31 00:00:00"), ("2026-01-31T14:30:05Z", "2026-01-31 14:30:05")]
        {
            assert_eq!(parse_moment(text).map(moment).ok().as_deref(), Some(shown));
        }
        assert!(
            ["", "2026-02-30", "1969-12-31", "2026-01-01 25", "now"]
                .iter()
                .all(|text| parse_moment(text).is_err())
        );
        assert_eq!([moment(-1), moment(i64::MAX)], ["–", "–"]);
    }

    #[test]
    fn keeps_one_word_when_a_shell_reads_it() {
        for word in ["plain", "", "a b", "it's; rm $(x) `y` !z \\", "line\nbreak\u{3}'\\ ü"] {
            let line = format!("printf %s {}", quoted(word));
            assert!(!line.contains(char::is_control));
            let printed = std::process::Command::new("bash").args(["-c", &line]).output().expect("bash runs");
            assert_eq!(String::from_utf8_lossy(&printed.stdout), word);
        }
    }
}
