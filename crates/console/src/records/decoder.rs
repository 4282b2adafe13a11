//! Converts keys and values to JSON for the web console, if they carry the id of a schema in the schema
//! registry (ADR 0078).
//!
//! A page creates one [`Decoder`] for its topic. The schemas themselves are in a cache that all pages share.
//! A page must not wait for the registry while it holds a batch in memory, so looking up a schema and
//! decoding are separate steps, which the fetch loop takes for each record:
//!
//! 1. `unknown_schema_ids` checks whether the record needs a schema that is not cached. If so, the loop drops
//!    its batch.
//! 2. `load` fetches that schema, or remembers the error for the rest of the page. The loop then fetches
//!    again, starting at the same record.
//! 3. [`DecodedRecord::of`] decodes the record from the cache, without waiting. A key or value that cannot be
//!    decoded is shown as raw bytes, or as text if its schema is a JSON Schema.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    hash::BuildHasher as _,
    sync::Arc,
};

use axum::http::StatusCode;
use futures::FutureExt as _;
use ottla_record_text::{DecodedJson, KeyOrValue, as_text};
use ottla_records::RecordView;
use ottla_registry_client::{MAX_MESSAGE, Schema};
use ottla_schema_format::envelope::{Envelope, SchemaId};
use tokio::{sync::Mutex, time::Instant};

use super::show::Preview;
use crate::{html, registry::Registry, request::Request};

/// Maximum number of failed lookups per page, counted separately for keys and values. After that, data with
/// unknown ids is shown as raw bytes.
///
/// The limit is needed because arbitrary binary data can look as if every record had a different id.
const MAX_FAILURES: usize = 20;
/// Converts decoding time to bytes. A page limits each step of reading by a number of bytes, and decoding
/// must count toward that limit because even a tiny record can be expensive to decode.
const BYTES_PER_MICROSECOND: usize = 128;

const CACHE_FULL: &str = "The console's schema cache is full. Try again.";

/// A key or value as JSON.
pub(crate) struct Decoded {
    pub json: String,
    /// The name of the Protobuf message.
    pub message: Option<String>,
}

/// The schema ids of a record's key and value that still have to be looked up.
pub(super) type UnknownSchemaIds = [Option<SchemaId>; 2];

/// Decodes the records of one topic. It must run on the [record thread](super::thread).
pub(crate) struct Decoder<'a> {
    request: &'a Request,
    topic: &'a str,
    pub registry: Registry<'a>,
    began: Instant,
    /// Hashes of the user, the client address and the subject, for record keys and for record values.
    /// Together with a schema id, they form the keys of the schema cache.
    scopes: [u64; 2],
    /// The error of each failed lookup, for keys and for values.
    failed_lookups: RefCell<[BTreeMap<SchemaId, String>; 2]>,
    /// The first decoding error, for keys and for values.
    decode_errors: RefCell<[Option<String>; 2]>,
    /// True once a key, or a value, has proved to have a schema. Other binary data can begin like an id.
    has_schema: [Cell<bool>; 2],
    /// Serializes lookups, because the partitions of a page usually need the same schema.
    lookup_lock: Mutex<()>,
}

impl<'a> Decoder<'a> {
    /// Returns a decoder for the request's topic, or `None` if the console has no registry.
    pub(crate) fn of(request: &'a Request) -> Option<Self> {
        Self::of_topic(request, request.text("topic"))
    }

    pub(super) fn of_topic(request: &'a Request, topic: &'a str) -> Option<Self> {
        let client = (&request.user, request.remote.address.ip());
        let scope = |part: KeyOrValue| request.shared.hash_key.hash_one((client, part.subject(topic)));
        Some(Self {
            request,
            topic,
            registry: Registry::of(request)?,
            began: Instant::now(),
            scopes: KeyOrValue::BOTH.map(scope),
            failed_lookups: RefCell::default(),
            decode_errors: RefCell::default(),
            has_schema: Default::default(),
            lookup_lock: Mutex::new(()),
        })
    }

    /// Returns a cached schema, or the reason why this page cannot get it. Returns `None` if it has to be
    /// looked up.
    fn schema(&self, part: KeyOrValue, id: SchemaId) -> Option<Result<Arc<Schema>, String>> {
        let key = (self.scopes[part as usize], id);
        let cache = self.request.shared.schemas.lock();
        if let Some(schema) = cache.get(&key, self.began) {
            return Some(Ok(schema));
        }
        let failed = &self.failed_lookups.borrow()[part as usize];
        Some(Err(match failed.get(&id) {
            Some(reason) => reason.clone(),
            None if cache.has_timed_out(self.began) => "The schema registry does not answer in time.".into(),
            None if failed.len() >= MAX_FAILURES => {
                format!("{MAX_FAILURES} schema lookups have failed, so this page stopped. Open the record.")
            }
            None => return None,
        }))
    }

    /// Returns the record's schema ids that need a lookup, or `None` if there are none.
    pub(super) fn unknown_schema_ids(&self, record: &RecordView<'_>) -> Option<UnknownSchemaIds> {
        let unknown = |part: KeyOrValue| {
            part.envelope(record).map(|it| it.id).filter(|id| self.schema(part, *id).is_none())
        };
        Some(KeyOrValue::BOTH.map(unknown)).filter(|ids| ids.iter().any(Option::is_some))
    }

