//! Protects the console against cross-site requests, injected scripts and framing.

use axum::http::HeaderMap;

/// Headers of every response. Pages run only their own script, load nothing else, and cannot be framed.
pub(crate) const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Rejects cross-site requests. The HTTP layer has already checked the host name.
///
/// # Errors
/// The reason for the rejection, and what the user can do.
pub(crate) fn check(headers: &HeaderMap, is_post: bool) -> Result<(), &'static str> {
    let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let host = header("host").unwrap_or_default();
    let origin = header("origin").map(|origin| origin.split_once("://").map_or("", |(_, rest)| rest));
    // A POST must have an `Origin` header that matches the host, whereas a GET may omit the header.
    let has_own_origin = origin.map_or(!is_post, |origin| origin.eq_ignore_ascii_case(host));
    // Other sites may link to the console, but not load it as an image or script, which could start searches.
    let is_link = !is_post && header("sec-fetch-dest") == Some("document");
    let has_own_site = matches!(header("sec-fetch-site"), None | Some("same-origin" | "none"));
    if !has_own_origin || !(has_own_site || is_link) {
        return Err("The request comes from another web page. Open the console itself.");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(is_post: bool, headers: &[(&'static str, &str)]) -> bool {
        let headers =
            headers.iter().map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("text")));
        check(&headers.collect(), is_post).is_ok()
    }

    #[test]
    fn refuses_a_change_when_its_origin_is_another() {
        let host = ("host", "localhost:9405");
        assert!(passes(true, &[host, ("origin", "http://localhost:9405")]));
        assert!(!passes(true, &[host]));
        for origin in ["null", "http://localhost:8080", "http://evil.example"] {
            assert!(!passes(true, &[host, ("origin", origin)]), "{origin}");
        }
    }

    #[test]
    fn allows_only_links_when_the_site_is_another() {
        let from = |kind| {
            passes(false, &[("host", "kafka"), ("sec-fetch-site", "same-site"), ("sec-fetch-dest", kind)])
        };
        assert_eq!([from("document"), from("image"), from("iframe")], [true, false, false]);
    }
}
