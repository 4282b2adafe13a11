//! Checks the formatting rules that rustfmt does not enforce: the width of comments, and the ban on
//! constructs that pack several things into one line, such as `let (a, b) = (1, 2);`.

use super::sources;
use crate::assert_no_violations;

/// The maximum number of characters in a line of Rust comments. rustfmt has the same limit for code.
const MAX_COMMENT: usize = 110;

/// Returns the path and text of all Rust files that are not generated.
fn texts() -> Vec<(String, String)> {
    let written = sources().into_iter().filter(|source| !source.is_generated());
    written.map(|source| (source.path.display().to_string(), source.text)).collect()
}

/// Returns the text of the comment that `line` begins with, if any.
fn comment(line: &str) -> Option<&str> {
    Some(line.trim_start().strip_prefix("//")?.trim_start_matches(['/', '!', ' ']))
}

#[test]
fn comments_are_not_wider_than_code() {
    let mut wrong = Vec::new();
    for (path, text) in texts() {
        for (line, number) in text.lines().zip(1..) {
            // Rows of tables cannot be wrapped.
            let is_text = comment(line).is_some_and(|text| !text.starts_with('|'));
            if is_text && line.chars().count() > MAX_COMMENT {
                wrong.push(format!("{path}:{number}"));
            }
        }
    }
    assert_no_violations(&format!("A line of comments has at most {MAX_COMMENT} characters:"), &wrong);
}

/// Returns the text after a leading tuple, or `None` if `text` begins with no tuple.
fn after_tuple(text: &str) -> Option<&str> {
    let inner = text.trim_start().strip_prefix('(')?;
    let mut depth = 0;
    let mut has_comma = false;
    for (at, c) in inner.char_indices() {
        match c {
            ')' if depth == 0 => return has_comma.then(|| &inner[at + 1..]),
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            ',' if depth == 0 => has_comma = true,
            _ => {}
        }
    }
    None
}

/// If `code` begins with a banned construct, returns what to write instead.
fn remedy_for_packing(code: &str) -> Option<&'static str> {
    let line = code.lines().next()?;
    if line.split(".filter(").skip(1).any(|closure| closure.trim_start_matches("move ").starts_with("|_|")) {
        return Some("write the condition with `if`");
    }
    if let Some((name, kind)) = line.split_once(": ")
        && name.rsplit(' ').nth(1) == Some("const")
        && kind.starts_with('(')
    {
        return Some("write one constant for each value");
    }
    let pattern = code.trim_start_matches([' ', '@']).trim_start_matches("let ");
    let mut rest = after_tuple(pattern)?;
    if let Some(types) = rest.strip_prefix(':') {
        rest = after_tuple(types)?;
    }
    after_tuple(rest.strip_prefix(" =")?)?.starts_with(';').then_some("write one assignment for each value")
}

#[test]
fn tells_packed_forms_from_patterns() {
    let filter = concat!("a.filter(", "|_| b)");
    for code in ["let (a, b) = (f(1), 2);", "(a.x, b) =\n (1, 2);", "const A: (u8, u8) = (1, 2);", filter] {
        assert!(remedy_for_packing(code).is_some(), "{code}");
    }
    for code in ["let (a, b) = f(1, 2);", "let (Some(a), 1) = (x, y) else {", "let (a, b) = (0..9).f();"] {
        assert_eq!(remedy_for_packing(code), None, "{code}");
    }
}

#[test]
fn lines_are_not_packed() {
    let mut wrong = Vec::new();
    for (path, text) in texts() {
        for ((at, _), number) in text.match_indices('\n').zip(2..) {
            wrong.extend(
                remedy_for_packing(&text[at + 1..]).map(|remedy| format!("{path}:{number}: {remedy}")),
            );
        }
    }
    assert_no_violations("Do not pack several things into one line:", &wrong);
}
