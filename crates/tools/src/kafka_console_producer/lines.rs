//! Parses lines into records like Kafka's `LineMessageReader`.

use ottla_record_text::{OwnedHeaders, OwnedRecord};

use crate::{Exception, Result, Settings, hints, java};

/// The reader's known properties, which are used to suggest corrections for misspelled ones.
const KEYS: &[&str] = &[
    "parse.key",
    "key.separator",
    "parse.headers",
    "headers.delimiter",
    "headers.separator",
    "headers.key.separator",
    "ignore.error",
    "null.marker",
];

/// Parses lines according to the reader properties, and counts them for error messages.
#[derive(Clone, Debug)]
pub(super) struct LineReader {
    parse_key: bool,
    key_separator: String,
    parse_headers: bool,
    /// Separates all headers from the rest of the line.
    headers_delimiter: String,
    /// Separates headers from each other.
    headers_separator: String,
    headers_key_separator: String,
    ignore_error: bool,
    null_marker: Option<String>,
    line: u64,
}

impl LineReader {
    /// Reads the settings: `parse.key`, `key.separator` and so on.
    ///
    /// # Errors
    /// Two separators are the same.
    pub(super) fn new(settings: &Settings) -> Result<Self> {
        hints::suggest_keys(settings, KEYS);
        let text = |key: &str, default: &str| settings.get(key).unwrap_or(default).to_owned();
        let reader = Self {
            parse_key: settings.is_true("parse.key", false),
            key_separator: text("key.separator", "\t"),
            parse_headers: settings.is_true("parse.headers", false),
            headers_delimiter: text("headers.delimiter", "\t"),
            headers_separator: text("headers.separator", ","),
            headers_key_separator: text("headers.key.separator", ":"),
            ignore_error: settings.is_true("ignore.error", false),
            null_marker: settings.get("null.marker").map(str::to_owned),
            line: 0,
        };
        let null = reader.null_marker.as_ref();
        let delimiter = &reader.headers_delimiter;
        let separator = &reader.headers_separator;
        let key = &reader.headers_key_separator;
        for (is_same, names) in [
            (delimiter == separator, "headers.delimiter and headers.separator"),
            (delimiter == key, "headers.delimiter and headers.key.separator"),
            (separator == key, "headers.separator and headers.key.separator"),
            (Some(&reader.key_separator) == null, "null.marker and key.separator"),
            (Some(separator) == null, "null.marker and headers.separator"),
            (Some(delimiter) == null, "null.marker and headers.delimiter"),
            (Some(key) == null, "null.marker and headers.key.separator"),
        ] {
            if is_same {
                return Err(Exception::kafka(format!("{names} may not be equal")));
            }
        }
        Ok(reader)
    }

    /// Returns the record of the next line.
    ///
    /// # Errors
    /// The line lacks a separator, unless `ignore.error` is true.
    pub(super) fn record(&mut self, line: &str) -> Result<OwnedRecord> {
        self.line += 1;
        let (headers, rest) =
            self.split_field(self.parse_headers, line, line, &self.headers_delimiter, "headers delimiter")?;
        let (key, value) =
            self.split_field(self.parse_key, line, rest, &self.key_separator, "key separator")?;
        let or_null =
            |text: &str| Some(text.to_owned()).filter(|text| self.null_marker.as_ref() != Some(text));
        let headers = headers.and_then(or_null).map_or(Ok(Vec::new()), |headers| self.headers(&headers))?;
        Ok(OwnedRecord {
            key: key.and_then(or_null).map(Into::into),
            value: or_null(value).map(Into::into),
            headers,
        })
    }

    /// Splits the headers or the key off `rest` at `separator`, if parsing of that field is enabled.
    fn split_field<'a>(
        &self,
        is_enabled: bool,
        line: &str,
        rest: &'a str,
        separator: &str,
        name: &str,
    ) -> Result<(Option<&'a str>, &'a str)> {
        let parts = if is_enabled { rest.split_once(separator) } else { None };
        match parts {
            Some((part, rest)) => Ok((Some(part), rest)),
            None if is_enabled && !self.ignore_error => {
                Err(Exception::kafka(format!("No {name} found on line number {}: '{line}'", self.line)))
            }
            None => Ok((None, rest)),
        }
    }

    fn headers(&self, text: &str) -> Result<OwnedHeaders> {
        let parts = java::without_trailing_empty(text.split(&self.headers_separator).collect());
        let null = self.null_marker.as_deref();
        let header = |pair: &str| match pair.split_once(&self.headers_key_separator) {
            Some((key, _)) if Some(key) == null => Err(Exception::kafka(format!(
                "Header keys should not be equal to the null marker '{key}' as they can't be null"
            ))),
            Some((key, value)) => Ok((key.into(), (Some(value) != null).then(|| value.into()))),
            None if self.ignore_error => Ok((pair.into(), None)),
            None => {
                let line = self.line;
                Err(Exception::kafka(format!(
                    "No header key separator found in pair '{pair}' on line number {line}"
                )))
            }
        };
        parts.into_iter().map(header).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(settings: &[&str]) -> Result<LineReader, String> {
        let mut all = Settings::default();
        all.set_all(settings);
        LineReader::new(&all).map_err(|error| error.to_string())
    }

    fn records(settings: &[&str], lines: &[&str]) -> Vec<Result<String, String>> {
        let mut reader = reader(settings).expect("valid settings");
        let show = |record: OwnedRecord| {
            let null =
                |text: Option<Vec<u8>>| text.map_or("NULL".into(), |it| String::from_utf8(it).unwrap());
            let headers: Vec<_> = record
                .headers
                .into_iter()
                .map(|(key, value)| format!("{}={}", null(Some(key)), null(value)))
                .collect();
            format!("{} | {} | {}", headers.join(" "), null(record.key), null(record.value))
        };
        lines.iter().map(|line| reader.record(line).map(show).map_err(|error| error.to_string())).collect()
    }

    #[test]
    fn splits_headers_key_and_value() {
        assert_eq!(records(&[], &["a\tb"]), [Ok(" | NULL | a\tb".into())]);
        let key = records(&["parse.key=true", "key.separator=:"], &["k:v:w", "v"]);
        assert_eq!(
            key,
            [Ok(" | k | v:w".into()), Err("No key separator found on line number 2: 'v'".into())]
        );
        let all = ["parse.key=TRUE", "parse.headers=true", "null.marker=-"];
        assert_eq!(
            records(&all, &["a:1,b:-\tk\tv", "-\t-\t-", "a\tk\tv", "-:1\tk\tv"]),
            [
                Ok("a=1 b=NULL | k | v".into()),
                Ok(" | NULL | NULL".into()),
                Err("No header key separator found in pair 'a' on line number 3".into()),
                Err("Header keys should not be equal to the null marker '-' as they can't be null".into()),
            ]
        );
        let lenient =
            records(&["parse.key=true", "parse.headers=true", "ignore.error=true"], &["v", "h\tk\tv"]);
        assert_eq!(lenient, [Ok(" | NULL | v".into()), Ok("h=NULL | k | v".into())]);
    }

    #[test]
    fn refuses_equal_separators() {
        let same = reader(&["headers.separator=:"]).err();
        assert_eq!(same.as_deref(), Some("headers.separator and headers.key.separator may not be equal"));
        let same = reader(&["null.marker=\t"]).err();
        assert_eq!(same.as_deref(), Some("null.marker and key.separator may not be equal"));
    }
}
