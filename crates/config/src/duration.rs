//! Parses ISO 8601 durations as Java's `Duration.parse` does.

/// Parses `PnDTnHnMn.nS`, in upper or lower case. Returns milliseconds, or `None` if the text is malformed.
pub fn java_duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let (sign, rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(&text)),
    };
    let rest = rest.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (days, times) = rest.split_once('T').unwrap_or((rest, ""));
    let mut total = parts(days, &[('D', 86_400_000)])?;
    total = total.checked_add(parts(times, &[('H', 3_600_000), ('M', 60_000), ('S', 1000)])?)?;
    total.checked_mul(sign)
}

/// Returns the milliseconds of the offset reset strategy `by_duration:PnDTnHnMn.nS` (KIP-1106). `None` for
/// any other text, and for negative durations.
pub fn reset_duration_ms(text: &str) -> Option<i64> {
    java_duration_ms(text.strip_prefix("by_duration:")?).filter(|ms| *ms >= 0)
}

/// Sums components such as `1H30M` in milliseconds. They must appear in the order of `units`, and each is
/// optional.
fn parts(mut text: &str, units: &[(char, i64)]) -> Option<i64> {
    let mut total = 0_i64;
    for (unit, millis) in units {
        let Some((number, rest)) = text.split_once(*unit) else { continue };
        let (whole, fraction) = match number.split_once(['.', ',']) {
            Some(parts) if *unit == 'S' => parts,
            _ => (number, ""),
        };
        if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let thousandths: i64 = format!("{fraction:0<3}").get(..3)?.parse().ok()?;
        let thousandths = if whole.starts_with('-') { -thousandths } else { thousandths };
        total =
            total.checked_add(whole.parse::<i64>().ok()?.checked_mul(*millis)?)?.checked_add(thousandths)?;
        text = rest;
    }
    text.is_empty().then_some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations_of_java() {
        for (text, millis) in [
            ("P1D", Some(86_400_000)),
            ("PT1H30M", Some(5_400_000)),
            ("pt0.5s", Some(500)),
            ("PT1,123456789S", Some(1123)),
            ("P1DT1S", Some(86_401_000)),
            ("-PT1S", Some(-1000)),
            ("PT-1.5S", Some(-1500)),
            ("P", None),
            ("PT", None),
            ("P1H", None),
            ("PT1S1M", None),
            ("PT1.5M", None),
            ("PT1.+5S", None),
            ("PT1.1234567890S", None),
            ("1D", None),
        ] {
            assert_eq!(java_duration_ms(text), millis, "{text}");
        }
    }

    #[test]
    fn refuses_offset_reset_when_duration_is_negative() {
        assert_eq!(reset_duration_ms("by_duration:PT1H-59M"), Some(60_000));
        assert_eq!(reset_duration_ms("by_duration:PT0S"), Some(0));
        for text in ["by_duration:-PT1S", "by_duration:", "by_duration", "PT1S"] {
            assert_eq!(reset_duration_ms(text), None, "{text}");
        }
    }
}
