//! Tells the user which lines of the input have been written.

use serde_json::json;

use crate::{
    commands::{Output, count, error_line},
    console,
    topic_writer::{Delivery, OutgoingRecord},
};

/// Consecutive lines with the same outcome. Without a `last` line, the range extends to the end of the input.
struct LineRange {
    delivery: Delivery,
    first: u64,
    last: Option<u64>,
}

/// The outcome of all lines so far. It stays small, because the command stops at the first failed batch.
#[derive(Default)]
pub(super) struct DeliveryReport {
    ranges: Vec<LineRange>,
    written: usize,
}

impl DeliveryReport {
    /// Adds the next records of the input.
    pub(super) fn add(&mut self, records: &[OutgoingRecord]) {
        for record in records {
            self.written += usize::from(record.delivery.get() == Delivery::Written);
            self.extend(record.delivery.get(), Some(record.line));
        }
    }

    /// Gives all further lines up to `last` this outcome.
    fn extend(&mut self, delivery: Delivery, last: Option<u64>) {
        match self.ranges.last_mut() {
            Some(range) if range.delivery == delivery => range.last = last,
            previous => {
                let first = previous.and_then(|range| range.last).unwrap_or(0) + 1;
                self.ranges.push(LineRange { delivery, first, last });
            }
        }
    }

    /// Prints the number of records or, after an error, the outcome of each line.
    pub(super) fn print(mut self, topic: &str, error: Option<&anyhow::Error>, output: &mut Output) {
        let error = error.map(|error| format!("{error:#}").replace(char::is_control, " "));
        let mut object = json!({ "topic": topic, "record_count": self.written });
        let mut text = String::new();
        if let Some(error) = &error {
            self.extend(Delivery::NotWritten, None);
            object["error"] = json!(error);
            text = error_line(error);
        }
        for (delivery, field, label) in [
            (Delivery::Written, "written", "Lines written"),
            (Delivery::Unknown, "unknown", "Lines that may or may not have been written"),
            (Delivery::NotWritten, "not_written", "Lines not written"),
        ] {
            let ranges = self.ranges.iter().filter(|range| range.delivery == delivery);
            object[field] = ranges.clone().map(|range| json!([range.first, range.last])).collect();
            let lines: Vec<_> = ranges.map(LineRange::text).collect();
            if !lines.is_empty() {
                text += &format!("{label}: {}\n", lines.join(", "));
            }
        }
        output.print_json(|| object);
        match error {
            Some(_) => console::error(&text),
            None => output.line(format_args!("Wrote {} to {topic}.", count(self.written, "record"))),
        }
    }
}

impl LineRange {
    fn text(&self) -> String {
        match self.last {
            None => format!("{} and any later ones", self.first),
            Some(last) if last == self.first => last.to_string(),
            Some(last) => format!("{}-{last}", self.first),
        }
    }
}
