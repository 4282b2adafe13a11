//! Placeholders in values, such as `${file:/run/secrets/tls:password}` (KIP-297). Config providers replace
//! them, so that the configuration file needs no secrets.

pub(crate) mod dynamic;

use std::{
    collections::BTreeMap,
    fmt,
    path::{Component, Path, PathBuf},
};

use regex::Regex;

use crate::properties;

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider";
const STRIMZI_SECRETS: &str = "io.strimzi.kafka.KubernetesSecretConfigProvider";

/// The values of a Kubernetes Secret by their keys, or the reason why it cannot be read.
pub type KubernetesSecret = Result<BTreeMap<String, String>, String>;

/// Reads the Kubernetes Secret `[NAMESPACE/]NAME`. The first argument is the environment.
pub type ReadKubernetesSecret = fn(&[(String, String)], &str) -> KubernetesSecret;

/// Returns the Kubernetes Secret `[NAMESPACE/]NAME`.
pub(crate) type FindSecret<'a> = &'a mut dyn FnMut(&str) -> KubernetesSecret;

/// Returns the text of a file, or the reason why it cannot be read.
#[derive(Clone, Copy, Debug)]
pub struct ReadFile(pub fn(&Path) -> Result<String, String>);

impl Default for ReadFile {
    fn default() -> Self {
        Self(|_| Err("files are not available here".into()))
    }
}

/// The sources from which config providers resolve placeholders.
#[derive(Default)]
pub(crate) struct Sources {
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) files: ReadFile,
}

/// The config providers that the process was started with. Dynamic configs cannot add or change one.
#[derive(Default)]
pub(crate) struct Providers {
    declared: Vec<Provider>,
    sources: Sources,
}

impl Providers {
    /// Reads the providers that `config.providers` names. `text_of` returns the value of a key. Providers
    /// with invalid settings are left out, and their problems are returned.
    pub(crate) fn read<'a>(
        text_of: &dyn Fn(&str) -> Option<&'a str>,
        sources: Sources,
    ) -> (Self, Vec<PlaceholderError>) {
        let names = text_of(PROVIDERS).unwrap_or_default().split(',').map(str::trim);
        let mut declared = Vec::new();
        let mut problems = Vec::new();
        for name in names.filter(|name| !name.is_empty()) {
            match Provider::read(text_of, name) {
                Ok(provider) => declared.extend(provider),
                Err(unfilled) => problems.push(unfilled),
            }
        }
        (Self { declared, sources }, problems)
    }

    /// Returns the value of a key with its placeholders replaced. `None` if the value stays as it is, which
    /// is always so for the settings of the providers themselves.
    pub(crate) fn fill(&self, key: &str, text: &str, find: FindSecret<'_>) -> Result<Option<String>, String> {
        if key.starts_with(PROVIDERS) { Ok(None) } else { replace(text, self, find) }
    }

    /// True if the key configures one of these providers.
    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.declared.iter().any(|provider| {
            let parameter = match provider.kind {
                ProviderType::File | ProviderType::Directory => "param.allowed.paths",
                ProviderType::Variable => "param.allowlist.pattern",
                ProviderType::Kubernetes => "class",
            };
            ["class", parameter].iter().any(|end| key == format!("{PROVIDERS}.{}.{end}", provider.name))
        })
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.declared.iter().map(|provider| provider.name.as_str())
    }
}

/// Omits the environment, which may contain secrets.
impl fmt::Debug for Providers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

/// Compares only the names, because the parameters are compared as part of the [`crate::Settings`] that own
/// the providers.
impl PartialEq for Providers {
    fn eq(&self, other: &Self) -> bool {
        self.names().eq(other.names())
    }
}

impl Eq for Providers {}

