//! An index that finds the ACLs matching a resource without scanning all ACLs.

use std::collections::{BTreeMap, HashMap};

use ottla_codec::persisted::metadata::AccessControlEntryRecord;

use super::entry::{EVERY_USER, Entry, LITERAL, PREFIXED, WILDCARD};

/// The ACLs of one resource type.
#[derive(Debug, Default)]
pub(super) struct Index {
    exact: HashMap<Box<str>, PatternAcls>,
    /// ACLs for the name `*`, which apply to every resource.
    every: Option<PatternAcls>,
    prefixes: Prefixes,
    /// The ALLOW ACLs of all patterns.
    allowing: PatternAcls,
}

/// The ACLs of one pattern.
#[derive(Debug, Default)]
pub(super) struct PatternAcls {
    by_principal: HashMap<Box<str>, Vec<Entry>>,
    /// ACLs for all users (`User:*`).
    everyone: Vec<Entry>,
}

impl PatternAcls {
    /// Returns the ACLs that apply to a principal, including those for all users.
    pub(super) fn of(&self, principal: &str) -> impl Iterator<Item = &Entry> {
        let own = if self.by_principal.is_empty() { None } else { self.by_principal.get(principal) };
        own.into_iter().flatten().chain(&self.everyone)
    }

    fn add(&mut self, acl: &AccessControlEntryRecord, entry: Entry) {
        match acl.principal.as_str() {
            EVERY_USER => self.everyone.push(entry),
            principal => self.by_principal.entry(principal.into()).or_default().push(entry),
        }
    }
}

/// Prefixed patterns, sorted.
///
/// Let `p` be the greatest pattern that sorts at or before a name. Every pattern that is a prefix of the name
/// is then either `p` itself or a prefix of `p`, so one binary search followed by a walk along the `parent`
/// links finds them all.
#[derive(Debug, Default)]
struct Prefixes {
    /// The first eight bytes of each pattern as an integer, so that most searches compare integers and then
    /// just one string.
    starts: Vec<u64>,
    patterns: Vec<Prefix>,
}

/// Returns the first eight bytes, padded with zeros, as an integer that preserves their sort order.
fn start_of(text: &str) -> u64 {
    let mut start = [0; 8];
    let length = text.len().min(8);
    start[..length].copy_from_slice(&text.as_bytes()[..length]);
    u64::from_be_bytes(start)
}

#[derive(Debug)]
struct Prefix {
    text: Box<str>,
    /// Position of the longest other pattern that this pattern begins with.
    parent: Option<usize>,
    acls: PatternAcls,
}

impl Prefixes {
    fn new(sorted: BTreeMap<&str, PatternAcls>) -> Self {
        let mut patterns: Vec<Prefix> = Vec::with_capacity(sorted.len());
        for (text, pattern_acls) in sorted {
            let mut outer = patterns.len().checked_sub(1);
            while let Some(at) = outer.filter(|at| !text.starts_with(&*patterns[*at].text)) {
                outer = patterns[at].parent;
            }
            patterns.push(Prefix { text: text.into(), parent: outer, acls: pattern_acls });
        }
        Self { starts: patterns.iter().map(|prefix| start_of(&prefix.text)).collect(), patterns }
    }

    /// Returns the ACLs of every pattern that the name begins with.
    fn of(&self, name: &str) -> impl Iterator<Item = &PatternAcls> {
        let all = &self.patterns;
        let start = start_of(name);
        // Find the greatest pattern at or before the name. Strings are compared only among the patterns whose
        // first eight bytes equal the name's.
        let smaller = self.starts.partition_point(|other| *other < start);
        let same = match self.starts.get(smaller) {
            Some(other) if *other == start => self.starts[smaller..].partition_point(|other| *other == start),
            _ => 0,
        };
        let similar = &all[smaller..smaller + same];
        let last = (smaller + similar.partition_point(|prefix| &*prefix.text <= name)).checked_sub(1);
        let walk = std::iter::successors(last.map(|at| &all[at]), |prefix| Some(&all[prefix.parent?]));
        walk.filter(move |prefix| name.starts_with(&*prefix.text)).map(|prefix| &prefix.acls)
    }
}

impl Index {
    /// Creates the index of the ACLs for one resource type. Each comes with its position in the list of all
    /// ACLs.
    pub(super) fn new<'a>(acls: impl Iterator<Item = (u32, &'a AccessControlEntryRecord)>) -> Self {
        let mut index = Self::default();
        let mut prefixes: BTreeMap<&str, PatternAcls> = BTreeMap::new();
        for (position, acl) in acls {
            let name = acl.resource_name.as_str();
            let pattern_acls = match acl.pattern_type {
                LITERAL if name == WILDCARD => index.every.get_or_insert_default(),
                LITERAL => index.exact.entry(name.into()).or_default(),
                PREFIXED => prefixes.entry(name).or_default(),
                _ => continue,
            };
            let entry = Entry::new(acl, position);
            pattern_acls.add(acl, entry);
            if entry.allows {
                index.allowing.add(acl, entry);
            }
        }
        index.prefixes = Prefixes::new(prefixes);
        index
    }

    /// Returns the ACLs of every pattern that matches the name.
    pub(super) fn of(&self, name: &str) -> impl Iterator<Item = &PatternAcls> {
        let exact = if self.exact.is_empty() { None } else { self.exact.get(name) };
        exact.into_iter().chain(self.prefixes.of(name)).chain(&self.every)
    }

    /// Returns a principal's ALLOW ACLs on any resource.
    pub(super) fn allowing(&self, principal: &str) -> impl Iterator<Item = &Entry> {
        self.allowing.of(principal)
    }

    /// Returns the ACLs of every pattern that covers this ACL's pattern, that is, matches every name that it
    /// matches.
    pub(super) fn covering(&self, acl: &AccessControlEntryRecord) -> impl Iterator<Item = &PatternAcls> {
        let name = acl.resource_name.as_str();
        let is_literal = acl.pattern_type == LITERAL;
        let exact = if is_literal { self.exact.get(name) } else { None };
        let prefixes = (!is_literal || name != WILDCARD).then(|| self.prefixes.of(name));
        exact.into_iter().chain(prefixes.into_iter().flatten()).chain(&self.every)
    }
}
