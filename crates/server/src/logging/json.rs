//! Log lines as JSON: one object per line, for programs that collect logs.

use std::fmt::{self, Write as _};

use serde_json::Value;
use time::OffsetDateTime;
use tracing::{
    Event,
    field::{Field, Visit},
};

use super::{is_audit, limit, write_message};

/// Writes `time` (UTC), `level`, `logger` and `message`. Lines of the audit log also get their other fields.
pub(super) fn write_line(line: &mut String, wall: i64, event: &Event<'_>) -> fmt::Result {
    let nanos = i128::from(wall) * 1_000_000;
    let time = OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second, milli) = time.to_hms_milli();
    let date = time.date();
    write!(line, "{{\"time\":\"{date}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z\"")?;
    let kind = event.metadata();
    let mut message = String::new();
    write_message(&mut message, event);
    limit::truncate(&mut message, kind);
    let mut members = Members(line);
    members.add("level", kind.level().as_str());
    members.add("logger", kind.target());
    members.add("message", message);
    if is_audit(event) {
        event.record(&mut members);
    }
    line.write_str("}\n")
}

/// Appends members to a JSON object that already has at least one.
struct Members<'a>(&'a mut String);

impl Members<'_> {
    fn add(&mut self, name: &str, value: impl Into<Value>) {
        let value: Value = value.into();
        // Writing to a string cannot fail.
        let _ = write!(self.0, ",\"{name}\":{value}");
    }
}

impl Visit for Members<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() != "message" {
            self.add(field.name(), format!("{value:?}"));
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field.name(), value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field.name(), value);
    }
}
