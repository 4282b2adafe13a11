//! Renders a line-by-line diff of two texts.

use std::time::Duration;

use maud::{Html, html};
use similar::{Algorithm, ChangeTag, capture_diff_slices_deadline, group_diff_ops};
use tokio::time::Instant;

/// Number of unchanged lines before and after each change.
const CONTEXT: usize = 3;
/// Maximum number of lines of each text that are compared. Further ones are left out.
const MAX_LINES: usize = 10_000;
/// Time limit for finding the shortest diff. If it expires, the diff is still correct, but longer.
const DIFF_TIMEOUT: Duration = Duration::from_millis(300);

/// Returns the changed lines with their context. They are marked with `+` and `-` as well as with colors.
pub(crate) fn difference(old: &str, new: &str) -> Html {
    let is_truncated = [old, new].iter().any(|text| text.lines().nth(MAX_LINES).is_some());
    let [old, new] = [old, new].map(|text| Vec::from_iter(text.lines().take(MAX_LINES)));
    let deadline = (Instant::now() + DIFF_TIMEOUT).into_std();
    let changes = capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(deadline));
    let groups = group_diff_ops(changes, CONTEXT);
    html! {
        @if is_truncated { p.hint { "Only the first " (super::number(MAX_LINES)) " lines are compared." } }
        @if groups.is_empty() { p { "No line differs." } } @else {
            pre.card.difference tabindex="0" role="region" aria-label="Difference" {
                @for (index, group) in groups.iter().enumerate() {
                    @if index > 0 { "⋮\n" }
                    @for change in group.iter().flat_map(|step| step.iter_changes(&old, &new)) {
                        @match change.tag() {
                            ChangeTag::Equal => { "  " (change.value()) "\n" }
                            ChangeTag::Delete => { del.bad { "- " (change.value()) "\n" } }
                            ChangeTag::Insert => { ins.good { "+ " (change.value()) "\n" } }
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_only_neighbours_when_one_line_of_many_differs() {
        let lines = |text: &str| text.replace(' ', "\n");
        let page = difference(&lines("1 2 3 4 5 6"), &lines("1 2 3 4 <b> 6")).into_string();
        let changes = "<del class=\"bad\">- 5\n</del><ins class=\"good\">+ &lt;b&gt;\n</ins>";
        assert!(page.ends_with(&format!("\">  2\n  3\n  4\n{changes}  6\n</pre>")), "{page}");
        assert_eq!(difference("a\nb", "a\nb").into_string(), "<p>No line differs.</p>");
    }
}
