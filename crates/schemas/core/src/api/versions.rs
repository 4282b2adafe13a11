//! Reads of a subject's versions.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use ottla_schema_format::Form;

use super::RequestContext;
use crate::{
    Response,
    content::{AVRO, PROTOBUF},
    json::array,
    request::{ResponseFormat, VersionSelector},
    response::{ApiResult, Code},
    version::Version,
};

pub(super) fn subject_not_found(subject: &str) -> Response {
    Code::SubjectNotFound.with_message(format!("Subject '{subject}' not found."))
}

pub(super) fn version_not_found(subject: &str, number: i32) -> Response {
    Code::VersionNotFound.with_message(format!("Version {number} not found in subject '{subject}'."))
}

/// Returns the versions that are visible to a read, newest first. Fails with "subject not found" if there are
/// none.
pub(super) fn visible<'a>(
    subject: &str,
    versions: &'a [Arc<Version>],
    with_deleted: bool,
) -> ApiResult<Vec<&'a Arc<Version>>> {
    let visible: Vec<_> = versions.iter().rev().filter(|it| with_deleted || !it.is_deleted).collect();
    if visible.is_empty() { Err(subject_not_found(subject)) } else { Ok(visible) }
}

/// Returns the version that a path names.
pub(super) fn select<'a>(
    subject: &str,
    versions: &'a [Arc<Version>],
    selector: VersionSelector,
    with_deleted: bool,
) -> ApiResult<&'a Arc<Version>> {
    let visible = visible(subject, versions, with_deleted)?;
    match selector {
        // A soft-deleted version is the latest one only if no version is live.
        VersionSelector::Latest => {
            Ok(visible.iter().find(|version| !version.is_deleted).unwrap_or(&visible[0]))
        }
        VersionSelector::Number(number) => visible
            .into_iter()
            .find(|it| it.number == number)
            .ok_or_else(|| version_not_found(subject, number)),
    }
}

impl RequestContext<'_> {
    /// Returns the form requested with the `format` query parameter, if the version's schema type supports
    /// it.
    pub(super) fn requested_form(&self, version: &Version) -> Option<Form> {
        self.query.format.filter(|form| {
            matches!((form, &*version.content.format), (Form::Serialized, PROTOBUF) | (Form::Resolved, AVRO))
        })
    }

    /// Renders a version as a response body. If the schema cannot be parsed, its stored text is returned.
    pub(super) fn render(&self, version: &Version, response_format: ResponseFormat) -> String {
        let printed =
            self.requested_form(version).and_then(|form| Some(self.parse(version).ok()?.print(form)));
        let text = printed.map_or(Cow::Borrowed(&*version.content.text), Cow::Owned);
        match response_format {
            ResponseFormat::Text => text.into(),
            ResponseFormat::Object if self.query.fetch_max_id => {
                let highest = self.registry.state().versions.highest_id(version.context());
                version.read_response(&text).raw("maxId", &highest).end()
            }
            ResponseFormat::Object => version.read_response(&text).end(),
        }
    }

    pub(super) fn list_versions(&self, subject: &str, versions: &[Arc<Version>]) -> ApiResult<String> {
        let visible = visible(subject, versions, self.query.should_list(true))?;
        let listed = visible.iter().rev().filter(|version| self.query.should_list(version.is_deleted));
        Ok(array(self.query.page(listed).map(|version| version.number.to_string())))
    }

    pub(super) fn referenced_by(&self, version: &Version) -> String {
        let referrers: Vec<_> = self.registry.state().versions.referrers(version).cloned().collect();
        let listed =
            referrers.iter().filter(|it| self.query.should_list(it.is_deleted) && self.may_read(&it.subject));
        let ids: BTreeSet<_> = listed.map(|referrer| referrer.id).collect();
        array(self.query.page(ids).map(|id| id.to_string()))
    }

    /// Returns the newest version whose metadata has all the properties of the query.
    pub(super) fn with_metadata(&self, subject: &str, versions: &[Arc<Version>]) -> ApiResult<String> {
        if self.query.keys.len() != self.query.values.len() {
            return Code::BadRequest.fail("Each parameter 'key' needs one parameter 'value'.");
        }
        let required_properties: BTreeSet<_> = self.query.keys.iter().zip(&self.query.values).collect();
        for version in visible(subject, versions, self.query.deleted)? {
            if !self.work.try_charge_bytes(version.content.contract.bytes()) {
                return Code::TooLarge.fail("The subject has too much metadata. Delete old versions.");
            }
            let properties = version.content.contract.properties();
            if required_properties
                .iter()
                .all(|(key, value)| properties.get(*key).is_some_and(|found| found == *value))
            {
                return Ok(self.render(version, ResponseFormat::Object));
            }
        }
        Code::SchemaNotFound.fail(format!("Schema not found. No version of '{subject}' has this metadata."))
    }
}
