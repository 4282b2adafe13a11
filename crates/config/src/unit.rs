//! Parses and formats setting values in human-readable units, such as `7d` and `10 GiB`. Configuration files
//! and requests contain only plain numbers.

/// Duration suffixes, with their length in milliseconds.
const TIMES: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000), ("ms", 1)];
/// Size suffixes, with their size in bytes.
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
/// Additional duration suffixes that are accepted as input but never printed.
const OTHER_TIMES: [(&str, u64); 4] =
    [("days", 86_400_000), ("hours", 3_600_000), ("m", 60_000), ("sec", 1000)];
/// Additional size suffixes that are only accepted as input. Single letters are binary units, as in JVM
/// options.
const OTHER_SIZES: [(&str, u64); 7] = [
    ("Gi", 1 << 30),
    ("G", 1 << 30),
    ("Mi", 1 << 20),
    ("M", 1 << 20),
    ("Ki", 1 << 10),
    ("K", 1 << 10),
    ("B", 1),
];

/// The unit of a numeric setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A duration, with the length of the unit in milliseconds: `Time(1000)` is a setting in seconds.
    Time(u64),
    /// A size.
    Bytes,
    /// A rate.
    BytesPerSecond,
}

impl Unit {
    /// Infers the unit from the suffix of a setting's name.
    pub fn of(key: &str) -> Option<Self> {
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

    /// Returns examples of valid input, for help texts.
    pub fn examples(self) -> &'static str {
        match self {
            Self::Time(_) => "7d, 12h, 30min or 500ms",
            Self::Bytes => "10 GiB or 500 MB",
            Self::BytesPerSecond => "10 MiB/s or 500 kB/s",
        }
    }

    /// Formats a number in the largest unit that fits, without rounding if possible.
    pub fn format(self, number: u64) -> String {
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

    /// Parses an integer with a unit suffix and converts it to this unit. Returns `None` if the text is
    /// malformed or the result is not an integer.
    pub fn parse(self, text: &str) -> Option<u64> {
        let text = if self == Self::BytesPerSecond { text.trim_end_matches("/s") } else { text };
        let (number, name) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
        let (step, names) = match self {
            Self::Time(step) => (step, TIMES.iter().chain(&OTHER_TIMES[..])),
            _ => (1, SIZES.iter().chain(&OTHER_SIZES[..])),
        };
        // Duration suffixes are case-sensitive, because `M` could mean months.
        let is_named = |known: &str| match self {
            Self::Time(_) => known == name.trim(),
            _ => known.eq_ignore_ascii_case(name.trim()),
        };
        let (_, size) = names.into_iter().find(|(known, _)| is_named(known))?;
        let amount = number.parse::<u64>().ok()?.checked_mul(*size)?;
        amount.is_multiple_of(step).then(|| amount / step)
    }
}
