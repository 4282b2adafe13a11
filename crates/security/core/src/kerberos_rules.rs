//! `sasl.kerberos.principal.to.local.rules`: maps a Kerberos principal to a user name. The syntax is that of
//! `auth_to_local` in `krb5.conf`.

use std::sync::LazyLock;

use regex::Regex;

use crate::{
    java_pattern,
    principal_rules::{Case, replace},
};

/// Splits a rule into its parts, with the same pattern as Kafka.
static RULE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern =
        r"^(?:(DEFAULT)|RULE:\[(\d*):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?)$";
    Regex::new(pattern).expect("a valid pattern")
});

/// Rules in the order in which they are tried.
#[derive(Clone, Debug)]
pub struct KerberosNameRules {
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Maps a principal of the default realm to its first component.
    Default,
    Replace {
        /// Number of components that the principal must have, not counting the realm.
        parts: usize,
        /// Template for the name, in which `$0` is the realm and `$1` the first component.
        format: String,
        /// The rule applies only if this matches the whole name produced by `format`.
        filter: Option<fancy_regex::Regex>,
        substitution: Option<Box<Substitution>>,
        case: Case,
    },
}

#[derive(Clone, Debug)]
struct Substitution {
    pattern: fancy_regex::Regex,
    replacement: String,
    is_global: bool,
}

impl KerberosNameRules {
    /// Parses rules such as `RULE:[1:$1@$0](.*@EXAMPLE.COM)s/@.*//` and `DEFAULT`.
    ///
    /// # Errors
    /// A message with the first malformed rule.
    pub fn parse(rules: &[String]) -> Result<Self, String> {
        let parse = |text: &String| Rule::parse(text).ok_or_else(|| format!("Invalid rule: {text}"));
        Ok(Self { rules: rules.iter().map(parse).collect::<Result<_, _>>()? })
    }

    /// Maps a principal to a user name. `realm` is the default realm.
    ///
    /// # Errors
    /// A message for the log. The client must be refused.
    pub fn user(&self, principal: &str, realm: &str) -> Result<String, String> {
        let Some((name, own_realm)) = principal.split_once('@') else { return Ok(principal.to_owned()) };
        let parts: Vec<&str> = std::iter::once(own_realm).chain(name.split('/')).collect();
        if parts.len() > 3 || own_realm.contains(['/', '@']) {
            return Err(format!("Malformed Kerberos name: {principal}"));
        }
        let user = self.rules.iter().find_map(|rule| rule.apply(&parts, realm));
        let user = user.ok_or_else(|| format!("No rules apply to {principal}"))?;
        let user = user.map_err(|error| java_pattern::failure(principal, &error))?;
        match user.contains(['/', '@']) {
            true => Err(format!("Non-simple name {user} after an auth_to_local rule")),
            false => Ok(user),
        }
    }
}

impl Rule {
    fn parse(text: &str) -> Option<Self> {
        // The groups are: 1 `DEFAULT`, 2 the number of components, 3 the format, 4 the filter, 5 and 6 the
        // pattern and replacement of the substitution, 7 its flag `g`, and 8 the case.
        let captures = RULE.captures(text)?;
        let part = |index| captures.get(index).map(|part| part.as_str());
        if part(1).is_some() {
            return Some(Self::Default);
        }
        let filter = part(4).map(java_pattern::whole);
        let substitution = part(5).map(java_pattern::partial).transpose().ok()?.map(|pattern| {
            let replacement = part(6).unwrap_or_default().to_owned();
            Box::new(Substitution { pattern, replacement, is_global: part(7).is_some() })
        });
        Some(Self::Replace {
            parts: part(2)?.parse().ok()?,
            format: part(3)?.to_owned(),
            filter: filter.transpose().ok()?,
            substitution,
            case: Case::of(part(8).unwrap_or_default()),
        })
    }

