//! Parses, validates and prints config values the way Kafka does, with the same error messages.

use std::{collections::HashSet, fmt};

use ottla_types::java_double;

use crate::{
    duration::reset_duration_ms,
    key::{ConfigType, Key, Range},
};

/// A valid value of a key.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Value of a BOOLEAN.
    Boolean(bool),
    /// Value of an INT, SHORT or LONG.
    Number(i64),
    /// Value of a DOUBLE.
    Real(f64),
    /// Value of a STRING, CLASS, PASSWORD or an unknown key.
    Text(String),
    /// Value of a LIST.
    List(Vec<String>),
}

/// Why a string is not a valid value for a setting. `Display` prints Kafka's error message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The value does not have the key's type, or is out of range.
    #[error("Invalid value {value} for configuration {key}: {problem}")]
    Invalid {
        /// Name of the key.
        key: &'static str,
        /// The value, or the invalid item of a list.
        value: String,
        /// The rule that the value breaks.
        problem: String,
    },
    /// A list has an empty item.
    #[error("Configuration '{key}' values must not be empty.")]
    EmptyItem {
        /// Name of the key.
        key: &'static str,
    },
}

impl Value {
    /// Parses and checks a value of a key.
    ///
    /// # Errors
    /// If the value does not have the key's type or is out of range.
    pub fn parse(key: &Key, text: &str) -> Result<Self, ValueError> {
        let value = read(key, text)?;
        check(key, &value)?;
        Ok(value)
    }
}

fn invalid(key: &Key, value: impl fmt::Display, problem: impl fmt::Display) -> ValueError {
    ValueError::Invalid { key: key.name, value: value.to_string(), problem: problem.to_string() }
}

/// Trims like Java's `String.trim`, which removes spaces and all control characters below U+0020.
pub fn java_trim(text: &str) -> &str {
    text.trim_matches(|c| c <= ' ')
}

/// Converts a text to the type of the key, without checking its range. Passwords and the values of unknown
/// keys are not trimmed.
fn read(key: &Key, text: &str) -> Result<Value, ValueError> {
    let trimmed = java_trim(text);
    let number = |parsed: Option<i64>| {
        parsed
            .map(Value::Number)
            .ok_or_else(|| invalid(key, text, format_args!("Not a number of type {}", key.kind.name())))
    };
    match key.kind {
        ConfigType::Boolean if trimmed.eq_ignore_ascii_case("true") => Ok(Value::Boolean(true)),
        ConfigType::Boolean if trimmed.eq_ignore_ascii_case("false") => Ok(Value::Boolean(false)),
        ConfigType::Boolean => Err(invalid(key, text, "Expected value to be either true or false")),
        ConfigType::Int => number(trimmed.parse::<i32>().ok().map(i64::from)),
        ConfigType::Short => number(trimmed.parse::<i16>().ok().map(i64::from)),
        ConfigType::Long => number(trimmed.parse().ok()),
        ConfigType::Double => read_double(trimmed)
            .map(Value::Real)
            .ok_or_else(|| invalid(key, text, "Not a number of type DOUBLE")),
        ConfigType::List if trimmed.is_empty() => Ok(Value::List(Vec::new())),
        ConfigType::List => {
            let mut items: Vec<String> = trimmed.split(',').map(|item| java_trim(item).to_owned()).collect();
            if key.range != Range::ThrottledReplicas {
                drop_duplicates(&mut items);
            }
            Ok(Value::List(items))
        }
        ConfigType::String | ConfigType::Class => Ok(Value::Text(trimmed.to_owned())),
        ConfigType::Password | ConfigType::Unknown => Ok(Value::Text(text.to_owned())),
    }
}

/// True if a LIST contains an item twice. Always false for throttled replicas, which may contain duplicates.
pub(crate) fn has_duplicates(key: &Key, text: &str) -> bool {
    let mut seen = HashSet::new();
    let is_checked = key.kind == ConfigType::List && key.range != Range::ThrottledReplicas;
    is_checked && !text.split(',').all(|item| seen.insert(java_trim(item)))
}

/// Removes duplicate items, keeping the first occurrence (KIP-1161).
fn drop_duplicates(items: &mut Vec<String>) {
    let mut seen = HashSet::with_capacity(items.len());
    items.retain(|item| seen.insert(item.clone()));
}

/// Checks a parsed value against the [`Range`] of its key.
fn check(key: &Key, value: &Value) -> Result<(), ValueError> {
    match (key.range, value) {
        (Range::ThrottledReplicas, Value::List(items)) => check_throttled(key, items),
        (_, Value::List(items)) if items.iter().any(String::is_empty) => {
            Err(ValueError::EmptyItem { key: key.name })
        }
        (Range::BetweenOr(low, high, other), Value::Number(n))
            if !(low..=high).contains(n) && *n != other =>
        {
            let problem = format!("Value must be between {low} and {high} or equal to {other}");
            Err(invalid(key, value, problem))
        }
        (_, Value::Number(n)) => check_bounds(key, value, *n as f64),
        (_, Value::Real(n)) => check_bounds(key, value, *n),
        (Range::OneOf(words), Value::Text(text)) => check_list(key, words, std::slice::from_ref(text)),
        (Range::OneOfAnyCase(words), Value::Text(text))
            if !words.iter().any(|word| word.eq_ignore_ascii_case(text)) =>
        {
            Err(invalid(
                key,
                text,
                format_args!("String must be one of (case insensitive): {}", words.join(", ")),
            ))
        }
        (Range::ListOf(words), Value::List(items)) => check_list(key, words, items),
        (Range::NonEmpty, Value::Text(text)) if text.is_empty() => {
            Err(invalid(key, text, "String must be non-empty"))
        }
        (Range::OffsetReset, Value::Text(text)) => check_offset_reset(key, text),
        _ => Ok(()),
    }
}

