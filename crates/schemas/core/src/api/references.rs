//! Resolves schema references, and parses a schema together with the schemas it references. Stored references
//! cannot be trusted: they may be dangling or form a cycle.

use std::{collections::BTreeSet, sync::Arc};

use ottla_schema_format::{Invalid, limits::count_steps};

use super::RequestContext;
use crate::{
    Registry,
    content::{Reference, SchemaContent},
    parsed::{ParsedSchema, Source},
    subject,
    version::Version,
};

/// Maximum direct references of a schema in a request. More are refused.
const MAX_DIRECT_REFERENCES: usize = 200;
/// Maximum number of references that are followed for one schema, counting repetitions. More are refused.
const MAX_REFERENCES: usize = 5_000;
/// Maximum length of a chain of references. A longer one is refused.
const MAX_REFERENCE_DEPTH: usize = 50;
/// Maximum bytes of all schemas that one schema references. More are refused.
const MAX_REFERENCED_BYTES: usize = 4 << 20;

/// The version number with which a reference selects the latest version.
const LATEST: i32 = -1;

/// The state of a depth-first traversal of one schema's references.
#[derive(Default)]
struct Walk {
    /// The versions that lead to the current one.
    path: Vec<Arc<Version>>,
    /// The reference names seen so far. If a name is used for two different versions, the first one wins.
    names: BTreeSet<String>,
    resolved: Vec<(String, Arc<SchemaContent>)>,
    reference_count: usize,
    bytes: usize,
}

fn missing(reference: &Reference) -> Invalid {
    let Reference { name, subject, version } = reference;
    Invalid(format!(
        "The reference '{name:.300}' names version {version} of subject '{subject:.300}', which was not \
         found. Register that schema first."
    ))
}

impl RequestContext<'_> {
    /// Checks that the user may read the references of a request, and resolves each to a concrete version
    /// number.
    pub(super) fn resolve_reference_versions(
        &self,
        context: &str,
        references: &mut [Reference],
    ) -> Result<(), Invalid> {
        if references.len() > MAX_DIRECT_REFERENCES {
            return Err(Invalid(format!("A schema has at most {MAX_DIRECT_REFERENCES} direct references.")));
        }
        for reference in references {
            let target = self.registry.target(context, reference)?;
            if !self.may_read_version(&target) {
                return Err(missing(reference));
            }
            reference.version = target.number;
        }
        Ok(())
    }

    /// Checks that no direct reference is soft-deleted.
    pub(super) fn check_live(&self, context: &str, references: &[Reference]) -> Result<(), Invalid> {
        for reference in references {
            if self.registry.target(context, reference)?.is_deleted {
                let Reference { subject, version, .. } = reference;
                return Err(Invalid(format!(
                    "The referenced version {version} of subject '{subject:.300}' is soft-deleted."
                )));
            }
        }
        Ok(())
    }

    /// Parses a stored schema, and charges the work to the request.
    ///
    /// A cache hit is charged like a parse, so that all nodes reach the same decision.
    pub(super) fn parse(&self, version: &Version) -> Result<Arc<ParsedSchema>, Invalid> {
        let source = self.source(version.context(), &version.content)?;
        let (parsed, steps) = count_steps(|| self.registry.cache.parse(source, &self.parse_permit));
        self.work.add_steps(parsed.as_ref().map_or(steps, |parsed| parsed.steps));
        parsed
    }

    /// Collects a schema and everything it references, and charges their size to the request's work.
    pub(super) fn source(&self, context: &str, content: &Arc<SchemaContent>) -> Result<Source, Invalid> {
        let (source, bytes) = self.registry.source(context, content);
        if !self.work.try_charge_operation(bytes) {
            return Err(Invalid("The request needs too much work.".into()));
        }
        source
    }
}

impl Registry {
    /// Collects a schema and everything it references. Also returns the number of bytes visited, even on
    /// error.
    pub(crate) fn source(
        &self,
        context: &str,
        content: &Arc<SchemaContent>,
    ) -> (Result<Source, Invalid>, usize) {
        let mut walk = Walk::default();
        let walked = self.walk(context, content, &mut walk);
        let source = walked.map(|()| Source { content: content.clone(), references: walk.resolved });
        (source, content.bytes() + walk.bytes)
    }

    /// Returns the version that a reference names, even if it is soft-deleted.
    fn target(&self, context: &str, reference: &Reference) -> Result<Arc<Version>, Invalid> {
        let subject = subject::qualify(context, &reference.subject);
        let state = self.state();
        let target = match reference.version {
            LATEST => state.versions.of(&subject).iter().rfind(|version| !version.is_deleted),
            number => state.versions.get(&subject, number),
        };
        target.cloned().ok_or_else(|| missing(reference))
    }

    /// Adds the direct and indirect references of a schema to `walk`, each after its own dependencies.
    fn walk(&self, context: &str, content: &SchemaContent, walk: &mut Walk) -> Result<(), Invalid> {
        let exceeded = |limit: String| Err(Invalid(format!("The references exceed the limit of {limit}.")));
        for reference in &content.references {
            walk.reference_count += 1;
            if walk.reference_count > MAX_REFERENCES {
                return exceeded(format!("{MAX_REFERENCES} direct and indirect ones"));
            }
            let target = self.target(context, reference)?;
            if walk.path.iter().any(|earlier| Arc::ptr_eq(earlier, &target)) {
                return Err(Invalid(format!(
                    "The reference '{:.300}' leads back to itself.",
                    reference.name
                )));
            }
            if !walk.names.insert(reference.name.clone()) {
                continue;
            }
            walk.bytes += target.content.bytes();
            if walk.bytes > MAX_REFERENCED_BYTES {
                return exceeded(format!("{MAX_REFERENCED_BYTES} bytes"));
            }
            if walk.path.len() == MAX_REFERENCE_DEPTH {
                return exceeded(format!("{MAX_REFERENCE_DEPTH} levels"));
            }
            walk.path.push(target.clone());
            self.walk(target.context(), &target.content, walk)?;
            walk.path.pop();
            walk.resolved.push((reference.name.clone(), target.content.clone()));
        }
        Ok(())
    }
}
