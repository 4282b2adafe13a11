//! Deletes versions, subjects and contexts.
//!
//! A soft deletion hides a version, but its schema can still be fetched by id. A version must be soft-deleted
//! before it can be deleted permanently (a hard deletion).

use std::sync::Arc;

use super::{
    RequestContext,
    versions::{select, subject_not_found},
};
use crate::{
    Append, Decision, MAX_APPEND_BYTES, Response,
    append::batch_bytes,
    json::{Object, array},
    key::{Key, Kind},
    request::VersionSelector,
    response::{ApiResult, Code},
    subject,
    version::Version,
};

impl RequestContext<'_> {
    pub(super) fn delete_subject(&self, subject: &str, versions: &[Arc<Version>]) -> ApiResult<Decision> {
        let last = versions.last().ok_or_else(|| subject_not_found(subject))?;
        self.check_writable(subject)?;
        let live: Vec<_> = versions.iter().filter(|version| !version.is_deleted).cloned().collect();
        let numbers = |versions: &[Arc<Version>]| array(versions.iter().map(|it| it.number.to_string()));
        match (self.query.permanent, live.is_empty()) {
            (true, true) => self.remove(subject, versions, true, numbers(versions)),
            (false, false) => {
                self.check_unreferenced(&live)?;
                // Compaction keeps only the subject's last `DELETE_SUBJECT` record, so each one must cover
                // all versions.
                let value = Object::new().text("subject", subject).raw("version", &last.number);
                let record = Key::new(Kind::DeleteSubject, subject).record(value.end());
                self.change(vec![record], numbers(&live), format!("soft-delete subject {subject:?}"))
            }
            (true, false) => Code::SubjectNotSoftDeleted
                .fail(format!("Subject '{subject}' has live versions. Delete it without 'permanent' first.")),
            (false, true) => Code::SubjectSoftDeleted
                .fail(format!("Subject '{subject}' is soft-deleted. Set permanent=true to remove it.")),
        }
    }

    pub(super) fn delete_version(
        &self,
        subject: &str,
        versions: &[Arc<Version>],
        selector: VersionSelector,
    ) -> ApiResult<Decision> {
        let version = match (selector, versions.last()) {
            // Clients soft-delete `latest` and then delete `latest` permanently. Both requests must resolve
            // to the same version.
            (VersionSelector::Latest, Some(last)) if self.query.permanent => last,
            _ => select(subject, versions, selector, true)?,
        };
        self.check_writable(subject)?;
        let number = version.number;
        let name = format!("Version {number} of subject '{subject}'");
        let one = std::slice::from_ref(version);
        match (self.query.permanent, version.is_deleted) {
            (true, true) => self.remove(subject, one, versions.len() == 1, number.to_string()),
            (false, false) => {
                self.check_unreferenced(one)?;
                let audit = format!("soft-delete version {number} of subject {subject:?}");
                self.change(vec![version.record(true)], number.to_string(), audit)
            }
            (true, false) => Code::VersionNotSoftDeleted
                .fail(format!("{name} is live. Delete it without 'permanent' first.")),
            (false, true) => Code::VersionSoftDeleted
                .fail(format!("{name} is soft-deleted. Set permanent=true to remove it.")),
        }
    }

    /// Removes an empty context from the list of contexts. Its highest id is kept.
    pub(super) fn delete_context(&self, context: &str) -> ApiResult<Decision> {
        self.require_cluster()?;
        self.check_writable(&subject::join(context, ""))?;
        let state = self.registry.state();
        if state.versions.context(context).is_some_and(|ids| !ids.is_empty()) {
            let message = format!("The context '{context}' has subjects. Delete them permanently first.");
            return Code::ContextNotEmpty.fail(message);
        }
        let records = state.tombstones(&Key::new(Kind::Context, context));
        let response = Response { status: 204, ..Response::ok(String::new()) };
        if records.is_empty() {
            return Ok(Decision::Respond(response));
        }
        self.append(records, Some(response), format!("delete context {context:?}")).map(Decision::Append)
    }

    /// Checks that no remaining version references one in `deleted`, which must be sorted by version number.
    ///
    /// A soft-deleted version is still served by id, so its references also prevent a hard deletion.
    fn check_unreferenced(&self, deleted: &[Arc<Version>]) -> ApiResult<()> {
        debug_assert!(deleted.is_sorted_by_key(|version| version.number), "the versions ascend");
        for version in deleted {
            let stays = |referrer: &&Arc<Version>| {
                let goes_too = referrer.subject == version.subject
                    && deleted.binary_search_by_key(&referrer.number, |it| it.number).is_ok();
                !goes_too && (self.query.permanent || !referrer.is_deleted)
            };
            let referrer = self.registry.state().versions.referrers(version).find(stays).cloned();
            let Some(referrer) = referrer else { continue };
            let name = match self.may_read(&referrer.subject) {
                true => format!("version {} of subject '{}'", referrer.number, referrer.subject),
                false => "another schema".into(),
            };
            let how = if self.query.permanent { " permanently" } else { "" };
            return Code::Referenced.fail(format!(
                "Version {} of subject '{}' is referenced by {name}. Delete that one{how} first.",
                version.number, version.subject
            ));
        }
        Ok(())
    }

    /// Deletes versions permanently. If they are the subject's last ones, its config and mode are deleted
    /// too.
    ///
    /// If the tombstones do not fit into one batch, only the newest versions are deleted, and the driver then
    /// runs the request again for the others.
    fn remove(
        &self,
        subject: &str,
        versions: &[Arc<Version>],
        are_last: bool,
        body: String,
    ) -> ApiResult<Decision> {
        self.check_unreferenced(versions)?;
        let mut records = Vec::new();
        let mut bytes = 0;
        for (count, version) in versions.iter().rev().enumerate() {
            if bytes > MAX_APPEND_BYTES / 2 {
                let audit = format!("permanently delete {count} versions of subject {subject:?}");
                let whole_response = Some(Response::ok(body));
                return Ok(Decision::Append(Append { whole_response, ..self.append(records, None, audit)? }));
            }
            let tombstones = self.registry.state().tombstones(&version.key());
            bytes += batch_bytes(&tombstones);
            records.extend(tombstones);
        }
        if are_last {
            for kind in [Kind::DeleteSubject, Kind::Config, Kind::Mode] {
                records.extend(self.registry.state().tombstones(&Key::new(kind, subject)));
            }
        }
        let audit = match versions {
            [only] if !are_last => {
                format!("permanently delete version {} of subject {subject:?}", only.number)
            }
            _ => format!("permanently delete subject {subject:?}"),
        };
        if records.is_empty() {
            // Another node has deleted the versions since this request first read the state.
            return Err(subject_not_found(subject));
        }
        self.change(records, body, audit)
    }
}
