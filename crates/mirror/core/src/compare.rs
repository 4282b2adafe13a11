//! Compares this cluster with a mirror's source, so that a planned cutover is either exact or refused.
//!
//! The [drain](crate::drain) waits for everything that the mirror is still copying. What remains are
//! differences that waiting cannot end, such as a lower replication factor or a missing user. Those that can
//! harm the applications of the chosen topics have a [`DifferenceKind`], and refuse the cutover unless the
//! operator accepts that kind. The others are only printed, because an ordinary migration has them too.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use ottla_mirror_state::Acl;
use serde::{Deserialize, Serialize};

use crate::{DOUBT, GroupStatus, Note, Status, drain::DrainRound, topics::Replication};

const LATER_START: &str = "the source has older records than this cluster";
const EARLIER_START: &str = "this cluster keeps records that the source has deleted";
const HAS_MEMBERS: &str = "these groups still have members at the source, whose later progress is not copied";
const OWN_OFFSETS: &str = "these groups have committed other offsets in this cluster than at the source, so \
    they would skip or repeat records. After a trial run, stop and delete them here, so that they are copied \
    again. For consumers that have already moved here, --accept groups is right";
const REPEATS: &str = "these share groups would receive their last acknowledged records again, because only \
    their start offsets can be copied. Let them empty their queues at the source";
const ONLY_AT_SOURCE: &str = "only the source has these ACLs. Add them here, or delete them there";
const ONLY_HERE: &str = "only this cluster has these ACLs. Delete them here, or add them at the source";
const DELETED_ACLS: &str = "the mirror has recently deleted at least these ACLs, because the source did. If \
    that only served to fence the clients there, add them here again";
const DENIES_HERE: &str = "the source allows everyone to use a resource without ACLs, and this cluster does \
    not. Give the applications ACLs here";
const ALLOWS_HERE: &str = "this cluster allows everyone to use a resource without ACLs, and the source does \
    not. Check authorizer.class.name and allow.everyone.if.no.acl.found here";
const MISSING_USERS: &str = "only the source has these SCRAM users, because passwords cannot be copied. \
    Create them here with `ottla user create`";
const OWN_USERS: &str = "only this cluster has these SCRAM users";

/// What an operator can name in `--accept`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DifferenceKind {
    /// The source may hide topics from the mirror's user.
    Topics,
    /// The source has older records.
    Records,
    /// Groups are hidden, have other offsets here, or still have members at the source.
    Groups,
    /// A topic has fewer replicas here, or a lower `min.insync.replicas`.
    Replicas,
    /// The clusters give different permissions.
    Acls,
    /// SCRAM users are missing here.
    Users,
    /// A compacted topic may have missed a tombstone.
    Compaction,
}

impl fmt::Display for DifferenceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Who may use one cluster. Whatever cannot be read at the source is empty for both clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterAccess {
    /// The ACLs that the mirror's settings select.
    pub acls: BTreeSet<Acl>,
    /// True if a resource without ACLs is open to everyone. `None` if that cannot be seen.
    pub allows_everyone: Option<bool>,
    /// The principals that have a SCRAM password.
    pub users: BTreeSet<String>,
}

/// The response to `CompareAccess`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessReport {
    /// The source.
    pub source: ClusterAccess,
    /// This cluster.
    pub here: ClusterAccess,
    /// The mirror's own user and this cluster's administrators, whose differences never refuse.
    pub exempt: BTreeSet<String>,
    /// All topics of the mirror that are cut over, and therefore keep its ACLs from following the source.
    pub cut_over: BTreeSet<String>,
}

/// The result of a comparison.
#[derive(Debug, Default)]
pub struct Comparison {
    /// What was compared, of how many objects of which type.
    pub counts: Vec<(&'static str, usize, &'static str)>,
    /// The affected objects by kind and message. A difference without a kind never refuses.
    pub differences: BTreeMap<(Option<DifferenceKind>, String), Vec<String>>,
}

impl Comparison {
    /// Adds an object to the difference with this message.
    pub fn add(&mut self, kind: Option<DifferenceKind>, text: &str, object: Option<String>) {
        self.differences.entry((kind, text.to_owned())).or_default().extend(object);
    }