    /// Loads schemas from the registry. The value's schema is loaded first, because the page has limited time
    /// for lookups, and a binary key may only appear to have an id.
    pub(super) async fn load(&self, ids: UnknownSchemaIds) {
        let _guard = self.lookup_lock.lock().await;
        for part in [KeyOrValue::Value, KeyOrValue::Key] {
            let Some(id) = ids[part as usize].filter(|id| self.schema(part, *id).is_none()) else { continue };
            let subject = part.subject(self.topic);
            let loaded = self.registry.schema_by_id(id, &subject).boxed_local().await;
            let mut cache = self.request.shared.schemas.lock();
            match loaded {
                Ok(schema) => cache.insert((self.scopes[part as usize], id), schema),
                Err(error) => {
                    if error.status == StatusCode::GATEWAY_TIMEOUT {
                        cache.record_timeout();
                    }
                    self.failed_lookups.borrow_mut()[part as usize]
                        .insert(id, format!("{:.MAX_MESSAGE$}", error.text));
                }
            }
        }
    }

    /// Decodes a key or value to JSON, or returns the reason why that failed.
    pub(crate) fn decode(&self, part: KeyOrValue, data: &Envelope<'_>) -> Result<Decoded, String> {
        let schema = self.schema(part, data.id).unwrap_or_else(|| Err(CACHE_FULL.into()));
        let limit = self.request.shared.memory.schema_limit();
        let is_too_large = schema.is_ok() && data.payload.len() > limit;
        let decoded = schema.and_then(|schema| {
            if is_too_large {
                return Err(format!("The console decodes up to {}. Use a client.", html::size(limit as u64)));
            }
            schema.decode(data, limit)
        });
        self.has_schema[part as usize]
            .update(|has| has || decoded.is_ok() || is_too_large || data.in_header.is_some());
        if let Err(reason) = &decoded {
            self.decode_errors.borrow_mut()[part as usize].get_or_insert_with(|| reason.clone());
        }
        decoded.map(|(json, message)| Decoded { json, message })
    }

    /// Returns why decoded JSON does not fit its schema. The other formats cannot be decoded unless they fit.
    pub(crate) fn mismatch(&self, part: KeyOrValue, id: SchemaId, json: &str) -> Option<String> {
        let schema = self.schema(part, id)?.ok().filter(|schema| schema.is_text)?;
        schema.encode("", json).err().map(|reason| reason.0)
    }

    /// Returns the bytes to show for a key or value that cannot be decoded. Malformed JSON is shown without
    /// its schema id, which would make it look binary.
    pub(crate) fn undecoded<'r>(&self, part: KeyOrValue, record: &RecordView<'r>) -> Option<&'r [u8]> {
        let is_text = |data: &Envelope<'_>| {
            matches!(self.schema(part, data.id), Some(Ok(schema)) if schema.is_text)
                && as_text(data.payload, false).is_some()
        };
        part.envelope(record).filter(is_text).map(|data| data.payload).or(part.of(record))
    }

    /// Returns the first decoding error for keys and the first for values. If none of them has proved to have
    /// a schema, and the topic has no subject for them, they are taken for plain binary data.
    pub(crate) async fn decode_errors(decoder: Option<&Self>) -> Vec<(KeyOrValue, String)> {
        let Some(this) = decoder else { return Vec::new() };
        let mut errors = Vec::new();
        for (part, reason) in KeyOrValue::BOTH.into_iter().zip(this.decode_errors.take()) {
            if let Some(reason) = reason
                && (this.has_schema[part as usize].get()
                    || !this.registry.lacks(&part.subject(this.topic)).await)
            {
                errors.push((part, reason));
            }
        }
        errors
    }
}

/// The key and the value of a record as JSON, if they could be decoded.
#[derive(Default)]
pub(crate) struct DecodedRecord {
    pub json: DecodedJson,
    /// The time spent on decoding, converted to bytes with [`BYTES_PER_MICROSECOND`].
    pub bytes: usize,
}

impl DecodedRecord {
    pub(crate) fn of(decoder: Option<&Decoder<'_>>, record: Option<RecordView<'_>>) -> Self {
        let Some((decoder, record)) = decoder.zip(record) else { return Self::default() };
        let start = Instant::now();
        let json =
            KeyOrValue::BOTH.map(|part| Some(decoder.decode(part, &part.envelope(&record)?).ok()?.json));
        Self { json, bytes: start.elapsed().as_micros() as usize * BYTES_PER_MICROSECOND }
    }

    /// Returns the key and the value as lists show them.
    pub(super) fn previews(&self, decoder: Option<&Decoder<'_>>, record: &RecordView<'_>) -> [Preview; 2] {
        KeyOrValue::BOTH.map(|part| match decoder {
            Some(decoder) if self.json[part as usize].is_none() => {
                Preview::of(decoder.undecoded(part, record))
            }
            _ => Preview::of(part.json_or_bytes(&self.json, record)),
        })
    }
}
