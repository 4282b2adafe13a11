//! Chooses between the short and the full version of slow tests. Tests of other crates include this file with
//! `#[path]`.

/// Returns `full` if `FULL_SIZE` is set, as by `scripts/test explore`. Otherwise returns `short`.
#[expect(clippy::disallowed_methods, reason = "scripts/test sets the size of tests")]
pub(crate) fn sized<T>(short: T, full: T) -> T {
    if std::env::var("FULL_SIZE").is_ok() { full } else { short }
}
