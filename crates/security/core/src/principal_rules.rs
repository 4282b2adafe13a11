//! `ssl.principal.mapping.rules`: maps the distinguished name of a certificate to a user name (KIP-371).

use std::sync::LazyLock;

use regex::Regex;

use crate::java_pattern;

/// Matches one rule and the comma after it, with the same pattern as Kafka.
static RULE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"^\s*(?:(DEFAULT)|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,\s*|$)";
    Regex::new(pattern).expect("a valid pattern")
});

/// Rules in the order in which they are tried.
#[derive(Clone, Debug)]
pub struct PrincipalRules {
    rules: Vec<Rule>,
    text: String,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Uses the name unchanged.
    Default,
    Replace {
        /// Matches the whole name.
        pattern: fancy_regex::Regex,
        replacement: String,
        case: Case,
    },
}

/// The case conversion that a rule's suffix selects.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Case {
    Keep,
    Lower,
    Upper,
}

impl Case {
    /// Parses the suffix of a rule: `L`, `U` or nothing.
    pub(crate) fn of(letter: &str) -> Self {
        match letter {
            "L" => Self::Lower,
            "U" => Self::Upper,
            _ => Self::Keep,
        }
    }

    pub(crate) fn convert(self, name: String) -> String {
        match self {
            Self::Keep => name,
            Self::Lower => name.to_lowercase(),
            Self::Upper => name.to_uppercase(),
        }
    }
}

impl PrincipalRules {
    /// Parses rules such as `RULE:^CN=(.*?),.*$/$1/L,DEFAULT`. An empty string is equivalent to `DEFAULT`.
    ///
    /// # Errors
    /// A message with the first malformed rule.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            // The groups are: 1 `DEFAULT`, 2 the pattern, 3 the replacement, and 4 the case.
            let captures = RULE.captures(rest).ok_or_else(|| format!("Invalid rule: `{rest}`"))?;
            let part = |index| captures.get(index).map_or("", |part| part.as_str());
            rules.push(if captures.get(1).is_some() {
                Rule::Default
            } else {
                let pattern = java_pattern::whole(part(2));
                let pattern =
                    pattern.map_err(|error| format!("Invalid rule: `{}`: {error}", part(0).trim()))?;
                Rule::Replace { pattern, replacement: part(3).to_owned(), case: Case::of(part(4)) }
            });
            rest = &rest[part(0).len()..];
        }
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(Self { rules, text: text.to_owned() })
    }

    /// Maps the distinguished name of a certificate to a user name.
    ///
    /// # Errors
    /// Kafka's message if no rule matches, or a message if a rule exceeds the backtracking limit. The
    /// connection must then be refused.
    pub fn user(&self, name: &str) -> Result<String, String> {
        let mapped = self.rules.iter().find_map(|rule| rule.apply(name));
        let mapped = mapped.ok_or_else(|| format!("No rules apply to {name}, rules {}", self.text))?;
        mapped.map_err(|error| java_pattern::failure(name, &error))
    }
}

impl Rule {
    /// Returns the name of the user. `None` if the rule does not match.
    fn apply(&self, name: &str) -> Option<fancy_regex::Result<String>> {
        let Self::Replace { pattern, replacement, case } = self else { return Some(Ok(name.to_owned())) };
        let groups = pattern.captures(name).transpose()?;
        Some(groups.map(|groups| case.convert(replace(replacement, &groups))))
    }
}

/// Expands references to capture groups, such as `$1` and `${name}`, as Java does. A reference to a group
/// that does not exist is left unchanged.
pub(crate) fn replace(replacement: &str, groups: &fancy_regex::Captures<'_, str>) -> String {
    let mut out = String::new();
    let mut chars = replacement.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' => out.extend(chars.next()),
            '$' if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                match groups.name(&name) {
                    Some(found) => out.push_str(found.as_str()),
                    None => out.push_str(&format!("${{{name}}}")),
                }
            }
            '$' => {
                let Some(first) =
                    chars.peek().and_then(|c| c.to_digit(10)).filter(|n| (*n as usize) < groups.len())
                else {
                    out.push('$');
                    continue;
                };
                chars.next();
                let mut group = first as usize;
                // Further digits are part of the group number as long as a group with that number exists.
                while let Some(next) = chars.peek().and_then(|c| c.to_digit(10))
                    && group * 10 + (next as usize) < groups.len()
                {
                    group = group * 10 + next as usize;
                    chars.next();
                }
                out.push_str(groups.get(group).map_or("", |found| found.as_str()));
            }
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rules: &str, name: &str) -> Result<String, String> {
        PrincipalRules::parse(rules).expect("valid rules").user(name)
    }

    #[test]
    fn applies_the_first_matching_rule() {
        // The examples of Kafka's documentation.
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,\n                     RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L,\n                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L,DEFAULT";
        for (name, expected) in [
            ("CN=serviceuser,OU=ServiceUsers,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "serviceuser"),
            ("CN=adminUser,OU=Admin,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "adminuser@admin"),
            ("cn=Any,O=x", "any"),
            ("O=x", "O=x"),
        ] {
            assert_eq!(user(rules, name).as_deref(), Ok(expected));
        }
        assert_eq!(user("", "CN=a").as_deref(), Ok("CN=a"));
    }

    #[test]
    fn refuses_names_without_a_rule() {
        let refused = user("RULE:^CN=(\\w+)$/$1/U", "O=x");
        assert_eq!(refused, Err("No rules apply to O=x, rules RULE:^CN=(\\w+)$/$1/U".into()));
        assert_eq!(user("RULE:^CN=(\\w+)$/$1-$2\\//U", "CN=x").as_deref(), Ok("X-$2/"));
    }

    #[test]
    fn understands_patterns_as_java_does() {
        for (rule, name, expected) in [
            (r"^CN=([\w-.]+)(,.*)?$/$1/", "CN=a-b.c,O=x", "a-b.c"),
            (r"^CN=(?!admin)(.*)$/$1/", "CN=ann", "ann"),
            (r"^CN=(?!admin)(.*)$/$1/", "CN=admin", "CN=admin"),
            (r"\QCN=a.\E(?<rest>\p{Alnum}+)/${rest}@$1/", "CN=a.b1", "b1@b1"),
            (r"\QCN=a.\E(.*)/$1/", "CN=axb", "CN=axb"),
            (r"(.*)\Q,O=(x)/$1/", "CN=a,O=(x)", "CN=a"),
            (r"CN=\<(\S+)\h\W\>/$1/", "CN=<a !>", "a"),
            (r"CN=\\Q(.)/$1/", r"CN=\Qa", "a"),
            // In Java, these character classes match only ASCII.
            (r"CN=(\w+)/$1/", "CN=J\u{f6}rg", "CN=J\u{f6}rg"),
            (r"CN=(\p{L}+)/$1/", "CN=J\u{f6}rg", "J\u{f6}rg"),
        ] {
            assert_eq!(user(&format!("RULE:{rule},DEFAULT"), name).as_deref(), Ok(expected), "{rule}");
        }
    }

    #[test]
    fn refuses_name_when_a_rule_takes_too_many_steps() {
        let refused = user(r"RULE:(a|a(?=a)|aa)*\1b/x/,DEFAULT", &"a".repeat(60));
        assert!(refused.is_err_and(|why| why.contains("Simplify")));
    }

    #[test]
    fn refuses_malformed_rules() {
        for rules in ["default", "DEFAULT/L", "RULE:CN", "RULE:^CN=(.*?)/$1/X", "RULE:^CN=(.*?/$1/L"] {
            assert!(PrincipalRules::parse(rules).is_err(), "{rules}");
        }
    }
}