/// A configured provider.
struct Provider {
    name: String,
    kind: ProviderType,
    /// `param.allowed.paths`. `None` allows all.
    allowed: Option<Vec<PathBuf>>,
    /// `param.allowlist.pattern`. `None` allows all variables.
    pattern: Option<Regex>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ProviderType {
    /// `${file:PATH:KEY}`: a key of a properties file.
    File,
    /// `${dir:PATH:NAME}`: the text of the file NAME in a directory.
    Directory,
    /// `${env:NAME}`: an environment variable.
    Variable,
    /// `${secrets:NAMESPACE/NAME:KEY}`: a key of a Kubernetes Secret, as with Strimzi's provider.
    Kubernetes,
}

/// A key whose value cannot be used, and the reason.
pub(crate) type PlaceholderError = (String, String);

/// Returns the text with its placeholders replaced, or `None` if no placeholder names a configured provider.
fn replace(text: &str, providers: &Providers, find: FindSecret<'_>) -> Result<Option<String>, String> {
    let mut out = String::new();
    let mut rest = text;
    let mut is_changed = false;
    while let Some((before, inside, behind)) = placeholder(rest) {
        out.push_str(before);
        let provider = inside.split_once(':').and_then(|(name, reference)| {
            Some((providers.declared.iter().find(|provider| provider.name == name)?, reference))
        });
        match provider {
            Some((provider, reference)) => {
                out.push_str(&provider.value(reference, &providers.sources, find)?);
                is_changed = true;
            }
            None => out.extend(["${", inside, "}"]),
        }
        rest = behind;
    }
    out.push_str(rest);
    Ok(is_changed.then_some(out))
}

/// Splits a text at its first placeholder into the parts before, inside and after `${...}`.
fn placeholder(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once("${")?;
    let (inside, behind) = rest.split_once('}')?;
    Some((before, inside, behind))
}

impl Provider {
    /// Reads the settings of a provider. As in Kafka, a provider without a class is ignored.
    fn read<'a>(
        text_of: &dyn Fn(&str) -> Option<&'a str>,
        name: &str,
    ) -> Result<Option<Self>, PlaceholderError> {
        let key = |key: &str| format!("{PROVIDERS}.{name}.{key}");
        let Some(class) = text_of(&key("class")) else { return Ok(None) };
        let kind = match class.trim().strip_prefix(PACKAGE).unwrap_or_default() {
            ".FileConfigProvider" => ProviderType::File,
            ".DirectoryConfigProvider" => ProviderType::Directory,
            ".EnvVarConfigProvider" => ProviderType::Variable,
            _ if class.trim() == STRIMZI_SECRETS => ProviderType::Kubernetes,
            _ => {
                let problem = format!("the config provider \"{class}\" is not supported");
                return Err((key("class"), problem));
            }
        };
        let paths = |text: &str| text.split(',').map(|path| PathBuf::from(path.trim())).collect();
        let pattern = key("param.allowlist.pattern");
        let compile = |text: &str| {
            // Java's pattern must match the whole name.
            Regex::new(&format!("^(?:{text})$"))
                .map_err(|_| (pattern.clone(), "the pattern is malformed".to_owned()))
        };
        Ok(Some(Self {
            name: name.to_owned(),
            kind,
            allowed: text_of(&key("param.allowed.paths")).filter(|text| !text.is_empty()).map(paths),
            pattern: text_of(&pattern).filter(|text| !text.is_empty()).map(compile).transpose()?,
        }))
    }

    /// Resolves a placeholder. `reference` is the part after the provider's name.
    fn value(&self, reference: &str, sources: &Sources, find: FindSecret<'_>) -> Result<String, String> {
        let Sources { environment, files } = sources;
        if self.kind == ProviderType::Variable {
            let is_allowed = self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(reference));
            let found = environment.iter().find(|(name, _)| name == reference && is_allowed);
            let problem =
                || format!("the config provider {} has no environment variable {reference}", self.name);
            return found.map(|(_, value)| value.clone()).ok_or_else(problem);
        }
        let (path, key) = reference
            .split_once(':')
            .ok_or_else(|| format!("a placeholder of {} needs a path", self.name))?;
        if self.kind == ProviderType::Kubernetes {
            let found = matching_values(find(path)?, key);
            return found.ok_or_else(|| format!("the Secret {path} has no key {key}"));
        }
        let path = Path::new(path);
        // A path with `..` could leave the allowed directories.
        let is_plain = path.components().all(|part| part != Component::ParentDir);
        let is_allowed = |allowed: &Vec<PathBuf>| is_plain && allowed.iter().any(|dir| path.starts_with(dir));
        if !self.allowed.as_ref().is_none_or(is_allowed) {
            return Err(format!(
                "{} is not in {PROVIDERS}.{}.param.allowed.paths",
                path.display(),
                self.name
            ));
        }
        if self.kind == ProviderType::Directory {
            let is_name = Path::new(key).components().eq([Component::Normal(key.as_ref())]);
            return if is_name {
                files.0(&path.join(key))
            } else {
                Err(format!("{key} is not the name of a file"))
            };
        }
        let text = files.0(path)?;
        let properties = properties::parse(&text).map_err(|bad| format!("{}: {bad}", path.display()))?;
        let found = properties.into_iter().rev().find(|property| property.key == key);
        found.map(|property| property.value).ok_or_else(|| format!("{} has no key {key}", path.display()))
    }
}

