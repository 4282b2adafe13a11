//! Times and durations on the command line, in Java's formats.

use time::{Date, Month, PrimitiveDateTime, Time, UtcOffset};

use crate::{Exception, Result, hints};

/// Parses `2026-01-31T00:00:00.000` with an optional time zone, such as `Z`, `+01` or `+01:30`. The default
/// is UTC. Returns milliseconds since the Unix epoch.
///
/// # Errors
/// Java's exception for a malformed time.
pub(super) fn datetime(text: &str) -> Result<i64> {
    let parse_error = |text: String| {
        hints::print_at_exit(
            "Write the time as 2026-01-31T14:30:00.000, which is UTC. A zone may follow: +01:00.",
        );
        Exception::new("java.text.ParseException", text)
    };
    let Some((date, rest)) = text.split_once('T') else {
        return Err(parse_error(
            "Error parsing timestamp. It does not contain a 'T' according to ISO8601 format".into(),
        ));
    };
    let zone = rest.find(['Z', '+', '-']).unwrap_or(rest.len());
    let parsed = || {
        let numbers = |text: &str, separators: &[char]| -> Option<Vec<i64>> {
            text.split(separators).map(|part| part.parse().ok().filter(|number| *number >= 0)).collect()
        };
        let [year, month, day] = numbers(date, &['-'])?[..] else { return None };
        let [hour, minute, second, milli] = numbers(&rest[..zone], &[':', '.'])?[..] else { return None };
        let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
        let date =
            Date::from_calendar_date(i32::try_from(year).ok()?, month, u8::try_from(day).ok()?).ok()?;
        let small = |number: i64| u8::try_from(number).ok();
        let milli = u16::try_from(milli).ok()?;
        let time = Time::from_hms_milli(small(hour)?, small(minute)?, small(second)?, milli).ok()?;
        let moment = PrimitiveDateTime::new(date, time).assume_offset(utc_offset(&rest[zone..])?);
        i64::try_from(moment.unix_timestamp_nanos() / 1_000_000).ok()
    };
    let with_zone = if zone == rest.len() { format!("{text}Z") } else { text.into() };
    parsed().ok_or_else(|| parse_error(format!("Unparseable date: \"{with_zone}\"")))
}

/// Parses a time zone offset. An empty string means UTC.
pub(crate) fn utc_offset(text: &str) -> Option<UtcOffset> {
    if ["", "Z"].contains(&text) {
        return Some(UtcOffset::UTC);
    }
    let (sign, digits) = match text.split_at_checked(1)? {
        ("+", digits) => (1, digits.replace(':', "")),
        ("-", digits) => (-1, digits.replace(':', "")),
        _ => return None,
    };
    let (hours, minutes) = digits.split_at_checked(2)?;
    let minutes: i8 = if minutes.is_empty() { 0 } else { minutes.parse().ok()? };
    UtcOffset::from_hms(sign * hours.parse::<i8>().ok()?, sign * minutes, 0).ok()
}

/// Parses `PnDTnHnMn.nS`. Returns milliseconds.
///
/// # Errors
/// Java's exception for a malformed duration.
pub(super) fn duration(text: &str) -> Result<i64> {
    ottla_config::java_duration_ms(text).ok_or_else(|| {
        hints::print_at_exit(
            "Write the duration as PT30M for 30 minutes, or as P1DT2H for a day and two hours.",
        );
        Exception::new("java.time.format.DateTimeParseException", "Text cannot be parsed to a Duration")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values were produced by Java 17.
    #[test]
    fn parses_times_with_and_without_zone() {
        for (text, millis) in [
            ("2022-04-15T05:20:00.006", 1_650_000_000_006),
            ("2022-04-15T05:20:00.006Z", 1_650_000_000_006),
            ("2022-04-15T06:20:00.006+01", 1_650_000_000_006),
            ("2022-04-15T03:50:00.006-01:30", 1_650_000_000_006),
        ] {
            assert_eq!(datetime(text), Ok(millis), "{text}");
        }
        let refused = |text| datetime(text).map_err(|error| error.to_string());
        let unparseable = |text| Err(format!("Unparseable date: \"{text}\""));
        assert_eq!(refused("2022-04-15T05:20:00"), unparseable("2022-04-15T05:20:00Z"));
        assert_eq!(refused("2022-13-15T05:20:00.000"), unparseable("2022-13-15T05:20:00.000Z"));
        assert!(refused("2022-04-15").is_err_and(|text| text.contains("does not contain a 'T'")));
    }
}
