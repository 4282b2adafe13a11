//! Reads and shows the values of settings with units, such as `7d` and `10 GiB`.

use crate::request::{PageError, Result};

/// Names of durations, with their milliseconds.
const TIMES: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000), ("ms", 1)];
/// Names of sizes, with their bytes.
const SIZES: [(&str, u64); 8] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1000),
];

/// The meaning of a setting's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// A duration. The number counts steps of so many milliseconds.
    Time(u64),
    Bytes,
    BytesPerSecond,
}

impl Unit {
    /// Returns the unit that the end of a key's name tells.
    pub(crate) fn of(key: &str) -> Option<Self> {
        let endings = [
            (".ms", Self::Time(1)),
            (".seconds", Self::Time(1000)),
            (".minutes", Self::Time(60_000)),
            (".hours", Self::Time(3_600_000)),
            (".bytes", Self::Bytes),
            (".buffer.size", Self::Bytes),
            (".bytes.per.second", Self::BytesPerSecond),
            (".throttled.rate", Self::BytesPerSecond),
            ("_byte_rate", Self::BytesPerSecond),
        ];
        endings.into_iter().find(|(ending, _)| key.ends_with(ending)).map(|(_, unit)| unit)
    }

    pub(crate) fn examples(self) -> &'static str {
        match self {
            Self::Time(_) => "7d, 12h, 30min or 500ms",
            Self::Bytes => "10 GiB or 500 MB",
            Self::BytesPerSecond => "10 MiB/s or 500 kB/s",
        }
    }

    /// Returns a number in the largest unit that fits, if possible without rounding.
    pub(crate) fn show(self, number: u64) -> String {
        let (amount, names) = match self {
            Self::Time(step) => (number.saturating_mul(step), &TIMES[..]),
            _ => (number, &SIZES[..]),
        };
        let mut fitting = names.iter().filter(|(_, size)| amount >= *size);
        let exact = fitting.clone().find(|(_, size)| amount % size == 0 && amount / size < 10_000);
        let text = match (exact, fitting.next()) {
            (Some((name, size)), _) => format!("{} {name}", amount / size),
            (None, Some((name, size))) => format!("about {:.1} {name}", amount as f64 / *size as f64),
            (None, None) if matches!(self, Self::Time(_)) => "0 ms".into(),
            (None, None) => format!("{amount} B"),
        };
        if self == Self::BytesPerSecond { text + "/s" } else { text }
    }

    fn read(self, text: &str) -> Option<u64> {
        let bytes = |text: &str| text.parse::<bytesize::ByteSize>().ok().map(|size| size.0);
        match self {
            Self::Time(step) => {
                let nanos = humantime::parse_duration(text).ok()?.as_nanos();
                let step = u128::from(step) * 1_000_000;
                (nanos % step == 0).then_some(nanos / step)?.try_into().ok()
            }
            Self::Bytes => bytes(text),
            Self::BytesPerSecond => bytes(text.strip_suffix("/s").unwrap_or(text)),
        }
    }
}

/// Returns a value as Kafka writes it: a number in the key's own unit. Other values stay as they are.
pub(crate) fn plain(key: &str, text: &str) -> Result<String> {
    match Unit::of(key) {
        Some(unit) if text.parse::<f64>().is_err() => {
            let number = unit.read(text).map(|number| number.to_string());
            let help = || format!("Enter a number for {key}, or a value such as {}.", unit.examples());
            number.ok_or_else(|| PageError::invalid(help()))
        }
        _ => Ok(text.to_owned()),
    }
}

/// Returns a plain value with its unit. Returns `None` if it has no unit, or is a code such as -2.
pub(crate) fn with_unit(key: &str, value: &str) -> Option<String> {
    let unit = Unit::of(key)?;
    match value.parse().ok()? {
        i64::MAX => Some("no limit".into()),
        -1 if key.contains("retention.") => Some("no limit".into()),
        number => Some(unit.show(number.try_into().ok()?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_value_when_it_was_shown() {
        for (key, number, shown) in [
            ("retention.ms", "604800000", "7 d"),
            ("retention.ms", "5400000", "90 min"),
            ("retention.ms", "7", "7 ms"),
            ("log.retention.hours", "168", "7 d"),
            ("segment.bytes", "1073741824", "1 GiB"),
            ("retention.bytes", "1500000000", "1500 MB"),
            ("retention.bytes", "12", "12 B"),
            ("producer_byte_rate", "5000", "5 kB/s"),
        ] {
            assert_eq!(with_unit(key, number).as_deref(), Some(shown));
            assert_eq!(plain(key, shown).ok().as_deref(), Some(number));
        }
        assert_eq!(with_unit("max.message.bytes", "1048588").as_deref(), Some("about 1.0 MiB"));
    }

    #[test]
    fn refuses_a_value_when_its_unit_does_not_fit() {
        for (key, text) in [
            ("retention.ms", "7 GB"),
            ("retention.ms", "-1d"),
            ("retention.ms", "5ns"),
            ("retention.ms", ""),
            ("retention.bytes", "7d"),
            ("retention.bytes", "1,5 GB"),
            ("log.retention.hours", "30min"),
        ] {
            assert!(plain(key, text).is_err(), "{key}={text}");
        }
    }
}
