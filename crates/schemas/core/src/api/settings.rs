//! Reads and changes the config and the mode of a *scope*: a subject, a context, or the whole registry, whose
//! name is empty.

use super::{RequestContext, respond};
use crate::{
    Decision, Operation, Resource, Response,
    config::{Config, IMPORT, MODES, READONLY_OVERRIDE, READWRITE, inheritance_chain, one_of, value_of},
    json::{Members, Object},
    key::{Key, Kind},
    query::ANY_CONTEXT,
    response::{ApiResult, Code},
    subject::{self, ALL_CONTEXTS},
};

/// Maximum number of characters of a config in the audit log. A longer one is truncated.
const MAX_AUDIT_CHARS: usize = 1000;

/// Describes a scope for the audit log.
fn describe(scope: &str) -> String {
    match subject::split(scope) {
        _ if scope.is_empty() => "the registry".into(),
        (context, "") => format!("context {context:?}"),
        _ => format!("subject {scope:?}"),
    }
}

fn no_own(code: Code, setting: &str, scope: &str) -> Response {
    code.with_message(format!("Subject '{scope}' has no {setting} of its own."))
}

fn mode_body(mode: &str) -> String {
    Object::new().text("mode", mode).end()
}

impl RequestContext<'_> {
    pub(super) fn own_config(&self, scope: &str) -> Option<Config> {
        let value = self.registry.state().value(Kind::Config, scope)?;
        Some(Config::from_record(&value))
    }

    /// Returns the effective config. Each setting is inherited separately, except for the alias, which is
    /// never inherited.
    pub(super) fn config(&self, scope: &str) -> Config {
        let mut config = self.own_config(scope).unwrap_or_default();
        let alias = config.alias.take();
        let chain = inheritance_chain(scope);
        config = chain[1..].iter().filter_map(|above| self.own_config(above)).fold(config, Config::or);
        config.alias = alias;
        config
    }

    fn own_mode(&self, scope: &str) -> Option<String> {
        let value = self.registry.state().value(Kind::Mode, scope)?;
        Members::parse(&value).ok()?.take("mode").ok()?
    }

    /// Returns the mode that is in effect: `READONLY_OVERRIDE` if any scope in the inheritance chain has it,
    /// and otherwise the nearest scope's mode.
    pub(super) fn mode(&self, scope: &str) -> String {
        let modes = inheritance_chain(scope).into_iter().filter_map(|scope| self.own_mode(&scope));
        modes.min_by_key(|mode| mode != READONLY_OVERRIDE).unwrap_or_else(|| READWRITE.into())
    }

    /// Checks that the mode allows changes. An unknown mode, stored by another registry, is treated as
    /// read-only.
    pub(super) fn check_writable(&self, scope: &str) -> ApiResult<()> {
        match self.mode(scope).as_str() {
            READWRITE | IMPORT => Ok(()),
            mode => {
                let scope_name =
                    if scope.is_empty() { "The registry".into() } else { format!("Subject '{scope}'") };
                Code::NotPermitted.fail(format!("{scope_name} is in {mode:.40} mode. Set READWRITE first."))
            }
        }
    }

    /// Checks that the user may read a scope's settings. Everyone may read the global settings, because they
    /// are visible as the defaults of any subject.
    fn require_reading(&self, scope: &str) -> ApiResult<()> {
        let on_cluster = |operation| self.permissions.allows(operation, Resource::CLUSTER);
        match scope {
            "" | ALL_CONTEXTS => Ok(()),
            _ if subject::is_context_or_global(scope)
                && (on_cluster(Operation::Describe) || on_cluster(Operation::AlterConfigs)) =>
            {
                Ok(())
            }
            _ => self.require(Operation::Describe, scope),
        }
    }

    fn require_altering(&self, scope: &str) -> ApiResult<()> {
        if subject::is_context_or_global(scope) {
            self.require_cluster()
        } else {
            self.require(Operation::AlterConfigs, scope)
        }
    }

    pub(super) fn get_config(&self, scope: &str) -> ApiResult<String> {
        self.require_reading(scope)?;
        self.config_response(scope, self.query.default_to_global, Code::NoOwnConfig)
    }

    /// Returns the response body with a scope's config: the effective one if `inherits` is true or the scope
    /// is the registry, and otherwise the scope's own. If it has none, the error has the code `missing`.
    fn config_response(&self, scope: &str, inherits: bool, missing: Code) -> ApiResult<String> {
        let effective = self.config(scope);
        let config = match self.own_config(scope) {
            _ if inherits || scope.is_empty() => effective.clone(),
            Some(own) => own,
            None => return Err(no_own(missing, "config", scope)),
        };
        Ok(config.with_level_of(&effective).write(Object::new(), "compatibilityLevel").end())
    }

    /// Updates the settings that the request contains, and keeps the others.
    pub(super) fn put_config(&self, scope: &str) -> ApiResult<Decision> {
        self.require_altering(scope)?;
        subject::check_scope(scope)?;
        let requested = Config::from_request(self.body_members()?)?;
        if let Some(alias) = requested.alias.as_deref().filter(|alias| !alias.is_empty()) {
            let target = subject::qualify(subject::context_of(scope), alias);
            if subject::is_context_or_global(scope) || subject::is_context_or_global(&target) {
                return Code::InvalidConfig.fail("An alias and its target must both be subjects.");
            }
            subject::check_scope(&target)?;
        }
        self.check_writable(scope)?;
        let body = requested.write(Object::new(), "compatibility").end();
        let old = self.own_config(scope).unwrap_or_default();
        let new = requested.or(old.clone());
        if new == old {
            return Ok(respond(body));
        }
        let audit = format!("set the config of {} to {body:.MAX_AUDIT_CHARS$}", describe(scope));
        self.put(Key::new(Kind::Config, scope), new.value(scope), body, audit)
    }

    pub(super) fn delete_config(&self, scope: &str) -> ApiResult<Decision> {
        self.require_altering(scope)?;
        let body = self.config_response(scope, false, Code::SubjectNotFound)?;
        self.check_writable(scope)?;
        self.reset(&Key::new(Kind::Config, scope), body, format!("delete the config of {}", describe(scope)))
    }

    pub(super) fn get_mode(&self, scope: &str) -> ApiResult<String> {
        self.require_reading(scope)?;
        self.mode_response(scope, self.query.default_to_global, Code::NoOwnMode)
    }

    fn mode_response(&self, scope: &str, inherits: bool, missing: Code) -> ApiResult<String> {
        let effective = self.mode(scope);
        match self.own_mode(scope) {
            None if !inherits && !scope.is_empty() => Err(no_own(missing, "mode", scope)),
            _ => Ok(mode_body(&effective)),
        }
    }

    pub(super) fn put_mode(&self, scope: &str) -> ApiResult<Decision> {
        self.require_altering(scope)?;
        subject::check_scope(scope)?;
        let word = self.body_members()?.take::<String>("mode").ok().flatten();
        let Some(mode) = word.and_then(|word| one_of(&MODES, &word)) else {
            return Code::InvalidMode.fail(format!("Invalid mode. Use one of {}.", MODES.join(", ")));
        };
        if mode == IMPORT {
            self.require_cluster()?;
            if !self.query.force && self.mode(scope) != IMPORT && self.has_live_versions(scope) {
                let message = "IMPORT mode is refused, because schemas are already registered and their ids \
                               may conflict. To import anyway, add ?force=true to the URL.";
                return Code::NotPermitted.fail(message);
            }
        }
        if self.own_mode(scope).as_deref() == Some(mode) {
            return Ok(respond(mode_body(mode)));
        }
        let audit = format!("set the mode of {} to {mode}", describe(scope));
        let value = value_of(scope).text("mode", mode).end();
        self.put(Key::new(Kind::Mode, scope), value, mode_body(mode), audit)
    }

    pub(super) fn delete_mode(&self, scope: &str) -> ApiResult<Decision> {
        self.require_altering(scope)?;
        let body = self.mode_response(scope, false, Code::SubjectNotFound)?;
        self.reset(&Key::new(Kind::Mode, scope), body, format!("delete the mode of {}", describe(scope)))
    }

    fn has_live_versions(&self, scope: &str) -> bool {
        match scope {
            "" | ALL_CONTEXTS => self.has_live_subject(ANY_CONTEXT),
            _ if subject::is_context_or_global(scope) => self.has_live_subject(scope),
            _ => self.versions(scope).iter().any(|version| !version.is_deleted),
        }
    }

    fn put(&self, key: Key, value: String, body: String, audit: String) -> ApiResult<Decision> {
        let records = vec![key.record(value)];
        // Global settings are exempt from the limit, so that an administrator can still make a full registry
        // read-only.
        if !key.name.is_empty() {
            self.check_capacity(&records)?;
        }
        self.change(records, body, audit)
    }

    /// Deletes a config or mode with tombstones, or just responds if none is stored.
    fn reset(&self, key: &Key, body: String, audit: String) -> ApiResult<Decision> {
        let records = self.registry.state().tombstones(key);
        if records.is_empty() { Ok(respond(body)) } else { self.change(records, body, audit) }
    }
}
