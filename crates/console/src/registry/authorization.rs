//! Authorizes access to the subjects of an external schema registry.
//!
//! An external registry only sees the console's credentials and cannot tell the console's users apart. The
//! console therefore applies the authorization rules of Ottla's own registry itself, which use the ACLs of a
//! subject's topic.

use axum::http::StatusCode;
use ottla_schemas_core::{
    MissingPermission, Operation, Permissions as _, Resource, Response, context_of, qualify, topic_of,
};
use serde::Deserialize;

use super::{Registry, Transport};
use crate::request::{PageError, Result};

/// Maximum bytes of the name of a subject or a reference. A longer one is refused.
pub(super) const MAX_NAME: usize = 2048;

/// A subject that the user may read, as returned by [`Registry::authorize_subject`].
pub(crate) struct Subject {
    /// The name with its context.
    pub name: String,
    /// The subject for which this one is an alias. It is only set if the console has to check permissions
    /// itself.
    pub target: Option<String>,
}

/// Percent-encodes a name as one segment of a URL path.
pub(super) fn segment(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>().replace('+', "%20")
}

impl Registry<'_> {
    /// True if the console has to check permissions itself.
    pub(super) fn enforces_acls(&self) -> bool {
        matches!(self.transport, Transport::External(_)) && self.user.authorizer.is_some()
    }

    fn allows(&self, operation: Operation, subject: &str) -> bool {
        !self.enforces_acls() || self.user.allows(operation, Resource::Topic(&topic_of(subject)))
    }

    pub(super) fn may_read(&self, subject: &str) -> bool {
        self.allows(Operation::Describe, subject)
    }

    fn require(&self, operation: Operation, subject: &str) -> Result<()> {
        if self.allows(operation, subject) {
            return Ok(());
        }
        let denied = MissingPermission { operation, topic: Some(topic_of(subject).into()) };
        self.user.log_denial("console", &denied);
        Err(self.refusal(403, Response::forbidden(denied).body.as_bytes()))
    }

    /// Checks that the user may write to the subject and, if it is an alias, to its target.
    pub(super) fn require_writing(&self, subject: &Subject) -> Result<()> {
        [&subject.name]
            .into_iter()
            .chain(&subject.target)
            .try_for_each(|it| self.require(Operation::Write, it))
    }

    /// Validates a subject's name, and checks that the user may read the subject.
    pub(crate) async fn authorize_subject(&self, name: &str) -> Result<Subject> {
        #[derive(Deserialize)]
        struct Config {
            alias: Option<String>,
        }
        let name = qualify(".", name);
        // Prevents path traversal through `.` and `..`. A proxy may also decode the escaped slashes in a
        // name.
        let is_dot_segment = |part: &str| matches!(part, "." | "..");
        let is_traversal =
            is_dot_segment(&name) || (self.enforces_acls() && name.split(['/', '\\']).any(is_dot_segment));
        if name.is_empty() || name.len() > MAX_NAME || is_traversal {
            return Err(PageError::invalid("Enter the name of a subject, such as orders-value."));
        }
        self.require(Operation::Describe, &name)?;
        let mut target = None;
        if self.enforces_acls() {
            let alias = match self.get(&format!("/config/{}", segment(&name))).await {
                Ok(Config { alias }) => alias.filter(|alias| !alias.is_empty()),
                Err(error) if error.status == StatusCode::NOT_FOUND => None,
                Err(error) => return Err(error),
            };
            target = alias.map(|alias| qualify(context_of(&name), &alias));
            target.iter().try_for_each(|target| self.require(Operation::Describe, target))?;
        }
        Ok(Subject { name, target })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_a_name_in_its_segment_when_it_has_signs_of_urls() {
        assert_eq!(segment(":.a:b c+d/e?f#%ö"), "%3A.a%3Ab%20c%2Bd%2Fe%3Ff%23%25%C3%B6");
    }
}
