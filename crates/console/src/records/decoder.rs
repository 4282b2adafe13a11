//! Decodes the keys and values that name a schema (ADR 0078).
//!
//! A read must not wait while it holds a batch. So it ends at a record with an unknown schema, lets the
//! decoder load that schema, and begins there again.

use std::{cell::RefCell, collections::BTreeMap, hash::BuildHasher as _, sync::Arc};

use axum::http::StatusCode;
use futures::FutureExt as _;
use ottla_records::RecordView;
use ottla_schema_format::envelope::{Envelope, KEY_HEADER, SchemaId, VALUE_HEADER};
use tokio::{sync::Mutex, time::Instant};

use super::show::Preview;
use crate::{
    html,
    registry::{MAX_MESSAGE, Registry, Schema, id_text},
    request::Request,
};

/// Maximum number of failed lookups of a page, for keys and for values. Further unknown ids stay bytes.
///
/// Binary data can look as if each record had another id.
const MAX_FAILURES: usize = 20;
/// Bytes of a window that one microsecond of decoding counts. A tiny record can need much work.
const BYTES_PER_MICROSECOND: usize = 128;

const CROWDED: &str = "Other schemas use the console's memory. Try again.";

/// The key or the value of a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Key,
    Value,
}

impl Part {
    pub(crate) const BOTH: [Self; 2] = [Self::Key, Self::Value];

    pub(crate) fn name(self) -> &'static str {
        ["key", "value"][self as usize]
    }

    /// Returns the name of the header that may have the schema's id.
    pub(crate) fn header(self) -> &'static [u8] {
        [KEY_HEADER, VALUE_HEADER][self as usize]
    }

    /// Returns the subject that serializers choose by default.
    pub(crate) fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    pub(crate) fn of<'r>(self, record: &RecordView<'r>) -> Option<&'r [u8]> {
        [record.key, record.value][self as usize]
    }

    /// Returns this part if it names a schema. Ids begin at 1, so a small binary number names none.
    pub(crate) fn envelope<'r>(self, record: &RecordView<'r>) -> Option<Envelope<'r>> {
        let data = self.of(record)?;
        let header = record.headers.filter(|it| it.key == self.header()).last().and_then(|it| it.value);
        Envelope::split(header, data).filter(|it| !matches!(it.id, SchemaId::Id(..=0)))
    }
}

/// A key or value as JSON.
pub(crate) struct Decoded {
    pub json: String,
    /// The name of Protobuf's message.
    pub message: Option<String>,
}

/// The ids of a record's key and value, if they must be looked up.
pub(super) type Unknown = [Option<SchemaId>; 2];

/// Decodes records of one topic. It must run on the thread for records.
pub(crate) struct Decoder<'a> {
    request: &'a Request,
    topic: &'a str,
    pub registry: Registry<'a>,
    began: Instant,
    /// The first parts of the keys in the cache.
    scopes: [u64; 2],
    /// The reasons of the failed lookups for keys, and for values.
    failed: RefCell<[BTreeMap<SchemaId, String>; 2]>,
    /// The first reason why a key, and a value, was not decoded.
    faults: RefCell<[Option<String>; 2]>,
    /// The partitions of a page mostly lack the same schema.
    turn: Mutex<()>,
}

impl<'a> Decoder<'a> {
    /// Returns a decoder for the request's topic, or `None` if the console has no registry.
    pub(crate) fn of(request: &'a Request) -> Option<Self> {
        Self::of_topic(request, request.text("topic"))
    }

    pub(super) fn of_topic(request: &'a Request, topic: &'a str) -> Option<Self> {
        let scope = |part: Part| {
            request.shared.tokens.hash_one((&request.user, request.remote.address.ip(), part.subject(topic)))
        };
        Some(Self {
            request,
            topic,
            registry: Registry::of(request)?,
            began: Instant::now(),
            scopes: Part::BOTH.map(scope),
            failed: RefCell::default(),
            faults: RefCell::default(),
            turn: Mutex::new(()),
        })
    }

    /// Returns a schema, or the reason why this page gets none. `None` if it must be looked up.
    fn schema(&self, part: Part, id: SchemaId) -> Option<Result<Arc<Schema>, String>> {
        let key = (self.scopes[part as usize], id);
        let cache = self.request.shared.schemas.lock();
        if let Some(schema) = cache.get(&key, self.began) {
            return Some(Ok(schema));
        }
        let failed = &self.failed.borrow()[part as usize];
        Some(Err(match failed.get(&id) {
            Some(reason) => reason.clone(),
            None if cache.is_silent(self.began) => "The schema registry does not answer in time.".into(),
            None if failed.len() >= MAX_FAILURES => {
                format!("{MAX_FAILURES} lookups have failed, so this page makes no more. Open the record.")
            }
            None => return None,
        }))
    }

