//! Regular expressions that clients supply, in RE2 syntax as in Kafka.
//!
//! The patterns are untrusted, so the cost of compiling one is bounded beforehand, by limits on its length
//! and on its expensive character classes.

use std::convert::Infallible;

use regex::{Regex, RegexBuilder};
use regex_syntax::ast::{self, Ast, ClassPerl, ClassPerlKind, ClassSetItem, Flag, Span};

/// Maximum length of a pattern in bytes.
const MAX_LENGTH: usize = 4096;
/// Maximum size of a compiled pattern in bytes. It also limits the time of a match per character.
const MAX_COMPILED: usize = 1 << 20;
/// A character range of at least this size counts as a wide class.
const WIDE: u32 = 1024;
/// Maximum number of wide character classes in a case-insensitive pattern. Each takes up to 15 ms to compile.
const MAX_WIDE: usize = 2;

/// A pattern that must match a whole name.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a pattern. Returns `None` if it is malformed or too costly.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        if text.len() > MAX_LENGTH {
            return None;
        }
        let Ok(classes) = ast::visit(&ast::parse::Parser::new().parse(text).ok()?, Classes::default());
        if classes.ignores_case && classes.wide > MAX_WIDE {
            return None;
        }
        // Anchor the pattern at both ends, and replace its Perl classes with their ASCII-only forms.
        let mut anchored = String::from(r"\A(?:");
        let mut copied = 0;
        for (span, ascii) in &classes.perl {
            anchored.extend([&text[copied..span.start.offset], ascii]);
            copied = span.end.offset;
        }
        anchored.extend([&text[copied..], r")\z"]);
        RegexBuilder::new(&anchored).size_limit(MAX_COMPILED).build().ok().map(Self)
    }

    /// True if the pattern matches the whole name.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}

/// The character classes of a pattern.
#[derive(Default)]
struct Classes {
    ignores_case: bool,
    /// Number of classes that may have many characters.
    wide: usize,
    /// Perl classes such as `\w`, each with an ASCII-only replacement, because in RE2 they only cover ASCII.
    perl: Vec<(Span, String)>,
}

impl Classes {
    fn add_perl(&mut self, class: &ClassPerl) {
        let members = match class.kind {
            ClassPerlKind::Digit => "0-9",
            ClassPerlKind::Space => r"\t\n\f\r\x20",
            ClassPerlKind::Word => "0-9A-Za-z_",
        };
        self.perl.push((class.span, format!("[{}{members}]", if class.negated { "^" } else { "" })));
    }
}

impl ast::Visitor for Classes {
    type Output = Self;
    type Err = Infallible;

    fn finish(self) -> Result<Self, Infallible> {
        Ok(self)
    }

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), Infallible> {
        let ignores_case = |flags: &ast::Flags| flags.flag_state(Flag::CaseInsensitive) == Some(true);
        match ast {
            Ast::Flags(set) => self.ignores_case |= ignores_case(&set.flags),
            Ast::Group(group) => self.ignores_case |= group.flags().is_some_and(ignores_case),
            Ast::ClassUnicode(_) => self.wide += 1,
            Ast::ClassPerl(class) => self.add_perl(class),
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        // Negated, Unicode and nested classes count as wide without being measured.
        self.wide += usize::from(match item {
            ClassSetItem::Perl(class) => {
                self.add_perl(class);
                class.negated
            }
            ClassSetItem::Ascii(class) => class.negated,
            ClassSetItem::Range(range) => u32::from(range.end.c) - u32::from(range.start.c) >= WIDE,
            ClassSetItem::Unicode(_) | ClassSetItem::Bracketed(_) => true,
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) | ClassSetItem::Union(_) => false,
        });
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ast::ClassSetBinaryOp) -> Result<(), Infallible> {
        self.wide += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_only_whole_names() {
        let cases = [
            ("z", "z1", false),
            ("z.*", "z1", true),
            ("x|z1", "z1", true),
            ("x|z", "xz", false),
            (r"(?i)[\w-]{1,200}\.\p{L}+", "A-b.Ü", true),
            (r"\w\d\s\W", "a1 ü", true),
            (r"[^\W]", "ü", false),
        ];
        for (text, name, matches) in cases {
            assert_eq!(Pattern::new(text).map(|pattern| pattern.matches(name)), Some(matches), "{text}");
        }
    }

    #[test]
    fn refuses_malformed_and_costly_patterns() {
        let wide = [r"\p{Any}", r"[\x00-\x{10FFFF}]", r"[\W_]", "[[^a]b]", "[[:^word:]_]"];
        let folded = wide.map(|class| format!("(?i:{})", class.repeat(MAX_WIDE + 1)));
        let others = ["a)(b".into(), "a".repeat(MAX_LENGTH + 1), "((a{1000}){1000}){1000}".into()];
        for text in folded.into_iter().chain(others) {
            assert!(Pattern::new(&text).is_none(), "{text}");
        }
    }
}