    /// Adds notes, and merges those that say the same about different topics.
    pub fn add_notes<'a>(&mut self, notes: impl IntoIterator<Item = &'a Note>) {
        notes.into_iter().for_each(|note| self.add(note.kind, note.message(), note.topic.clone()));
    }

    /// Compares the logs and groups of a round. `is_whole` is false if the operator has chosen some topics.
    pub fn add_round(&mut self, round: &DrainRound, is_whole: bool) {
        let notes = round.notes().filter(|note| !note.is_error);
        self.add_notes(notes.filter(|note| is_whole || note.kind != Some(DifferenceKind::Topics)));
        for (name, _) in round.logs.copied_topics().filter(|(_, topic)| topic.is_in_doubt) {
            self.add(Some(DifferenceKind::Compaction), DOUBT, Some(name.clone()));
        }
        for (topic, index, partition) in round.logs.copied_partitions() {
            let Some(log) = partition else { continue };
            let Some(start) = log.source_start.filter(|start| *start != log.log_start) else { continue };
            let object =
                Some(format!("{topic}-{index} begins at {} here and at {start} there", log.log_start));
            match start < log.log_start {
                true => self.add(log.follows_start.then_some(DifferenceKind::Records), LATER_START, object),
                false => self.add(None, EARLIER_START, object),
            }
        }
        // The source's offsets may be unknown after an error, for which the drain waits anyway.
        let is_read = round.offsets.notes.iter().all(|note| !note.is_error);
        for group in &round.offsets.groups {
            let object = Some(format!("{} in {}", group.group, group.topic));
            if group.has_own_offsets && is_read {
                self.add(Some(DifferenceKind::Groups), OWN_OFFSETS, object);
            } else if group.repeats {
                self.add(Some(DifferenceKind::Groups), REPEATS, object);
            } else if group.has_members {
                self.add(None, HAS_MEMBERS, object);
            }
        }
        let groups = BTreeSet::from_iter(round.offsets.groups.iter().map(|it| &it.group));
        self.counts.extend([
            ("starts and ends of ", round.logs.copied_partitions().count(), "partition"),
            ("replication of ", round.logs.copied_topics().count(), "topic"),
            ("offsets of ", groups.len(), "group"),
        ]);
    }

    /// Adds the ACLs that the mirror has recently deleted.
    pub fn add_deleted_acls(&mut self, status: &Status) {
        if !status.deleted_acls.is_empty() {
            self.differences.insert((None, DELETED_ACLS.to_owned()), status.deleted_acls.clone());
        }
    }

    /// Compares the ACLs. Only those for which `matters` is true can refuse.
    pub fn add_acls(&mut self, access: &AccessReport, matters: &dyn Fn(&Acl) -> bool) {
        for acl in access.source.acls.symmetric_difference(&access.here.acls) {
            let text = if access.here.acls.contains(acl) { ONLY_HERE } else { ONLY_AT_SOURCE };
            let refuses = matters(acl) && !access.exempt.contains(&acl.principal);
            self.add(refuses.then_some(DifferenceKind::Acls), text, Some(acl.to_string()));
        }
        self.counts.push(("", access.source.acls.union(&access.here.acls).count(), "ACL"));
    }

    /// Compares who may use the topics of `logs` and their groups. Differences in other resources never
    /// refuse, because this cluster may have applications of its own, and earlier cutovers have moved others.
    pub fn add_access(
        &mut self,
        access: &AccessReport,
        logs: &Status,
        groups: &[GroupStatus],
        is_whole: bool,
    ) {
        let AccessReport { source, here, exempt, .. } = access;
        let topics: BTreeSet<&str> = logs.copied_topics().map(|(name, _)| name.as_str()).collect();
        let groups: BTreeSet<&str> = groups.iter().map(|it| it.group.as_str()).collect();
        let is_chosen =
            |acl: &Acl| acl.matches_any(Acl::TOPIC, &topics) || acl.matches_any(Acl::GROUP, &groups);
        let acls = source.acls.union(&here.acls).filter(|acl| is_chosen(acl));
        let clients: BTreeSet<&str> = acls.map(|acl| acl.principal.as_str()).collect();
        // Nothing but its principal connects a transactional id, or a group without offsets, with a topic.
        let is_related = |acl: &Acl| acl.resource_type != Acl::TOPIC && clients.contains(&*acl.principal);
        self.add_acls(access, &|acl| is_chosen(acl) || (is_whole && is_related(acl)));
        match source.allows_everyone.zip(here.allows_everyone) {
            Some((true, false)) => self.add(Some(DifferenceKind::Acls), DENIES_HERE, None),
            Some((false, true)) => self.add(Some(DifferenceKind::Acls), ALLOWS_HERE, None),
            _ => {}
        }
        for user in source.users.difference(&here.users) {
            // If the source has ACLs, a user without any is one of its brokers or administrators.
            let is_client = source.acls.is_empty() || clients.contains(&**user) || clients.contains("User:*");
            let kind = (is_client && !exempt.contains(user)).then_some(DifferenceKind::Users);
            self.add(kind, MISSING_USERS, Some(user.clone()));
        }
        here.users.difference(&source.users).for_each(|user| self.add(None, OWN_USERS, Some(user.clone())));
        self.counts.push(("", source.users.union(&here.users).count(), "SCRAM user"));
    }

    /// Returns the kinds of differences that the operator has not accepted.
    pub fn refused(&self, accepted: &[DifferenceKind]) -> BTreeSet<DifferenceKind> {
        self.differences
            .keys()
            .filter_map(|(kind, _)| *kind)
            .filter(|kind| !accepted.contains(kind))
            .collect()
    }
}

