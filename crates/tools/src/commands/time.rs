//! Points in time on the command line.

use std::ops::Range;

use ottla_config::Unit;
use ottla_types::{Clock as _, SystemClock};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::group_tools::utc_offset;

/// The years 1973 to 5138. Other numbers are seconds, microseconds, or durations without their unit.
const PLAUSIBLE_MS: Range<i64> = 100_000_000_000..100_000_000_000_000;

/// Parses an RFC 3339 timestamp, milliseconds since 1970, or a duration before now, such as `1h`. Returns
/// milliseconds since 1970, which are never negative, because ListOffsets gives those other meanings.
pub(super) fn parse_time(text: &str) -> Result<i64, &'static str> {
    parse_at(text, SystemClock::new().wall().0).ok_or(
        "give a duration before now (30min, 1h, 7d), a timestamp (2026-01-31T14:30:00Z), or milliseconds \
         since 1970",
    )
}

fn parse_at(text: &str, now_ms: i64) -> Option<i64> {
    if let Some(ago) = Unit::Time(1).parse(text.trim_end_matches(" ago")) {
        return Some(now_ms.saturating_sub_unsigned(ago).max(0));
    }
    let number = text.parse().ok().filter(|ms| PLAUSIBLE_MS.contains(ms));
    number.or_else(|| timestamp(text)).filter(|ms| *ms >= 0)
}

/// Parses an RFC 3339 timestamp, whose seconds or whole time may be missing. The default zone is UTC.
fn timestamp(text: &str) -> Option<i64> {
    let (date, rest) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let (time, zone) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
    let seconds = if time.len() == "00:00".len() { ":00" } else { "" };
    let local = OffsetDateTime::parse(&format!("{date}T{time}{seconds}Z"), &Rfc3339).ok()?;
    let ms = local.unix_timestamp() * 1000 + i64::from(local.millisecond());
    Some(ms - i64::from(utc_offset(zone)?.whole_seconds()) * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_timestamps_and_durations() {
        for (text, ms) in [
            ("2022-04-15T05:20:00.5Z", 1_650_000_000_500),
            ("2022-04-15T06:50:00+01:30", 1_650_000_000_000),
            ("2022-04-15 05:20", 1_650_000_000_000),
            ("2022-04-15", 1_649_980_800_000),
            ("1650000000006", 1_650_000_000_006),
            ("1s", 4000),
            ("2s ago", 3000),
            ("7d", 0),
        ] {
            assert_eq!(parse_at(text, 5000), Some(ms), "{text}");
        }
        for text in [
            "7",
            "1650000000",
            "1650000000000000",
            "",
            "-1",
            "1M",
            "yesterday",
            "2022-02-30",
            "2022-04-15T05",
            "2022-04-15T05:20+ü",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
