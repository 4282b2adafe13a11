//! Checks the rules for plain words in CONTRIBUTING.md that a machine can check.

use super::{files, root, sources};
use crate::verdict;

/// Words that no comment begins with, because the reader would have to guess the noun.
const VAGUE: &[&str] =
    &["What", "Who", "Whoever", "Whom", "Whatever", "Whichever", "Whose", "Wherever", "Nobody"];

/// The maximum number of characters in a function's name.
const MAX_NAME: usize = 60;

/// The maximum number of characters in a line of Rust comments. rustfmt has the same limit for code.
const MAX_COMMENT: usize = 110;

/// Returns the path and text of all Rust files and of the Python files in `compat-tests`.
fn texts() -> Vec<(String, String)> {
    let rust = sources().into_iter().filter(|s| !s.is_generated()).map(|s| (s.path, s.text));
    rust.chain(files(&root().join("compat-tests"), "py"))
        .map(|(path, text)| (path.display().to_string(), text))
        .collect()
}

/// Returns the text of a comment or docstring, if a line of the file at `path` begins with one.
fn comment<'a>(path: &str, line: &'a str) -> Option<&'a str> {
    let marks: &[&str] = if path.ends_with(".py") { &["#", "\"\"\""] } else { &["//"] };
    let text = marks.iter().find_map(|mark| line.trim_start().strip_prefix(mark))?;
    Some(text.trim_start_matches(['/', '!', ':', ' ']))
}

#[test]
fn comments_begin_with_a_noun_or_a_verb() {
    let mut wrong = Vec::new();
    for (path, text) in texts() {
        let mut continued = false;
        for (line, number) in text.lines().zip(1..) {
            let comment = comment(&path, line);
            if !continued
                && let Some(text) = comment
                && VAGUE.contains(&text.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default())
            {
                wrong.push(format!("{path}:{number}: {text}"));
            }
            continued = comment.is_some();
        }
    }
    verdict("Begin the comment with a noun or a verb:", &wrong);
}

#[test]
fn function_names_are_short() {
    let mut wrong = Vec::new();
    for (path, text) in texts() {
        let keyword = if path.ends_with(".py") { "def " } else { "fn " };
        for (line, number) in text.lines().zip(1..) {
            let name = line.split_once(keyword).map_or("", |(_, rest)| rest);
            let name = name.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            if name.len() > MAX_NAME {
                wrong.push(format!("{path}:{number}: {name}"));
            }
        }
    }
    verdict(&format!("A function's name has at most {MAX_NAME} characters:"), &wrong);
}

#[test]
fn comments_are_not_wider_than_code() {
    let mut wrong = Vec::new();
    for (path, text) in texts().iter().filter(|(path, _)| path.ends_with(".rs")) {
        for (line, number) in text.lines().zip(1..) {
            // Rows of tables cannot be wrapped.
            let is_text = comment(path, line).is_some_and(|text| !text.starts_with('|'));
            if is_text && line.chars().count() > MAX_COMMENT {
                wrong.push(format!("{path}:{number}"));
            }
        }
    }
    verdict(&format!("A line of comments has at most {MAX_COMMENT} characters:"), &wrong);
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

/// Returns the remedy if the first line of `code` begins a packed form.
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
    for (path, text) in texts().iter().filter(|(path, _)| path.ends_with(".rs")) {
        for ((at, _), number) in text.match_indices('\n').zip(2..) {
            wrong.extend(
                remedy_for_packing(&text[at + 1..]).map(|remedy| format!("{path}:{number}: {remedy}")),
            );
        }
    }
    verdict("A line says one thing:", &wrong);
}
