//! The part of Produce that checks records against their schemas (ADR 0077).
//!
//! A batch may name a schema that this broker does not know yet. That batch is postponed, and so are all
//! later ones of the request that need checks. The broker catches up once, and then appends them in order.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_config::{Creator, SchemaValidation};
use ottla_records::validate::Inspector;
use ottla_replica_manager::{AppendOptions, Appended, ProduceRefusal, Replica};
use ottla_types::ErrorCode;

use super::{Appender, appending::Appending};

/// Checks batches against the schemas of the registry.
pub trait SchemaChecks: Send + Sync {
    /// Calls `append` with the checks of `rules`. `waited` is the result of [`wait`](Self::wait).
    ///
    /// # Errors
    /// The refusal of `append`. OPERATION_NOT_ATTEMPTED asks for a wait, and occurs only before one.
    fn check(
        &self,
        client: &Creator<'_>,
        replica: &Replica,
        rules: &SchemaValidation,
        batch_bytes: usize,
        waited: Option<&Result<(), String>>,
        append: &dyn Fn(&mut dyn Inspector) -> Result<Appended, ProduceRefusal>,
    ) -> Result<Appended, ProduceRefusal>;

    /// Waits until this broker knows all registered schemas. `refuses` is false if the topics only count.
    fn wait(&self, refuses: bool) -> BoxFuture<'static, Result<(), String>>;
}

impl Appending<'_> {
    /// Appends a batch after the checks of its topic, if it has any.
    pub(super) fn append_checked(
        &self,
        replica: &Arc<Replica>,
        records: &Bytes,
        options: &AppendOptions<'_>,
    ) -> Result<Appended, ProduceRefusal> {
        let Appender { replicas, schemas, .. } = self.handler;
        let client = self.ctx.creator();
        let Some(rules) = replica.schema_validation() else {
            return replicas.append_for(Some(&client), replica, records, options, None);
        };
        // A follower must not load the schemas for a batch that it refuses anyway.
        if !replica.view().is_leader {
            return Err(ProduceRefusal::code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        if !self.written.postponed.batches.is_empty() {
            return Err(ProduceRefusal::code(ErrorCode::OPERATION_NOT_ATTEMPTED));
        }
        schemas.check(&client, replica, &rules, records.len(), self.waited.as_ref(), &|inspector| {
            replicas.append_for(Some(&client), replica, records, options, Some(inspector))
        })
    }
}