/// Checks a number against its limits. `NaN` passes, as in Kafka.
fn check_bounds(key: &Key, value: &Value, number: f64) -> Result<(), ValueError> {
    let (low, high) = match key.range {
        Range::AtLeast(low) => (low as f64, f64::INFINITY),
        Range::Between(low, high) => (low as f64, high as f64),
        Range::Fraction(low, high) => (low, high),
        _ => return Ok(()),
    };
    if number < low {
        return Err(invalid(key, value, format_args!("Value must be at least {low}")));
    }
    if number > high {
        return Err(invalid(key, value, format_args!("Value must be no more than {high}")));
    }
    Ok(())
}

fn check_list(key: &Key, words: &[&str], items: &[String]) -> Result<(), ValueError> {
    match items.iter().find(|item| !words.contains(&item.as_str())) {
        Some(item) => Err(invalid(key, item, format_args!("String must be one of: {}", words.join(", ")))),
        None => Ok(()),
    }
}

fn check_throttled(key: &Key, items: &[String]) -> Result<(), ValueError> {
    let is_replica = |item: &String| {
        let number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        // Kafka accepts empty items here.
        item.is_empty()
            || item.split_once(':').is_some_and(|(partition, broker)| number(partition) && number(broker))
    };
    if items == ["*"] || items.iter().all(is_replica) {
        return Ok(());
    }
    let problem = format!(
        "{} must be the literal '*' or a list of replicas in the following format: \
         [partitionId]:[brokerId],[partitionId]:[brokerId],...",
        key.name
    );
    Err(invalid(key, format_args!("[{}]", items.join(", ")), problem))
}

fn check_offset_reset(key: &Key, text: &str) -> Result<(), ValueError> {
    if matches!(text, "latest" | "earliest") || reset_duration_ms(text).is_some() {
        return Ok(());
    }
    let problem = format!(
        "Invalid value `{text}` for configuration {}. The value must be either 'earliest', 'latest' or of the format \
         'by_duration:<PnDTnHnMn.nS>'.",
        key.name
    );
    Err(invalid(key, text, problem))
}

impl fmt::Display for Value {
    /// Prints a value as Kafka does.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(value) => value.fmt(f),
            Self::Number(value) => value.fmt(f),
            Self::Real(value) => f.write_str(&java_double(*value)),
            Self::Text(value) => f.write_str(value),
            Self::List(items) => f.write_str(&items.join(",")),
        }
    }
}

/// Parses like Java's `Double.parseDouble`, except for hexadecimal numbers. A type suffix (`0.5f`) is
/// accepted, and the additional spellings of `NaN` and `Infinity` that Rust allows are rejected.
fn read_double(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if unsigned.starts_with(|c: char| c == '.' || c.is_ascii_digit()) {
        return text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text).parse().ok();
    }
    matches!(unsigned, "NaN" | "Infinity").then(|| text.parse().ok())?
}

/// Returns the default of a key, if it has one.
pub(crate) fn default_of(key: &Key) -> Option<Value> {
    key.default_text().map(|text| Value::parse(key, text).expect("every default parses: tested"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{key::Scope, table::find};

    #[test]
    fn prints_doubles_as_java() {
        let cases = [
            (0.0, "0.0"),
            (0.5, "0.5"),
            (1.0, "1.0"),
            (0.001, "0.001"),
            (0.0001, "1.0E-4"),
            (2147483647.0, "2.147483647E9"),
            (1e7, "1.0E7"),
            (9_999_999.0, "9999999.0"),
            (f64::MAX, "1.7976931348623157E308"),
            (-2.5e-9, "-2.5E-9"),
            (f64::NAN, "NaN"),
        ];
        for (value, text) in cases {
            assert_eq!(java_double(value), text);
        }
    }

    #[test]
    fn prints_values_in_canonical_form() {
        let canonical = |name: &str, text: &str| {
            Value::parse(find(Scope::Broker, name).unwrap(), text).map(|value| value.to_string())
        };
        assert_eq!(canonical("log.retention.ms", " 5 "), Ok("5".into()));
        assert_eq!(canonical("sasl.enabled.mechanisms", "PLAIN , SCRAM"), Ok("PLAIN,SCRAM".into()));
        assert_eq!(canonical("log.cleaner.min.cleanable.ratio", ".25"), Ok("0.25".into()));
        let double = |text| canonical("log.cleaner.io.max.bytes.per.second", text);
        for (text, value) in
            [("0.5f", "0.5"), ("1e3D", "1000.0"), ("-2.", "-2.0"), ("NaN", "NaN"), ("-Infinity", "-Infinity")]
        {
            assert_eq!(double(text).as_deref(), Ok(value), "{text}");
        }
        for text in ["nan", "inf", "infinity", "INFINITY", "0.5ff", "f", ".", "", "+", "1_0"] {
            assert!(double(text).is_err(), "{text}");
        }
        assert_eq!(canonical("log.preallocate", "TRUE"), Ok("true".into()));
        assert_eq!(canonical("log.cleanup.policy", ""), Ok(String::new()));
    }
}
