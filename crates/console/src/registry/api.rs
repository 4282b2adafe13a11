//! The calls of the schema registry's API that need a permission on a subject.
//!
//! An external registry sees only the console's credentials, so the console checks the user's ACLs itself
//! (`enforces_acls`). A [`Subject`] argument shows that the user may read that subject. A schema that is
//! looked up by id has no subject yet, so the client first searches for a readable subject that uses it.

use axum::http::StatusCode;
use ottla_registry_client::{
    CompatibilityResult, Schema, SchemaDefinition, SubjectVersion, Transport as _, Version,
};
use ottla_schema_format::envelope::SchemaId;
use ottla_schemas_core::Operation;

use super::{Registry, Subject};
use crate::{
    change::audit_failure,
    request::{PageError, Result},
};

impl Registry<'_> {
    /// Returns the subjects that the user may read. Without a prefix, it lists all contexts.
    pub(crate) async fn subjects(&self, prefix: Option<&str>) -> Result<Vec<String>> {
        Ok(self.client().subjects(prefix).await?)
    }

    /// Returns the numbers of the live versions, and optionally of soft-deleted ones, in ascending order.
    pub(crate) async fn versions(&self, subject: &Subject, with_deleted: bool) -> Result<Vec<i32>> {
        Ok(self.client().versions(&subject.name, with_deleted).await?)
    }

    /// True if the registry says that a subject does not exist, and the user may know that.
    pub(crate) async fn lacks(&self, subject: &str) -> bool {
        self.may_read(subject)
            && self.client().versions(subject, true).await.is_err_and(|it| it.is_not_found())
    }

    /// Returns the version with the given number, or else the latest live version.
    pub(crate) async fn version(&self, subject: &Subject, number: Option<i32>) -> Result<Version> {
        Ok(self.client().version(&subject.name, number).await?)
    }

    /// Returns the parsed schema of a record. `subject` selects the context of an id.
    pub(crate) async fn schema_by_id(&self, id: SchemaId, subject: &str) -> Result<Schema> {
        self.parse(&self.client().by_id(id, subject).await?).await
    }

    /// Parses a version. Its references need no permission, because the user may read the version itself.
    pub(crate) async fn parse(&self, version: &Version) -> Result<Schema> {
        Ok(self.client().parse(version).await?)
    }

    /// Returns a version with this schema that the user may read, preferring one of `subject`.
    pub(crate) async fn find_version(&self, id: SchemaId, subject: &str) -> Result<SubjectVersion> {
        Ok(self.client().find_version(id, subject).await?)
    }

    /// Returns the compatibility level that is in effect for a subject.
    pub(crate) async fn level(&self, subject: &Subject) -> Result<String> {
        Ok(self.client().level(&subject.name).await?)
    }

    pub(crate) async fn set_level(&self, subject: &Subject, level: &str) -> Result<()> {
        self.require_change(Operation::AlterConfigs, subject)?;
        Ok(self.client().set_level(&subject.name, level).await?)
    }

    /// Deletes all versions of a subject.
    pub(crate) async fn delete(&self, subject: &Subject, is_permanent: bool) -> Result<()> {
        self.require_change(Operation::Delete, subject)?;
        Ok(self.client().delete(&subject.name, None, is_permanent).await?)
    }

    /// Checks that the user may read a draft's references. References that the latest version already has
    /// need no permission.
    async fn check_references(&self, subject: &Subject, draft: &SchemaDefinition) -> Result<()> {
        if !self.enforces_acls() || draft.references().is_empty() {
            return Ok(());
        }
        let latest = self.version(subject, None).await;
        let existing = latest.map_or_else(|_| Vec::new(), |it| it.schema.references_of(&it.at.subject));
        for new in draft.references_of(subject.target.as_ref().unwrap_or(&subject.name)) {
            if !existing.iter().any(|old| old.subject == new.subject && old.version == new.version) {
                self.authorize_subject(&new.subject).await?;
            }
        }
        Ok(())
    }

    /// Checks whether a schema is compatible with the subject, without changing anything.
    pub(crate) async fn check(
        &self,
        subject: &Subject,
        draft: &SchemaDefinition,
    ) -> Result<CompatibilityResult> {
        self.check_references(subject, draft).await?;
        Ok(self.client().check(&subject.name, draft).await?)
    }

    /// Registers a schema, and returns its id.
    pub(crate) async fn register(&self, subject: &Subject, draft: &SchemaDefinition) -> Result<i32> {
        self.require_change(Operation::Write, subject)?;
        self.check_references(subject, draft).await?;
        self.client().register(&subject.name, draft).await.map_err(PageError::from).map_err(|mut error| {
            if error.status.is_server_error() || error.status == StatusCode::PAYLOAD_TOO_LARGE {
                error.text += " The schema may or may not be registered.";
                audit_failure(self.request, &format!("Register a schema in {}", subject.name), &error);
            }
            error
        })
    }
}
