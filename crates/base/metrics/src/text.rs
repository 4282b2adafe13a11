//! Prometheus's text format, version 0.0.4.

use std::{
    borrow::Borrow,
    fmt::{Display, Write as _},
};

/// Size in bytes at which a chunk of the page is sent.
const CHUNK_BYTES: usize = 64 << 10;

/// A writer for a page of metrics. All samples of a metric must be adjacent, so write one [`Family`] after
/// the other.
///
/// The page is streamed in chunks, because it takes megabytes if there are thousands of partitions.
pub struct MetricsWriter {
    chunk: String,
    send: Box<dyn FnMut(String) -> bool>,
    /// False if the reader is gone. Further samples are ignored then.
    is_open: bool,
}

/// A metric with its samples.
pub struct Family<'a> {
    writer: &'a mut MetricsWriter,
    name: &'a str,
    /// Type and help text. The first sample writes them, so a metric without samples is not on the page.
    header: Option<(&'static str, &'a str)>,
}

/// Labels of a sample, as written in the text: `{topic="orders"}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Labels(String);

impl MetricsWriter {
    /// Begins a page whose chunks are passed to `send`, which returns false if the reader is gone.
    #[must_use]
    pub fn new(send: impl FnMut(String) -> bool + 'static) -> Self {
        Self { chunk: String::new(), send: Box::new(send), is_open: true }
    }

    /// Begins a metric that only grows.
    pub fn counter<'a>(&'a mut self, name: &'a str, help: &'a str) -> Family<'a> {
        Family { writer: self, name, header: Some(("counter", help)) }
    }

    /// Begins a metric that may grow and fall.
    pub fn gauge<'a>(&'a mut self, name: &'a str, help: &'a str) -> Family<'a> {
        Family { writer: self, name, header: Some(("gauge", help)) }
    }

    /// Sends the last chunk.
    pub fn finish(mut self) {
        if !self.chunk.is_empty() {
            let _ = (self.send)(self.chunk);
        }
    }
}

impl Family<'_> {
    /// Adds the sample without labels.
    pub fn value(&mut self, value: impl Display) {
        self.sample(&Labels::default(), value);
    }

    /// Adds the samples with these labels and values.
    pub fn samples(&mut self, samples: impl IntoIterator<Item = (impl Borrow<Labels>, impl Display)>) {
        samples.into_iter().for_each(|(labels, value)| self.sample(labels.borrow(), value));
    }

    /// Adds samples that differ in one label. Each item is the label's value and the sample's.
    pub fn by(&mut self, label: &str, samples: impl IntoIterator<Item = (impl Display, impl Display)>) {
        self.samples(samples.into_iter().map(|(key, value)| (Labels::default().with(label, key), value)));
    }

    /// Adds a sample.
    pub fn sample(&mut self, labels: &Labels, value: impl Display) {
        let Self { name, writer: MetricsWriter { chunk, send, is_open }, header } = self;
        if !*is_open {
            return;
        }
        if let Some((kind, help)) = header.take() {
            writeln!(chunk, "# HELP {name} {help}\n# TYPE {name} {kind}").expect("cannot fail");
        }
        chunk.push_str(name);
        chunk.push_str(&labels.0);
        writeln!(chunk, " {value}").expect("cannot fail");
        if chunk.len() >= CHUNK_BYTES {
            *is_open = send(std::mem::replace(chunk, String::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 8)));
        }
    }
}

impl Labels {
    /// Returns the labels with these names and values.
    #[must_use]
    pub fn new(labels: &[(&str, &dyn Display)]) -> Self {
        labels.iter().fold(Self::default(), |all, (name, value)| all.with(name, value))
    }

    /// Returns the labels of both. They must have no name in common.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        let (Some(own), Some(more)) = (self.0.strip_suffix('}'), other.0.strip_prefix('{')) else {
            return if self.0.is_empty() { other.clone() } else { self.clone() };
        };
        Self(format!("{own},{more}"))
    }

    /// Returns the length of the labels in the text.
    #[must_use]
    pub fn text_len(&self) -> usize {
        self.0.len()
    }

    /// Adds a label. Replaces NUL characters, because Prometheus refuses a page that has one.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Display) -> Self {
        self.0.pop();
        self.0.push(if self.0.is_empty() { '{' } else { ',' });
        write!(self.0, "{name}=\"").expect("cannot fail");
        let start = self.0.len();
        write!(self.0, "{value}").expect("cannot fail");
        if self.0[start..].contains(['\\', '"', '\n', '\0']) {
            let escaped = self.0[start..].replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            self.0.truncate(start);
            self.0.push_str(&escaped.replace('\0', "\u{fffd}"));
        }
        self.0.push_str("\"}");
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_labels() {
        let [one, two] = [Labels::new(&[("a", &1)]), Labels::new(&[("b", &2), ("c", &3)])];
        assert_eq!(one.and(&two), Labels::new(&[("a", &1), ("b", &2), ("c", &3)]));
        assert_eq!(one.and(&Labels::default()), one);
        assert_eq!(Labels::default().and(&one), one);
    }

    #[test]
    fn replaces_nul_in_labels() {
        assert_eq!(Labels::new(&[("client", &"a\0b")]).0, "{client=\"a\u{fffd}b\"}");
    }

    #[test]
    fn stops_writing_when_reader_is_gone() {
        let (sender, parts) = std::sync::mpsc::channel();
        let mut text = MetricsWriter::new(move |chunk| {
            sender.send(chunk.len()).expect("the test receives");
            false
        });
        let mut many = text.gauge("many", "Fills several parts");
        (0..CHUNK_BYTES).for_each(|value| many.value(value));
        text.finish();
        assert_eq!(parts.iter().count(), 1);
    }

    #[test]
    fn writes_families_with_escaped_labels() {
        let (sender, parts) = std::sync::mpsc::channel();
        let mut text = MetricsWriter::new(move |chunk| sender.send(chunk).is_ok());
        text.gauge("empty", "Has no samples");
        let mut family = text.counter("requests_total", "Requests");
        family.value(7);
        family.sample(&Labels::new(&[("group", &"a\\b\"c\nd"), ("partition", &3)]), 0.5);
        text.gauge("up", "State").value(f64::NAN);
        let expected = "# HELP requests_total Requests\n\
            # TYPE requests_total counter\n\
            requests_total 7\n\
            requests_total{group=\"a\\\\b\\\"c\\nd\",partition=\"3\"} 0.5\n\
            # HELP up State\n# TYPE up gauge\nup NaN\n";
        let mut many = text.gauge("many", "Fills several parts");
        (0..CHUNK_BYTES).for_each(|value| many.value(value));
        text.finish();
        let parts: Vec<String> = parts.iter().collect();
        assert!(
            parts.len() > 2
                && parts.iter().all(|chunk| chunk.len() < CHUNK_BYTES + 100 && chunk.ends_with('\n'))
        );
        assert!(parts[0].starts_with(expected), "{}", parts[0]);
    }
}
