//! Parses JAAS login modules, which hold the users and passwords for SASL.
//!
//! `sasl.jaas.config` has one module:
//!
//! ```text
//! org.apache.kafka.common.security.plain.PlainLoginModule required
//!     username="broker" password="secret" user_alice="alices-secret";
//! ```
//!
//! A file for `java.security.auth.login.config` has such modules in named contexts: `KafkaServer { ... };`.

use std::{collections::BTreeMap, fmt};

/// The key whose value is a login module.
pub(crate) const JAAS: &str = "sasl.jaas.config";

/// Text that log lines and errors must not show.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// A login module: a Java class with its options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginModule {
    /// Full name of the Java class.
    pub class: String,
    /// Options by name, such as `username` and `user_alice`.
    pub options: BTreeMap<String, Secret>,
}

impl LoginModule {
    /// Returns the value of an option.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(|value| value.0.as_str())
    }
}

/// Login modules by the name of their context, such as `KafkaServer`.
pub type LoginContexts = BTreeMap<String, Vec<LoginModule>>;

/// Parses the value of `sasl.jaas.config`, which has exactly one module.
///
/// # Errors
/// Kafka's message.
pub fn parse_module(text: &str) -> Result<LoginModule, String> {
    let mut tokens = Tokens::new(text, "=;");
    let mut modules = Vec::new();
    while let Some(first) = tokens.next() {
        modules.push(module(first, &mut tokens)?);
    }
    match modules.len() {
        0 => Err("Login module not specified in JAAS config".into()),
        1 => Ok(modules.remove(0)),
        many => Err(format!("JAAS config property contains {many} login modules, should be 1 module")),
    }
}

/// Parses a file of named contexts.
///
/// # Errors
/// The first mistake, with the context that contains it.
pub fn parse_file(text: &str) -> Result<LoginContexts, String> {
    let mut tokens = Tokens::new(text, "=;{}");
    let mut contexts = LoginContexts::new();
    while let Some(name) = tokens.next() {
        let Token::Text(name) = name else { return Err("expected the name of a login context".into()) };
        if tokens.next() != Some(Token::Sign('{')) {
            return Err(format!("expected {{ after the login context {name}"));
        }
        let mut modules = Vec::new();
        loop {
            match tokens.next() {
                Some(Token::Sign('}')) => break,
                Some(first) => {
                    let module = module(first, &mut tokens);
                    modules.push(module.map_err(|problem| format!("login context {name}: {problem}"))?);
                }
                None => return Err(format!("the login context {name} does not end with }}")),
            }
        }
        if tokens.next() != Some(Token::Sign(';')) {
            return Err(format!("expected ; after the login context {name}"));
        }
        contexts.insert(name, modules);
    }
    Ok(contexts)
}