/// Returns a note if a topic survives fewer failures here than at the source.
pub fn weaker_replication(topic: &str, source: Replication, here: Replication) -> Option<Note> {
    let text = if here.replicas < source.replicas {
        format!(
            "the replication factor is {} here and {} at the source. Add replicas with \
             kafka-reassign-partitions",
            here.replicas, source.replicas
        )
    } else if here.min_insync < source.min_insync {
        format!(
            "min.insync.replicas is {} here and {} at the source. Raise it here",
            here.min_insync, source.min_insync
        )
    } else {
        return None;
    };
    Some(Note::difference(DifferenceKind::Replicas, Some(topic), &text))
}

#[cfg(test)]
mod tests {
    use super::{DifferenceKind::*, *};
    use crate::{PartitionStatus, TopicStatus};

    fn chosen() -> Status {
        let partitions = vec![Some(PartitionStatus { log_start: 5, ..PartitionStatus::default() })];
        let topic = TopicStatus { state: "MIRRORING".into(), partitions, ..TopicStatus::default() };
        let group = GroupStatus { group: "billing".into(), topic: "orders".into(), ..GroupStatus::default() };
        Status { topics: [("orders".into(), topic)].into(), groups: vec![group], ..Status::default() }
    }

    fn acl(user: &str, resource_type: i8, name: &str) -> Acl {
        let prefix = name.strip_suffix("...");
        Acl {
            resource_type,
            name: prefix.unwrap_or(name).into(),
            pattern_type: if prefix.is_some() { 4 } else { 3 },
            principal: format!("User:{user}"),
            host: "*".into(),
            operation: 3,
            permission: 3,
        }
    }

    /// Returns what refuses if both clusters let `app` read `orders`, and then `change` happens.
    fn refused(is_whole: bool, change: impl FnOnce(&mut AccessReport)) -> Vec<DifferenceKind> {
        let both =
            ClusterAccess { acls: [acl("app", Acl::TOPIC, "orders")].into(), ..ClusterAccess::default() };
        let exempt = ["User:admin".into()].into();
        let mut access = AccessReport { source: both.clone(), here: both, exempt, cut_over: BTreeSet::new() };
        change(&mut access);
        let mut comparison = Comparison::default();
        comparison.add_access(&access, &chosen(), &chosen().groups, is_whole);
        Vec::from_iter(comparison.refused(&[]))
    }

    #[test]
    fn refuses_an_acl_only_when_it_concerns_the_chosen_topics() {
        let transactional_id = 5;
        for (extra, expected) in [
            (acl("eve", Acl::TOPIC, "orders"), [true, true]),
            (acl("eve", Acl::TOPIC, "ord..."), [true, true]),
            (acl("eve", Acl::TOPIC, "*"), [true, true]),
            (acl("eve", Acl::GROUP, "billing"), [true, true]),
            (acl("app", transactional_id, "app"), [false, true]),
            (acl("eve", transactional_id, "eve"), [false, false]),
            (acl("eve", Acl::TOPIC, "ord"), [false, false]),
            (acl("app", Acl::TOPIC, "other"), [false, false]),
            (acl("admin", Acl::TOPIC, "*"), [false, false]),
        ] {
            let refuses = |is_whole| refused(is_whole, |it| it.here.acls.extend([extra.clone()])) == [Acls];
            assert_eq!([false, true].map(refuses), expected, "{extra}");
        }
    }

    #[test]
    fn refuses_a_missing_user_only_when_it_may_be_a_client() {
        assert_eq!(refused(true, |it| it.source.users.extend(["User:app".into()])), [Users]);
        assert_eq!(refused(true, |it| it.source.users.extend(["User:broker".into()])), []);
        assert_eq!(refused(true, |it| it.here.users.extend(["User:app".into()])), []);
        for (user, expected) in [("User:eve", &[Users][..]), ("User:admin", &[])] {
            let without_acls = |it: &mut AccessReport| {
                it.source = ClusterAccess { users: [user.into()].into(), ..ClusterAccess::default() };
                it.here.acls.clear();
            };
            assert_eq!(refused(true, without_acls), expected);
        }
    }

    #[test]
    fn refuses_a_later_log_start_only_when_it_follows_the_source() {
        for (start, follows, expected) in [(4, true, vec![Records]), (4, false, vec![]), (6, false, vec![])] {
            let mut round = DrainRound { logs: chosen(), ..DrainRound::default() };
            for log in round.logs.topics.values_mut().flat_map(|it| &mut it.partitions).flatten() {
                log.source_start = Some(start);
                log.follows_start = follows;
            }
            let mut comparison = Comparison::default();
            comparison.add_round(&round, true);
            assert_eq!(comparison.differences.len(), 1);
            assert_eq!(Vec::from_iter(comparison.refused(&[])), expected);
            assert!(comparison.refused(&[Records]).is_empty());
        }
    }
}