/// Joins the values whose keys match a pattern with `*` and `?`, such as `*.crt`. `None` if no key matches.
fn matching_values(secret: BTreeMap<String, String>, pattern: &str) -> Option<String> {
    let pattern = regex::escape(pattern).replace(r"\*", ".*").replace(r"\?", ".");
    let pattern = Regex::new(&format!("^{pattern}$")).ok()?;
    let matching = secret.into_iter().filter(|(key, _)| pattern.is_match(key));
    matching.map(|(_, value)| value).reduce(|all, next| format!("{all}\n{next}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Origin, Settings};

    const CONFIGURED: &[(&str, &str)] = &[
        (PROVIDERS, "file, dir,env,k8s"),
        ("config.providers.k8s.class", STRIMZI_SECRETS),
        ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
        ("config.providers.file.param.allowed.paths", "/run/secrets,/etc/x"),
        ("config.providers.dir.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
        ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
        ("config.providers.env.param.allowlist.pattern", "DB_.*"),
    ];

    /// Returns the value that a text becomes, or the problem.
    fn filled(text: &str) -> Result<String, String> {
        let mut settings = Settings::default();
        CONFIGURED.iter().for_each(|(key, value)| settings.set(*key, *value, Origin::Argument));
        settings.set("a", text, Origin::Argument);
        let read = |path: &Path| match path.to_str() {
            Some("/run/secrets/tls") => Ok("password=first\npassword=se=cret\n".to_owned()),
            Some("/d/name") => Ok("whole\n".to_owned()),
            _ => Err(format!("no file {}", path.display())),
        };
        let environment =
            vec![("DB_USER".to_owned(), "ann".to_owned()), ("HOME".to_owned(), "/root".to_owned())];
        let sources = Sources { environment, files: ReadFile(read) };
        let data = [("b.crt", "B"), ("a.crt", "A"), ("a.key", "K"), ("a-crt", "other")];
        let mut find = |name: &str| match name {
            "ns/tls" => Ok(data.into_iter().map(|(key, value)| (key.into(), value.into())).collect()),
            _ => Err(format!("no Secret {name}")),
        };
        match settings.fill_placeholders(sources, &mut find).pop() {
            Some((key, problem)) => Err(format!("{key}: {problem}")),
            None => Ok(settings.text("a").expect("still there").to_owned()),
        }
    }

    #[test]
    fn replaces_placeholders_of_configured_providers() {
        for (text, value) in [
            ("${file:/run/secrets/tls:password}", "se=cret"),
            ("${dir:/d:name}", "whole\n"),
            ("${k8s:ns/tls:a.crt}", "A"),
            ("${k8s:ns/tls:*.crt}", "A\nB"),
            ("${k8s:ns/tls:?.key}", "K"),
            ("a${env:DB_USER}b${env:DB_USER}", "aannbann"),
            ("${vault:x} ${} $ {env:DB_USER} ${env", "${vault:x} ${} $ {env:DB_USER} ${env"),
        ] {
            assert_eq!(filled(text).as_deref(), Ok(value), "{text}");
        }
    }

    #[test]
    fn refuses_what_a_provider_may_not_or_cannot_read() {
        for (text, problem) in [
            ("${file:/run/secrets/tls:user}", "has no key user"),
            ("${file:/run/secrets/../tls:password}", "allowed.paths"),
            ("${file:/etc/passwd:root}", "allowed.paths"),
            ("${file:/etc/x}", "needs a path"),
            ("${dir:/d:../other}", "not the name of a file"),
            ("${dir:/d:other}", "no file /d/other"),
            ("${k8s:ns/tls:crt}", "the Secret ns/tls has no key crt"),
            ("${k8s:ns/other:a.crt}", "no Secret ns/other"),
            ("${env:HOME}", "no environment variable HOME"),
        ] {
            let refused = filled(text).expect_err(text);
            assert!(refused.starts_with("a: ") && refused.contains(problem), "{text}: {refused}");
        }
    }
}
