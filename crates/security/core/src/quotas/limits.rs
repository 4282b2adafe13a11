//! Precedence of quotas (KIP-55).

use std::collections::HashMap;

use ottla_codec::persisted::metadata::ClientQuotaRecord;

use super::QuotaGroup;

/// The configured limits of one quota type, for users, client ids, and pairs of both.
///
/// A client gets the limit of the first of these levels that has one:
///
/// 1. this user and this client id
/// 2. this user and the default client id
/// 3. this user
/// 4. the default user and this client id
/// 5. the default user and the default client id
/// 6. the default user
/// 7. this client id
/// 8. the default client id
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Limits {
    users: HashMap<Box<str>, UserLimits>,
    /// The limits of the default user, which apply to users without their own.
    any_user: UserLimits,
    /// The limits for client ids, regardless of the user.
    clients: ClientLimits,
    levels: Levels,
}

/// Which kinds of entities have at least one limit.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Levels {
    pairs: bool,
    users: bool,
    clients: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct UserLimits {
    own: Option<f64>,
    clients: ClientLimits,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct ClientLimits {
    named: HashMap<Box<str>, f64>,
    /// The limit of the default client id, which applies to client ids without their own.
    any: Option<f64>,
}

impl ClientLimits {
    fn set(&mut self, client_id: Option<&str>, value: f64) {
        match client_id {
            Some(name) => drop(self.named.insert(name.into(), value)),
            None => self.any = Some(value),
        }
    }

    fn of(&self, client_id: &str) -> Option<f64> {
        self.named.get(client_id).copied().or(self.any)
    }
}

impl Limits {
    /// Collects the limits for the quota named `key`.
    pub fn of<'a>(key: &str, records: impl Iterator<Item = &'a ClientQuotaRecord>) -> Self {
        let mut limits = Self::default();
        for record in records.filter(|record| record.key.as_str() == key) {
            let part = |kind: &str| {
                let part = record.entity.iter().find(|part| part.entity_type.as_str() == kind);
                part.map(|part| part.entity_name.as_deref())
            };
            // `None` means that the entity lacks this component, and `Some(None)` stands for the default
            // name.
            let user = part("user");
            let client_id = part("client-id");
            let of_user = match user {
                Some(Some(name)) => Some(limits.users.entry(name.into()).or_default()),
                Some(None) => Some(&mut limits.any_user),
                None => None,
            };
            match (of_user, client_id) {
                (Some(user), Some(client_id)) => {
                    user.clients.set(client_id, record.value);
                    limits.levels.pairs = true;
                }
                (Some(user), None) => {
                    user.own = Some(record.value);
                    limits.levels.users = true;
                }
                (None, Some(client_id)) => {
                    limits.clients.set(client_id, record.value);
                    limits.levels.clients = true;
                }
                // An IP entity, to which this type of quota does not apply.
                (None, None) => {}
            }
        }
        limits
    }

    /// True if no limit is configured.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.levels == Levels::default()
    }

    /// Returns the group of clients that share a quota with this one. As in Kafka, this depends on which
    /// levels have limits.
    #[must_use]
    pub fn group(&self, user: &str, client_id: &str) -> QuotaGroup {
        let (by_user, by_client) = self.scope(user, client_id);
        QuotaGroup {
            user: if by_user { user } else { "" }.into(),
            client_id: if by_client { client_id } else { "" }.into(),
        }
    }

    /// Returns whether the client's quota group is restricted by user, and whether by client id.
    fn scope(&self, user: &str, client_id: &str) -> (bool, bool) {
        match self.levels {
            Levels { pairs: false, users: false, .. } => return (false, true),
            Levels { pairs: false, users: true, clients: false } => return (true, false),
            Levels { pairs: true, users: false, clients: false } => return (true, true),
            _ => {}
        }
        for limits in self.users.get(user).into_iter().chain([&self.any_user]) {
            if limits.clients.of(client_id).is_some() {
                return (true, true);
            }
            if limits.own.is_some() {
                return (true, false);
            }
        }
        (false, true)
    }

    /// Returns the limit of a group. `None` if the group has no quota.
    #[must_use]
    pub fn of_group(&self, QuotaGroup { user, client_id }: &QuotaGroup) -> Option<f64> {
        let mut of_user = self.users.get(user).into_iter().chain([&self.any_user]);
        match (user.is_empty(), client_id.is_empty()) {
            (false, false) => of_user.find_map(|user| user.clients.of(client_id)),
            (false, true) => of_user.find_map(|user| user.own),
            (true, false) => self.clients.of(client_id),
            // Kafka does not apply client id quotas to clients with an empty client id.
            (true, true) => None,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use ottla_codec::{StrBytes, persisted::metadata::client_quota_record::EntityData};

    use super::*;

    fn part(kind: &'static str, name: Option<&str>) -> EntityData {
        let name = name.map(|name| StrBytes::from_string(name.to_owned()));
        EntityData::default().with_entity_type(StrBytes::from_static_str(kind)).with_entity_name(name)
    }

    /// Returns the quota of a user, a client id, or both. The name `*` stands for the default.
    pub(in crate::quotas) fn quota(
        user: Option<&str>,
        client_id: Option<&str>,
        key: &'static str,
        value: f64,
    ) -> ClientQuotaRecord {
        let named = |name: &&str| *name != "*";
        let user = user.map(|name| part("user", Some(name).filter(named)));
        let client_id = client_id.map(|name| part("client-id", Some(name).filter(named)));
        ClientQuotaRecord::default()
            .with_entity(user.into_iter().chain(client_id).collect())
            .with_key(StrBytes::from_static_str(key))
            .with_value(value)
    }

    fn find(limits: &Limits, user: &str, client_id: &str) -> (String, Option<f64>) {
        let group = limits.group(user, client_id);
        (format!("{}/{}", group.user, group.client_id), limits.of_group(&group))
    }

    #[test]
    fn most_specific_level_applies() {
        // The limit of each level is its number.
        let levels = [
            (Some("ann"), Some("app")),
            (Some("ann"), Some("*")),
            (Some("ann"), None),
            (Some("*"), Some("app")),
            (Some("*"), Some("*")),
            (Some("*"), None),
            (None, Some("app")),
            (None, Some("*")),
        ];
        let groups = ["ann/app", "ann/app", "ann/", "ann/app", "ann/app", "ann/", "/app", "/app"];
        let records: Vec<_> = (1..)
            .zip(levels)
            .map(|(level, (user, client))| quota(user, client, "k", f64::from(level)))
            .collect();
        for (at, group) in groups.into_iter().enumerate() {
            let limits = Limits::of("k", records[at..].iter());
            assert_eq!(find(&limits, "ann", "app"), (group.to_owned(), Some(at as f64 + 1.0)));
        }
        let limits = Limits::of("k", records.iter());
        assert_eq!(find(&limits, "ann", "other"), ("ann/other".to_owned(), Some(2.0)));
        assert_eq!(find(&limits, "bob", "app"), ("bob/app".to_owned(), Some(4.0)));
        assert_eq!(find(&limits, "bob", "other"), ("bob/other".to_owned(), Some(5.0)));
    }

    #[test]
    fn groups_clients_by_the_only_level_as_kafka_does() {
        let only = |user, client| Limits::of("k", [quota(user, client, "k", 7.0)].iter());
        assert_eq!(find(&only(Some("ann"), None), "bob", "app"), ("bob/".to_owned(), None));
        assert_eq!(find(&only(Some("ann"), Some("app")), "ann", "x"), ("ann/x".to_owned(), None));
        assert_eq!(find(&only(None, Some("x")), "ann", "app"), ("/app".to_owned(), None));
        assert_eq!(find(&only(None, Some("*")), "ann", ""), ("/".to_owned(), None));
    }

    #[test]
    fn ignores_other_keys_and_addresses() {
        let address = ClientQuotaRecord::default()
            .with_entity(vec![part("ip", Some("10.0.0.1"))])
            .with_key("k".into())
            .with_value(1.0);
        let records = [address, quota(Some("ann"), None, "other", 1.0)];
        assert!(Limits::of("k", records.iter()).is_empty());
    }
}
