//! Names of subjects and contexts.
//!
//! `:.team:orders` is the subject `orders` in the context `.team`. Subjects in the default context have no
//! prefix. A *scope* is what a config or a mode applies to: a subject, a context such as `:.team:`, or the
//! whole registry, whose name is empty.

use ottla_config::SchemaRegistryConfig;

use crate::response::{ApiResult, Code};

/// The context of subjects without a prefix.
pub(crate) const DEFAULT_CONTEXT: &str = ".";
/// The scope in which newer versions of Confluent Schema Registry keep settings for all contexts.
pub(crate) const ALL_CONTEXTS: &str = ":.__GLOBAL:";

/// Maximum number of contexts that have ever had an id. A schema in an additional context is refused. The
/// limit exists because each context has an id reservation in the cluster metadata.
pub(crate) const MAX_CONTEXTS: usize = 1000;
/// Maximum bytes of a new subject's name, without its context. A longer one is refused.
const MAX_NAME_BYTES: usize = 1024;

/// Returns the context and the name within it.
pub fn split(subject: &str) -> (&str, &str) {
    let mut parts = (DEFAULT_CONTEXT, subject);
    while parts.0 == DEFAULT_CONTEXT && parts.1.starts_with(":.") {
        let rest = &parts.1[1..];
        parts = rest.split_once(':').unwrap_or((rest, ""));
    }
    parts
}

/// Returns the context of a subject. The default one is `.`.
pub fn context_of(subject: &str) -> &str {
    split(subject).0
}

/// Returns the full name of a subject.
pub(crate) fn join(context: &str, name: &str) -> String {
    if context == DEFAULT_CONTEXT { name.into() } else { format!(":{context}:{name}") }
}

/// Returns the full name of a subject, which is in `context` unless it names its own.
pub fn qualify(context: &str, subject: &str) -> String {
    let (own, name) = split(subject);
    join(if subject.starts_with(":.") { own } else { context }, name)
}

/// True if a scope is a whole context, or all of them.
pub(crate) fn is_context_or_global(scope: &str) -> bool {
    split(scope).1.is_empty()
}

/// Checks the name of a scope before something is stored in it.
pub(crate) fn check_scope(scope: &str) -> ApiResult<()> {
    let (context, name) = split(scope);
    let rule = if !SchemaRegistryConfig::is_context(context) {
        let max = SchemaRegistryConfig::MAX_CONTEXT_BYTES;
        format!("A context has at most {max} letters, digits, dots, hyphens and underscores")
    } else if name.len() > MAX_NAME_BYTES || name.chars().any(char::is_control) {
        format!("A subject has at most {MAX_NAME_BYTES} bytes, and no control characters")
    } else if ["__GLOBAL", "__EMPTY"].contains(&name)
        || name.starts_with(":*:")
        || (context == context_of(ALL_CONTEXTS) && !name.is_empty())
    {
        "This name is reserved".into()
    } else {
        return Ok(());
    };
    Code::InvalidSubject.fail(format!("The subject '{scope:.300}' is not valid. {rule}."))
}