    /// Returns the user name, or `None` if the rule does not match. `parts` is the realm followed by the
    /// principal's components.
    fn apply(&self, parts: &[&str], realm: &str) -> Option<fancy_regex::Result<String>> {
        let Self::Replace { parts: count, format, filter, substitution, case } = self else {
            return (parts[0] == realm).then(|| Ok(parts[1].to_owned()));
        };
        if parts.len() - 1 != *count {
            return None;
        }
        let name = fill(format, parts)?;
        match filter.as_ref().map_or(Ok(true), |filter| filter.is_match(name.as_str())) {
            Ok(true) => {}
            Ok(false) => return None,
            Err(error) => return Some(Err(error)),
        }
        let name = match substitution.as_deref() {
            None => Ok(name),
            Some(Substitution { pattern, replacement, is_global }) => {
                // A limit of 0 replaces all matches.
                let limit = if *is_global { 0 } else { 1 };
                let replaced = |captures: &fancy_regex::Captures<'_, str>| replace(replacement, captures);
                pattern.try_replacen(&name, limit, replaced).map(String::from)
            }
        };
        Some(name.map(|name| case.convert(name)))
    }
}

/// Replaces `$0`, `$1` and `$2` with the elements of `parts`. Returns `None` if an index is out of range.
fn fill(format: &str, parts: &[&str]) -> Option<String> {
    let mut texts = format.split('$');
    let mut name = texts.next()?.to_owned();
    for text in texts {
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (number, rest) = text.split_at(digits);
        name.push_str(parts.get(number.parse::<usize>().ok()?)?);
        name.push_str(rest);
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn user(rules: &[&str], principal: &str) -> Result<String, String> {
        let rules: Vec<String> = rules.iter().map(|rule| (*rule).to_owned()).collect();
        KerberosNameRules::parse(&rules)?.user(principal, "REALM.COM")
    }

    /// The cases are those of Kafka's own tests.
    #[test]
    fn applies_the_first_matching_rule() {
        let rules =
            ["RULE:[1:$1](App\\..*)s/App\\.(.*)/$1/g", "RULE:[2:$1](App\\..*)s/App\\.(.*)/$1/g", "DEFAULT"];
        for (principal, expected) in [
            ("App.service-name/example.com@REALM.COM", "service-name"),
            ("App.service-name@REALM.COM", "service-name"),
            ("user/host@REALM.COM", "user"),
            ("simple", "simple"),
        ] {
            assert_eq!(user(&rules, principal).as_deref(), Ok(expected), "{principal}");
        }
        let lower = ["RULE:[1:$1]/L", "RULE:[2:$1](Test.*)s/ABC///L", "RULE:[2:$1](ABC.*)s/ABC/XYZ/g/L"];
        assert_eq!(user(&lower, "User@REALM.COM").as_deref(), Ok("user"));
        assert_eq!(user(&lower, "TestABC/host@FOO.COM").as_deref(), Ok("test"));
        assert_eq!(user(&lower, "ABC_User_ABC/host@FOO.COM").as_deref(), Ok("xyz_user_xyz"));
        assert_eq!(user(&["RULE:[1:$1@$0](.*@FOO)s/@.*//U"], "ann@FOO").as_deref(), Ok("ANN"));
    }

    #[test]
    fn refuses_principals_without_a_simple_name() {
        assert_eq!(user(&["DEFAULT"], "ann@OTHER"), Err("No rules apply to ann@OTHER".into()));
        assert!(user(&["RULE:[1:$1@$0]"], "ann@REALM.COM").is_err());
        assert!(user(&["RULE:[1:$2]", "RULE:[1:$]"], "ann@REALM.COM").is_err());
        assert!(user(&["DEFAULT"], "a/b/c@REALM.COM").is_err());
        assert!(user(&["DEFAULT"], "a@b@REALM.COM").is_err());
    }

    #[test]
    fn understands_patterns_as_java_does() {
        let rule = r"RULE:[1:$1@$0]([\w-.]+\Q@A.B\E)s/(?<!admin)@.*//";
        assert_eq!(user(&[rule], "a-b.c@A.B").as_deref(), Ok("a-b.c"));
        assert!(user(&[rule], "ann@AxB").is_err());
        assert!(user(&[rule], "admin@A.B").is_err());
    }

    #[test]
    fn refuses_malformed_rules() {
        for rule in
            ["default", "DEFAULT/L", "RULE:[1:$1", "RULE:[1:$1](()", "RULE:[1:$1]s/(/a/", "RULE:[:$1]"]
        {
            assert_eq!(user(&[rule], "ann@REALM.COM"), Err(format!("Invalid rule: {rule}")));
        }
    }

    proptest! {
        #[test]
        fn maps_any_principal_without_a_panic(principal in "[a-c/@$]{0,8}", rule in "RULE:\\[[012]:[$0-2@a]{0,6}\\]") {
            let _ = user(&[&rule, "DEFAULT"], &principal);
        }
    }
}
