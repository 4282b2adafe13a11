//! Adds `ottla.console.path.prefix` to the URLs of a rendered page, so that no template needs to know the
//! prefix.

/// Name suffixes of the attributes that contain a URL. They also match `formaction` and `data-url`.
const URL_ATTRIBUTES: [&str; 4] = ["href", "action", "src", "url"];

/// Inserts the prefix before each absolute path in a URL attribute. A text search is safe, because the
/// templates escape quotation marks in all values, so user input never looks like an attribute.
pub(crate) fn with_prefix(page: String, prefix: &str) -> String {
    if prefix.is_empty() {
        return page;
    }
    let is_url = |at: &usize| URL_ATTRIBUTES.iter().any(|name| page[..*at].ends_with(name));
    let paths = || page.match_indices("=\"/").map(|(at, _)| at).filter(is_url).map(|at| at + "=\"".len());
    let mut moved = String::with_capacity(page.len() + paths().count() * prefix.len());
    let mut copied = 0;
    for at in paths() {
        moved.extend([&page[copied..at], prefix]);
        copied = at;
    }
    moved + &page[copied..]
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    #[test]
    fn changes_only_urls_when_values_look_like_them() {
        let page = |path: &str| {
            let value = r#"<a href="/x">"#;
            let page = html! {
                form action=(path) data-url=(path) { input value="/data" title=(value); (value) }
                a href=(path) { img src=(path); }
                a href="#main" {}
            };
            page.into_string()
        };
        assert_eq!(with_prefix(page("/topics"), "/kafka"), page("/kafka/topics"));
    }
}