/// Parses the rest of a module: `CLASS FLAG [NAME=VALUE]... ;`.
fn module(first: Token, tokens: &mut Tokens<'_>) -> Result<LoginModule, String> {
    let Token::Text(class) = first else { return Err("Login module not specified in JAAS config".into()) };
    let flag = match tokens.next() {
        Some(Token::Text(flag)) => flag,
        Some(Token::Sign(_)) => {
            return Err("Login module control flag is not available in the JAAS config".into());
        }
        None => return Err("Login module control flag not specified in JAAS config".into()),
    };
    let flags = ["required", "requisite", "sufficient", "optional"];
    if !flags.iter().any(|known| flag.eq_ignore_ascii_case(known)) {
        return Err(format!("Invalid login module control flag '{flag}' in JAAS config"));
    }
    let mut options = BTreeMap::new();
    loop {
        match tokens.next() {
            Some(Token::Sign(';')) => return Ok(LoginModule { class, options }),
            Some(Token::Text(name)) => match (tokens.next(), tokens.next()) {
                (Some(Token::Sign('=')), Some(Token::Text(value))) => {
                    options.insert(name, Secret(value));
                }
                _ => return Err(format!("Value not specified for key '{name}' in JAAS config")),
            },
            _ => return Err("JAAS config entry not terminated by semi-colon".into()),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    /// A word, or a text in quotes.
    Text(String),
    /// Punctuation, such as `=` or `;`.
    Sign(char),
}

/// Splits a text as Java's `StreamTokenizer` does with Kafka's settings.
struct Tokens<'a> {
    rest: std::iter::Peekable<std::str::Chars<'a>>,
    signs: &'static str,
}

impl<'a> Tokens<'a> {
    fn new(text: &'a str, signs: &'static str) -> Self {
        Self { rest: text.chars().peekable(), signs }
    }

    /// Skips white space and comments. A comment is `/* ... */`, or begins with `/` and ends with the line.
    fn skip(&mut self) {
        while let Some(&next) = self.rest.peek() {
            if next <= ' ' {
                self.rest.next();
            } else if next == '/' {
                self.rest.next();
                if self.rest.next_if_eq(&'*').is_some() {
                    let mut before = ' ';
                    for now in self.rest.by_ref() {
                        if (before, now) == ('*', '/') {
                            break;
                        }
                        before = now;
                    }
                } else {
                    while self.rest.next_if(|c| *c != '\n').is_some() {}
                }
            } else {
                return;
            }
        }
    }

    /// Reads the rest of a quoted string. As in Java, the end of the line also terminates it.
    fn quoted(&mut self, quote: char) -> String {
        let mut text = String::new();
        while let Some(next) = self.rest.next_if(|c| *c != '\n') {
            match next {
                '\\' => text.extend(self.escaped()),
                next if next == quote => break,
                next => text.push(next),
            }
        }
        text
    }

    /// Reads the character after a backslash: a letter for a control character, up to three octal digits, or
    /// the character itself.
    fn escaped(&mut self) -> Option<char> {
        let first = self.rest.next()?;
        if let Some(mut code) = first.to_digit(8) {
            let digits = if first <= '3' { 2 } else { 1 };
            for _ in 0..digits {
                let Some(digit) = self.rest.peek().and_then(|c| c.to_digit(8)) else { break };
                self.rest.next();
                code = code * 8 + digit;
            }
            return char::from_u32(code);
        }
        Some(match first {
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            other => other,
        })
    }
}

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        self.skip();
        let signs = self.signs;
        let first = self.rest.next()?;
        if signs.contains(first) {
            return Some(Token::Sign(first));
        }
        if matches!(first, '"' | '\'') {
            return Some(Token::Text(self.quoted(first)));
        }
        let mut word = String::from(first);
        let ends = |c: &char| *c <= ' ' || matches!(c, '/' | '"' | '\'') || signs.contains(*c);
        while let Some(next) = self.rest.next_if(|c| !ends(c)) {
            word.push(next);
        }
        Some(Token::Text(word))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

    fn options(module: &LoginModule) -> Vec<(&str, &str)> {
        module.options.iter().map(|(name, value)| (name.as_str(), value.0.as_str())).collect()
    }

    #[test]
    fn parses_modules_as_people_write_them() {
        let text = format!(
            "{PLAIN} Required \\n username=admin // the broker\n password='a=b;\"c\"' /* all\n users */ user_x=\"q\\\"\\\\z\\101\";"
        );
        let module = parse_module(&text.replace("\\n ", "\n")).expect("valid");
        assert_eq!(module.class, PLAIN);
        assert_eq!(
            options(&module),
            [("password", "a=b;\"c\""), ("user_x", "q\"\\zA"), ("username", "admin")]
        );
        assert!(!format!("{module:?}").contains("admin"));
    }

    #[test]
    fn refuses_malformed_modules_with_kafkas_messages() {
        let cases = [
            ("", "Login module not specified in JAAS config"),
            ("a.B", "Login module control flag not specified in JAAS config"),
            ("a.B often;", "Invalid login module control flag 'often' in JAAS config"),
            ("a.B required x=1", "JAAS config entry not terminated by semi-colon"),
            ("a.B required x;", "Value not specified for key 'x' in JAAS config"),
            (
                "a.B required; a.C required;",
                "JAAS config property contains 2 login modules, should be 1 module",
            ),
        ];
        for (text, message) in cases {
            assert_eq!(parse_module(text), Err(message.into()), "{text}");
        }
    }

    #[test]
    fn parses_files_with_several_contexts() {
        let text = format!(
            "KafkaServer {{\n  {PLAIN} required\n  username=\"a\"\n  user_a=\"1\";\n  b.C required;\n}};\nsasl.KafkaServer {{ }};"
        );
        let contexts = parse_file(&text).expect("valid");
        let server = &contexts["KafkaServer"];
        assert_eq!((server.len(), server[0].option("user_a"), &*server[1].class), (2, Some("1"), "b.C"));
        assert!(contexts["sasl.KafkaServer"].is_empty());
        for text in ["KafkaServer", "A {", "A { b.C required; }", "A { b.C required };"] {
            assert!(parse_file(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn reads_any_text_without_a_panic(text in "[ -~\n]{0,80}") {
            let _ = (parse_module(&text), parse_file(&text));
        }

        #[test]
        fn reads_back_quoted_values(value in "[ -~]{0,20}") {
            let quoted = value.replace('\\', "\\\\").replace('"', "\\\"");
            let module = parse_module(&format!("a.B required password=\"{quoted}\";")).expect("valid");
            prop_assert_eq!(module.option("password"), Some(value.as_str()));
        }
    }
}
