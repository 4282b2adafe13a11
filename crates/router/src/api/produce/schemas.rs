//! The part of Produce that validates records against their schemas (ADR 0077).
//!
//! A batch may refer to a schema that this broker does not know yet. That batch is postponed, and so are all
//! later batches of the request that need validation. The broker then catches up with the schema registry
//! once, and appends the postponed batches in order.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_config::{SchemaValidation, StateCreator};
use ottla_records::validate::Inspector;
use ottla_replica_manager::{AppendOptions, AppendResult, ProduceRefusal, Replica};
use ottla_types::ErrorCode;

use super::{Appender, appending::Appending};

/// Validates batches against the schemas in the registry.
pub trait SchemaChecks: Send + Sync {
    /// Calls `append` with an inspector that enforces `validation`. `wait_result` is the result of
    /// [`wait`](Self::wait), if the caller has already waited.
    ///
    /// # Errors
    /// The error of `append`. OPERATION_NOT_ATTEMPTED means that the caller must wait and retry, and is only
    /// returned if it has not waited yet.
    fn check(
        &self,
        client: &StateCreator<'_>,
        replica: &Replica,
        validation: &SchemaValidation,
        batch_bytes: usize,
        wait_result: Option<&Result<(), String>>,
        append: &dyn Fn(&mut dyn Inspector) -> Result<AppendResult, ProduceRefusal>,
    ) -> Result<AppendResult, ProduceRefusal>;

    /// Waits until this broker knows all registered schemas. `refuses` is false if the topics only count
    /// invalid records instead of rejecting them.
    fn wait(&self, refuses: bool) -> BoxFuture<'static, Result<(), String>>;
}

impl Appending<'_> {
    /// Appends a batch, validating it first if its topic has schema validation enabled.
    pub(super) fn append_checked(
        &self,
        replica: &Arc<Replica>,
        records: &Bytes,
        options: &AppendOptions<'_>,
    ) -> Result<AppendResult, ProduceRefusal> {
        let Appender { replicas, schemas, .. } = self.appender;
        let client = self.ctx.creator();
        let Some(validation) = replica.schema_validation() else {
            return replicas.append_for(Some(&client), replica, records, options, None);
        };
        // A follower must not load the schemas for a batch that it refuses anyway.
        if !replica.view().is_leader {
            return Err(ProduceRefusal::code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        // Once a batch is postponed, so are all later ones that need validation.
        if !self.progress.postponed.batches.is_empty() {
            return Err(ProduceRefusal::code(ErrorCode::OPERATION_NOT_ATTEMPTED));
        }
        schemas.check(&client, replica, &validation, records.len(), self.wait_result.as_ref(), &|inspector| {
            replicas.append_for(Some(&client), replica, records, options, Some(inspector))
        })
    }
}
