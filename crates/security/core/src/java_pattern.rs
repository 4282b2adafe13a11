//! Regular expressions in Java's syntax, for the rules that map certificate and Kerberos names to user names.

use fancy_regex::{Error, Regex, RegexBuilder};

/// Backtracking limit for one search. Only look-around and backreferences need backtracking. If the limit is
/// exceeded, the search fails and the client is rejected.
const MAX_BACKTRACKS: usize = 100_000;

/// The POSIX character classes, such as `\p{Alnum}`, which match only ASCII characters in Java.
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
    "XDigit", "Space",
];

/// Compiles a pattern that must match a whole name.
pub(crate) fn whole(pattern: &str) -> Result<Regex, Error> {
    compile(&format!("^(?:{})$", translate(pattern)))
}

/// Compiles a pattern that may match a part of a name.
pub(crate) fn partial(pattern: &str) -> Result<Regex, Error> {
    compile(&translate(pattern))
}

/// Returns the error message for a search that could not be completed. The caller must not fall through to
/// later rules, because they would map the client to a different user.
pub(crate) fn failure(name: &str, error: &Error) -> String {
    format!("A rule cannot be applied to {name}: {error}. Simplify its pattern")
}

fn compile(pattern: &str) -> Result<Regex, Error> {
    RegexBuilder::new(pattern).backtrack_limit(MAX_BACKTRACKS).build()
}

/// Rewrites the escapes that `fancy_regex` does not support or interprets differently from Java.
fn translate(pattern: &str) -> String {
    let mut out = String::new();
    let mut rest = pattern;
    while let Some((before, escape)) = rest.split_once('\\') {
        out.push_str(before);
        let mut chars = escape.chars();
        let Some(letter) = chars.next() else { return out + "\\" };
        rest = chars.as_str();
        if letter == 'Q' {
            let quoted;
            (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
            out.extend(quoted.chars().map(literal));
        } else if let Some((members, after)) = class(letter, rest) {
            out.push_str(&format!("[{}{members}]", if letter.is_uppercase() { "^" } else { "" }));
            rest = after;
            // A hyphen after a character class is a literal, as in `[\w-.]`.
            if let Some(after) = rest.strip_prefix('-') {
                out.push_str(&literal('-'));
                rest = after;
            }
        } else if letter.is_ascii_alphanumeric() {
            out.extend(['\\', letter]);
        } else {
            out.push_str(&literal(letter));
        }
    }
    out + rest
}

/// If the escape denotes a character class, returns the members of the class and the text after the escape.
/// `rest` is the text after `letter`.
fn class(letter: char, rest: &str) -> Option<(String, &str)> {
    let members = match letter.to_ascii_lowercase() {
        'd' => "[:digit:]",
        's' => "[:space:]",
        'w' => "[:word:]",
        'h' => r"\t\x{180e}\p{Zs}",
        'v' => r"\n-\r\x{85}\x{2028}\x{2029}",
        'p' => {
            let (name, after) = rest.strip_prefix('{')?.split_once('}')?;
            let members = match POSIX_CLASSES.contains(&name) {
                true => format!("[:{}:]", name.to_lowercase()),
                false => format!(r"\p{{{name}}}"),
            };
            return Some((members, after));
        }
        _ => return None,
    };
    Some((members.to_owned(), rest))
}

fn literal(c: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(c))
}
