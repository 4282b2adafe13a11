//! Checks a schema against the versions that the compatibility level selects.

use std::sync::Arc;

use ottla_schema_format::{
    Comparison,
    limits::{MAX_FINDINGS, count_steps},
};

use super::{RequestContext, draft::Draft, versions::select};
use crate::{
    config::Config,
    json::{Object, array, quoted},
    parsed::ParsedSchema,
    request::VersionSelector,
    response::ApiResult,
    version::Version,
};

const TOO_MUCH_WORK: &str = "The check of all versions needs too much work. Delete old versions, or choose a \
                             level that is not transitive.";

impl RequestContext<'_> {
    /// Handles `POST /compatibility/...`: checks the schema in the request (the [`Draft`]) against the
    /// selected version or, without one, against the versions that a registration would check.
    pub(super) fn check_compatibility(
        &self,
        subject: &str,
        versions: &[Arc<Version>],
        selector: Option<VersionSelector>,
    ) -> ApiResult<String> {
        let config = self.config(subject);
        let against = match selector {
            None => versions,
            Some(VersionSelector::Latest) if versions.iter().all(|version| version.is_deleted) => &[],
            Some(selector) => std::slice::from_ref(select(subject, versions, selector, false)?),
        };
        let Comparison { problems, warnings } =
            self.compare(&self.draft(subject, versions, &config)?, against, &config)?;
        let body = Object::new().raw("is_compatible", &problems.is_empty());
        if !self.query.verbose {
            return Ok(body.end());
        }
        let warnings = warnings.iter().map(|warning| quoted(&format!("Warning: {warning}")));
        Ok(body.raw("messages", &array(problems.iter().map(|it| quoted(it)).chain(warnings))).end())
    }

    /// Compares a draft with the live versions in its compatibility group, newest first, and stops at the
    /// first incompatible one.
    pub(super) fn compare(
        &self,
        draft: &Draft<'_>,
        versions: &[Arc<Version>],
        config: &Config,
    ) -> ApiResult<Comparison> {
        let new = self.parse_draft(draft)?;
        let mut comparison = Comparison::default();
        if config.level() == "NONE" {
            return Ok(comparison);
        }
        // A registration has already searched for an equal version, at a cost that depends on what this node
        // has cached. Start with a fresh work budget, so that every node reaches the same result.
        self.work.reset();
        let group = config.group.as_deref().filter(|name| !name.is_empty());
        let own_group = group.and_then(|name| draft.contract.properties().remove(name));
        for old in versions.iter().rev().filter(|version| !version.is_deleted) {
            let contract = &old.content.contract;
            if let Some(name) = group
                && self.work.try_charge_bytes(contract.bytes())
                && contract.properties().remove(name) != own_group
            {
                continue;
            }
            self.compare_with(new, old, config, &mut comparison);
            if self.work.is_exhausted() {
                comparison.problems = vec![TOO_MUCH_WORK.into()];
            }
            comparison.warnings.truncate(MAX_FINDINGS);
            if !comparison.problems.is_empty() || !config.level().ends_with("_TRANSITIVE") {
                break;
            }
        }
        Ok(comparison)
    }

    /// Compares the new schema with one version, in the directions that the level requires, and adds the
    /// problems and warnings to `comparison`.
    fn compare_with(
        &self,
        new: &ParsedSchema,
        version: &Version,
        config: &Config,
        comparison: &mut Comparison,
    ) {
        let number = version.number;
        let old = match self.parse(version) {
            Ok(old) => old,
            Err(reason) => {
                let advice = "Delete that version, or set the level NONE.";
                return comparison
                    .problems
                    .push(format!("Version {number} cannot be parsed. {reason} {advice}"));
            }
        };
        let mut read = |reader: &ParsedSchema, writer: &ParsedSchema, roles: String| {
            if self.work.try_charge_operation(reader.source_bytes + writer.source_bytes) {
                let (Comparison { problems, warnings }, steps) =
                    count_steps(|| reader.can_read(writer, config.policy()));
                self.work.add_steps(steps);
                comparison.problems.extend(problems.iter().map(|problem| format!("{roles}: {problem}")));
                comparison.warnings.extend(warnings.iter().map(|warning| format!("{roles}: {warning}")));
            }
        };
        if !config.level().starts_with("FORWARD") {
            read(new, &old, format!("The new schema as reader, version {number} as writer"));
        }
        if !config.level().starts_with("BACKWARD") {
            read(&old, new, format!("Version {number} as reader, the new schema as writer"));
        }
    }
}
