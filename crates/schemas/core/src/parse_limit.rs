//! Bounds the memory of parsing, which is far more than the size of a schema's text.
//!
//! A node parses no schema above a size that follows from its memory budget, allows each parse one step per
//! byte of that limit, and works on only one large schema at a time. A parse then takes at most about a tenth
//! of the budget, which comes from the reserve outside the memory pools.

use std::cell::OnceCell;

use ottla_schema_format::{
    Invalid,
    limits::{MAX_STEPS, limit_parse_steps},
};
use parking_lot::{Mutex, MutexGuard};

use crate::parsed::{ParsedSchema, Source};

/// A schema with its references may be at most `max_state_bytes` divided by this number.
const SOURCES_PER_STATE: usize = 32;
/// The size in bytes of a schema with its references that every node parses, however little memory it has.
const MIN_SOURCE_LIMIT: usize = 128 << 10;
/// A schema is large if it exceeds the limit divided by this number. Smaller ones are parsed in parallel.
const SMALL_SOURCES: usize = 64;

/// The size limit of a node, and its lock for large schemas.
pub(crate) struct ParseLimit {
    max_bytes: usize,
    large: Mutex<()>,
}

/// Holds the lock for large schemas from the first such parse of a request or a validation pass until its
/// end, because the parsed schemas stay in memory for that long.
#[derive(Default)]
pub(crate) struct ParsePermit<'a>(OnceCell<MutexGuard<'a, ()>>);

impl ParseLimit {
    pub(crate) fn new(max_state_bytes: usize) -> Self {
        Self { max_bytes: MIN_SOURCE_LIMIT.max(max_state_bytes / SOURCES_PER_STATE), large: Mutex::default() }
    }

    /// True if a parse of this many bytes, which took this many steps, has reached neither limit.
    pub(crate) fn covers(&self, bytes: usize, steps: usize) -> bool {
        bytes <= self.max_bytes && steps < self.max_bytes.min(MAX_STEPS)
    }

    /// Fails if `source` is too large for this node.
    pub(crate) fn check_size(&self, source: &Source) -> Result<(), Invalid> {
        let max = self.max_bytes;
        if source.bytes() > max {
            return Err(Invalid(format!(
                "The schema and its references exceed this node's limit of {max} bytes. Make them smaller, \
                 or give the node more memory."
            )));
        }
        Ok(())
    }

    /// Parses a schema within this node's limits. For a large one, it first waits for the lock.
    pub(crate) fn parse<'a>(
        &'a self,
        source: &Source,
        permit: &ParsePermit<'a>,
    ) -> Result<ParsedSchema, Invalid> {
        self.check_size(source)?;
        if source.bytes() > self.max_bytes / SMALL_SOURCES {
            permit.0.get_or_init(|| self.large.lock());
        }
        limit_parse_steps(self.max_bytes, || source.parse())
    }
}
