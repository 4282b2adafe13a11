//! The query parameters of a request. Unknown parameters are ignored, because clients do send some.

use ottla_schema_format::Form;

use crate::{
    response::{ApiResult, Code},
    subject::{self, DEFAULT_CONTEXT},
};

/// A subject prefix that starts with this matches subjects in all contexts.
pub(crate) const ANY_CONTEXT: &str = ":*:";

#[derive(Debug, Default)]
pub(crate) struct Query {
    pub(crate) normalize: bool,
    pub(crate) verbose: bool,
    pub(crate) permanent: bool,
    pub(crate) force: bool,
    pub(crate) deleted: bool,
    pub(crate) deleted_only: bool,
    pub(crate) latest_only: bool,
    pub(crate) default_to_global: bool,
    pub(crate) fetch_max_id: bool,
    pub(crate) format: Option<Form>,
    /// The full name of the subject, or of the context, in which an id is looked up.
    pub(crate) subject: String,
    /// The prefix of the fully qualified subjects to list. It may begin with [`ANY_CONTEXT`].
    pub(crate) subject_prefix: String,
    pub(crate) context_prefix: String,
    /// The names of the metadata properties to match.
    pub(crate) keys: Vec<String>,
    /// The values for `keys`.
    pub(crate) values: Vec<String>,
    offset: usize,
    limit: Option<usize>,
}

impl Query {
    /// Parses a query string. `context` is the context from a path that begins with `/contexts/NAME`.
    pub(crate) fn parse(text: &str, context: Option<&str>) -> ApiResult<Self> {
        let qualify = |name: &str| subject::qualify(context.unwrap_or(DEFAULT_CONTEXT), name);
        let subject_prefix = if context.is_some() { qualify("") } else { ANY_CONTEXT.into() };
        let mut query = Self { subject: qualify(""), subject_prefix, ..Self::default() };
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            // Python's client writes `True`.
            let is_true = value.eq_ignore_ascii_case("true");
            match &*name {
                "normalize" => query.normalize = is_true,
                "verbose" => query.verbose = is_true,
                "permanent" => query.permanent = is_true,
                "force" => query.force = is_true,
                "deleted" => query.deleted = is_true,
                "deletedOnly" | "deleted_only" => query.deleted_only = is_true,
                "latestOnly" => query.latest_only = is_true,
                "defaultToGlobal" => query.default_to_global = is_true,
                "fetchMaxId" => query.fetch_max_id = is_true,
                "format" if value.eq_ignore_ascii_case("serialized") => query.format = Some(Form::Serialized),
                "format" if value.eq_ignore_ascii_case("resolved") => query.format = Some(Form::Resolved),
                "subject" => query.subject = qualify(&value),
                "subjectPrefix" => {
                    query.subject_prefix = match value.strip_prefix(ANY_CONTEXT) {
                        Some(rest) if context.is_some() => qualify(rest),
                        _ => qualify(&value),
                    }
                }
                "contextPrefix" => query.context_prefix = value.into(),
                "key" => query.keys.push(value.into()),
                "value" => query.values.push(value.into()),
                "offset" => query.offset = count(&name, &value)?.unwrap_or(0),
                "limit" => query.limit = count(&name, &value)?,
                _ => {}
            }
        }
        Ok(query)
    }

    /// True if a list should include an entry, given whether the entry is soft-deleted.
    pub(crate) fn should_list(&self, is_deleted: bool) -> bool {
        if is_deleted { self.deleted || self.deleted_only } else { !self.deleted_only }
    }

    /// Returns the part of a list that `offset` and `limit` select.
    pub(crate) fn page<I: IntoIterator>(&self, all: I) -> impl Iterator<Item = I::Item> + use<I> {
        all.into_iter().skip(self.offset).take(self.limit.unwrap_or(usize::MAX))
    }
}

/// Parses `offset` or `limit`. Returns `None` for zero or a negative number, which selects the default.
fn count(name: &str, value: &str) -> ApiResult<Option<usize>> {
    let refuse = |_| Code::BadRequest.with_message(format!("The parameter '{name}' must be a whole number."));
    Ok(usize::try_from(value.parse::<i64>().map_err(refuse)?).ok().filter(|count| *count > 0))
}