    pub(super) fn unknown(&self, record: &RecordView<'_>) -> Option<Unknown> {
        let unknown =
            |part: Part| part.envelope(record).map(|it| it.id).filter(|id| self.schema(part, *id).is_none());
        Some(Part::BOTH.map(unknown)).filter(|ids| ids.iter().any(Option::is_some))
    }

    /// Looks schemas up. The value comes first, because a binary key may only look as if it had an id.
    pub(super) async fn load(&self, ids: Unknown) {
        let _turn = self.turn.lock().await;
        for part in [Part::Value, Part::Key] {
            let Some(id) = ids[part as usize].filter(|id| self.schema(part, *id).is_none()) else { continue };
            let subject = part.subject(self.topic);
            let loading = async { self.registry.parse(&self.registry.by_id(id, &subject).await?).await };
            let loaded = loading.boxed_local().await;
            let mut cache = self.request.shared.schemas.lock();
            match loaded {
                Ok(schema) => cache.insert((self.scopes[part as usize], id), schema),
                Err(fault) => {
                    if fault.status == StatusCode::GATEWAY_TIMEOUT {
                        cache.note_silence();
                    }
                    self.failed.borrow_mut()[part as usize]
                        .insert(id, format!("{:.MAX_MESSAGE$}", fault.text));
                }
            }
        }
    }

    /// Returns a part as JSON, or the reason why it stays bytes.
    pub(crate) fn decode(&self, part: Part, data: &Envelope<'_>) -> Result<Decoded, String> {
        let schema = self.schema(part, data.id).unwrap_or_else(|| Err(CROWDED.into()));
        let decoded = schema.and_then(|schema| {
            let limit = self.request.shared.memory.schema_limit();
            if data.payload.len() > limit {
                return Err(format!("The console decodes up to {}. Use a client.", html::size(limit as u64)));
            }
            let decoded = schema.decode(data, limit);
            decoded.map_err(|why| format!("The bytes do not fit the schema {}. {why}", id_text(data.id)))
        });
        if let Err(reason) = &decoded {
            self.faults.borrow_mut()[part as usize].get_or_insert_with(|| reason.clone());
        }
        decoded.map(|(json, message)| Decoded { json: without_controls(json), message })
    }

    /// Returns the parts of which one was not decoded, each with the first reason.
    pub(crate) fn faults(&self) -> Vec<(Part, String)> {
        let faults = Part::BOTH.into_iter().zip(self.faults.borrow().clone());
        faults.filter_map(|(part, reason)| Some((part, reason?))).collect()
    }
}

/// The key and the value of a record as JSON, as far as they are decoded.
#[derive(Default)]
pub(crate) struct Texts {
    pub json: [Option<String>; 2],
    /// The work for them, in bytes.
    pub bytes: usize,
}

impl Texts {
    pub(crate) fn of(decoder: Option<&Decoder<'_>>, record: Option<RecordView<'_>>) -> Self {
        let Some((decoder, record)) = decoder.zip(record) else { return Self::default() };
        let start = Instant::now();
        let json = Part::BOTH.map(|part| Some(decoder.decode(part, &part.envelope(&record)?).ok()?.json));
        Self { json, bytes: start.elapsed().as_micros() as usize * BYTES_PER_MICROSECOND }
    }

    /// Returns the JSON of a part, or else its bytes.
    pub(crate) fn or_bytes<'r>(&'r self, part: Part, record: &RecordView<'r>) -> Option<&'r [u8]> {
        self.json[part as usize].as_deref().map(str::as_bytes).or(part.of(record))
    }

    /// Returns the key and the value as lists show them.
    pub(super) fn previews(&self, record: &RecordView<'_>) -> [Preview; 2] {
        Part::BOTH.map(|part| Preview::of(self.or_bytes(part, record)))
    }
}

/// Escapes the control characters that JSON allows in strings. Avro's bytes have them, and pages show no such
/// text. Line breaks can only be between tokens, and become spaces.
fn without_controls(json: String) -> String {
    if !json.contains(char::is_control) {
        return json;
    }
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\n' | '\r' | '\t' => out.push(' '),
            _ if c.is_control() => out += &format!("\\u{:04X}", c as u32),
            _ => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_one_line_of_text_when_json_has_control_characters() {
        assert_eq!(without_controls("{\r\n\"a\":\"\u{7f}\u{85}ö\"}".into()), r#"{  "a":"\u007F\u0085ö"}"#);
    }
}
