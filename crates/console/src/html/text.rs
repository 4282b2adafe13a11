//! Formats numbers, times, URLs and commands.

pub(crate) use ottla_diagnosis::text::{count, duration, list, number, quoted, sentence, size};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::request::{PageError, Result};

const NANOS_PER_MS: i128 = 1_000_000;

/// Returns a path with its query.
pub(crate) fn url(path: &str, parameters: &[(&str, &str)]) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

pub(crate) fn rate(bytes_per_second: f32) -> String {
    size(bytes_per_second as u64) + "/s"
}

/// Returns milliseconds since 1970 as a date and a time in UTC.
pub(crate) fn format_timestamp_ms(ms: i64) -> String {
    match OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * NANOS_PER_MS) {
        Ok(time) if ms >= 0 => {
            let (hour, minute, second, millis) = time.to_hms_milli();
            format!("{} {hour:02}:{minute:02}:{second:02}.{millis:03}", time.date())
        }
        _ => super::UNKNOWN.to_owned(),
    }
}

/// Same as [`format_timestamp_ms`], without the milliseconds.
pub(crate) fn format_timestamp(ms: i64) -> String {
    format!("{:.19}", format_timestamp_ms(ms))
}

/// Parses a date in UTC, optionally followed by a partial or full time. Returns milliseconds since 1970.
pub(crate) fn parse_timestamp(text: &str) -> Result<i64> {
    let text = text.trim().trim_end_matches(" UTC").trim_end_matches('Z');
    let missing = "1970-01-01 00:00:00".get(text.len()..).filter(|rest| rest.starts_with([' ', ':']));
    let time = OffsetDateTime::parse(&format!("{text}{}Z", missing.unwrap_or_default()), &Rfc3339);
    match time.map(OffsetDateTime::unix_timestamp_nanos) {
        // The parser would take the sign of an offset from UTC for the separator between date and time.
        Ok(nanos) if nanos >= 0 && matches!(text.as_bytes().get(10), None | Some(b' ' | b'T')) => {
            Ok((nanos / NANOS_PER_MS) as i64)
        }
        _ => Err(PageError::invalid("Write the time in UTC, such as 2026-01-31 14:30.")),
    }
}

/// Parses an offset, which may have separators.
pub(crate) fn parse_offset(text: &str) -> Result<i64> {
    let offset = text.replace(',', "").trim().parse::<u64>();
    Ok(offset.map_err(|_| PageError::invalid("Enter an offset."))?.try_into().unwrap_or(i64::MAX))
}

pub(crate) fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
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
            assert_eq!(parse_timestamp(text).map(format_timestamp).ok().as_deref(), Some(shown));
        }
        assert!(
            ["", "2026-02-30", "1969-12-31", "2026-01-01 25", "now"]
                .iter()
                .all(|text| parse_timestamp(text).is_err())
        );
        let exact = |text| parse_timestamp(text).map(format_timestamp_ms).ok();
        assert_eq!(exact("2026-01-01T00:00:00.05").as_deref(), Some("2026-01-01 00:00:00.050"));
        assert_eq!([exact("2026-01-01 14.30"), exact("2026-01-01T00:00:00.000+01:00")], [None, None]);
        assert_eq!([format_timestamp(-1), format_timestamp(i64::MAX)], ["–", "–"]);
    }

    #[test]
    fn rejects_a_time_when_it_has_an_offset_from_utc() {
        for time in ["T14:30-05", " 14:30 +01", "T14-05:00", " 14:30:00+01", " +01", "-05"] {
            assert!(parse_timestamp(&format!("2026-01-31{time}")).is_err(), "{time}");
        }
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
