//! Lists subjects, schemas and contexts, leaving out those that the user may not read.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use super::RequestContext;
use crate::{
    Operation, Resource,
    json::{array, quoted},
    key::Kind,
    query::ANY_CONTEXT,
    response::{ApiResult, Code},
    subject::{self, DEFAULT_CONTEXT},
    version::Version,
};

/// Maximum number of subjects that a listing reads before it releases the lock, so that new records can be
/// applied.
const SUBJECTS_PER_LOCK: usize = 256;
/// Maximum size in bytes of a list of schemas. A longer list is refused and must be read in pages.
const MAX_LIST_BYTES: usize = 32 << 20;

/// Selects versions of one subject, and appends them to the result.
type PickVersions<'a> = &'a dyn Fn(&[Arc<Version>], &mut Vec<Arc<Version>>);

/// Selects the newest live version, or else the newest one.
fn pick_latest(versions: &[Arc<Version>], selected: &mut Vec<Arc<Version>>) {
    selected.extend(versions.iter().rfind(|version| !version.is_deleted).or(versions.last()).cloned());
}

impl RequestContext<'_> {
    pub(super) fn list_subjects(&self) -> String {
        let latest = self.scan(&self.query.subject_prefix, &pick_latest);
        let listed = latest.filter(|version| self.query.should_list(version.is_deleted));
        array(self.query.page(listed).map(|version| quoted(&version.subject)))
    }

    pub(super) fn list_schemas(&self) -> ApiResult<String> {
        let pick_all: PickVersions<'_> = &|versions, selected| selected.extend_from_slice(versions);
        let pick = if self.query.latest_only { &pick_latest } else { pick_all };
        let listed =
            self.scan(&self.query.subject_prefix, pick).filter(|it| self.query.should_list(it.is_deleted));
        // The list can be larger than the state, which stores a schema only once however many versions share
        // it.
        let max = MAX_LIST_BYTES.min(self.registry.settings.max_state_bytes.saturating_mul(2));
        let mut body = String::from("[");
        for version in self.query.page(listed) {
            if body.len() > max {
                return Code::TooLarge.fail("The list is too long. Read it with 'offset' and 'limit'.");
            }
            if body.len() > 1 {
                body.push(',');
            }
            body += &version.read_response(&version.content.text).end();
        }
        Ok(body + "]")
    }

    /// Lists the contexts. Apart from the default context, a user without `DESCRIBE` on the cluster sees only
    /// those that have a subject which the user may read.
    pub(super) fn list_contexts(&self) -> String {
        let state = self.registry.state();
        let contexts = state.versions.contexts().iter();
        let existing =
            contexts.filter(|(name, it)| !it.is_empty() || state.value(Kind::Context, name).is_some());
        let mut names: BTreeSet<_> = existing.map(|(name, _)| name.clone()).collect();
        drop(state);
        if !self.permissions.allows(Operation::Describe, Resource::CLUSTER) {
            names.retain(|name| self.scan(&subject::join(name, ""), &pick_latest).next().is_some());
        }
        names.insert(DEFAULT_CONTEXT.into());
        let listed = names.iter().filter(|name| name.starts_with(&self.query.context_prefix));
        array(self.query.page(listed).map(|name| quoted(name)))
    }

    /// True if any subject that begins with `prefix` has a live version, regardless of the user's
    /// permissions.
    pub(super) fn has_live_subject(&self, prefix: &str) -> bool {
        self.scan_all(prefix, &pick_latest).any(|it| !it.is_deleted)
    }

    /// Like `scan_all`, but leaves out the subjects that the user may not read.
    fn scan<'s>(&'s self, prefix: &'s str, pick: PickVersions<'s>) -> impl Iterator<Item = Arc<Version>> {
        self.scan_all(prefix, pick).filter(|version| self.may_read(&version.subject))
    }

    /// Returns the versions that `pick` selects from the subjects that begin with `prefix`, ordered by
    /// subject.
    fn scan_all<'s>(&'s self, prefix: &'s str, pick: PickVersions<'s>) -> impl Iterator<Item = Arc<Version>> {
        let in_any_context = prefix.strip_prefix(ANY_CONTEXT);
        let start = if in_any_context.is_some() { "" } else { prefix };
        let matches = move |subject: &str| match in_any_context {
            Some(prefix) => subject::split(subject).1.starts_with(prefix),
            None => subject::context_of(subject) == subject::context_of(prefix),
        };
        let mut last: Option<Arc<str>> = None;
        let next_chunk = move || {
            let state = self.registry.state();
            let after = last.take();
            let subjects =
                state.versions.subjects(after.as_deref().map_or(Bound::Included(start), Bound::Excluded));
            let mut selected = Vec::new();
            for (name, versions) in subjects.take(SUBJECTS_PER_LOCK).take_while(|it| it.0.starts_with(start))
            {
                last = Some(name.clone());
                if matches(name) {
                    pick(versions, &mut selected);
                }
            }
            last.is_some().then_some(selected)
        };
        std::iter::from_fn(next_chunk).fuse().flatten()
    }
}
