//! A bounded map that holds the state of each quota group: a set of clients that share a quota. These groups
//! are unrelated to consumer groups.

use std::collections::HashMap;

use ottla_types::Millis;

/// Time in milliseconds after which the state of an unused group is deleted, as in Kafka.
const EXPIRY_MS: i64 = 3_600_000;
/// Interval in milliseconds between scans for unused groups.
const SCAN_INTERVAL_MS: i64 = 60_000;
/// Maximum number of groups. Beyond it, the least recently used groups are evicted.
pub(super) const MAX_GROUPS: usize = 10_000;
/// Maximum total size of the group names in bytes. Beyond it, the least recently used groups are evicted.
const MAX_NAME_BYTES: usize = 8 << 20;

/// The clients that share a quota. An empty user or client id means that the group is not restricted by that
/// field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct QuotaGroup {
    /// Name of the user.
    pub user: Box<str>,
    /// Client id.
    pub client_id: Box<str>,
}

impl QuotaGroup {
    fn name_bytes(&self) -> usize {
        self.user.len() + self.client_id.len()
    }
}

/// State that knows when it was last used.
pub(super) trait LastUsed {
    fn last_used(&self) -> Millis;
}

/// The state of each group. The map is bounded, because a client can send a new client id with every request.
#[derive(Debug)]
pub(super) struct QuotaGroupMap<T> {
    states: HashMap<QuotaGroup, T>,
    name_bytes: usize,
    last_scan: Millis,
}

impl<T> Default for QuotaGroupMap<T> {
    fn default() -> Self {
        Self { states: HashMap::new(), name_bytes: 0, last_scan: Millis::default() }
    }
}

impl<T: LastUsed> QuotaGroupMap<T> {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&QuotaGroup, &T)> {
        self.states.iter()
    }

    /// Returns the state of a group, creating it with `new` on first use, and whether other groups were
    /// evicted.
    pub(super) fn get_or_insert(
        &mut self,
        group: QuotaGroup,
        now: Millis,
        new: impl FnOnce() -> T,
    ) -> (&mut T, bool) {
        let mut has_evicted = false;
        if !self.states.contains_key(&group) {
            has_evicted = self.make_room(now);
            self.name_bytes += group.name_bytes();
        }
        (self.states.entry(group).or_insert_with(new), has_evicted)
    }

    /// Deletes groups that were not used for an hour. Returns true if there were any.
    pub(super) fn forget_idle(&mut self, now: Millis) -> bool {
        self.last_scan = now;
        self.retain(|state| now.since(state.last_used()) < EXPIRY_MS)
    }

    /// Prepares an insertion: deletes idle groups if a scan is due or the map is full, and evicts the least
    /// recently used half if it is still full. Returns true if any group was deleted.
    fn make_room(&mut self, now: Millis) -> bool {
        let is_full =
            |groups: &Self| groups.states.len() >= MAX_GROUPS || groups.name_bytes >= MAX_NAME_BYTES;
        if !is_full(self) && now.since(self.last_scan) < SCAN_INTERVAL_MS {
            return false;
        }
        let has_evicted = self.forget_idle(now);
        if !is_full(self) {
            return has_evicted;
        }
        // Evicting half of the groups at once keeps the amortized cost of an insertion constant.
        let mut times: Vec<Millis> = self.states.values().map(T::last_used).collect();
        let middle = times.len() / 2;
        let (_, &mut median, _) = times.select_nth_unstable(middle);
        self.retain(|state| state.last_used() > median)
    }

    /// Deletes the groups for which `is_kept` returns false. Returns true if there were any.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&T) -> bool) -> bool {
        let before = self.states.len();
        self.states.retain(|_, state| is_kept(state));
        self.name_bytes = self.states.keys().map(QuotaGroup::name_bytes).sum();
        self.states.len() < before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl LastUsed for Millis {
        fn last_used(&self) -> Millis {
            *self
        }
    }

    fn client(client_id: &str) -> QuotaGroup {
        QuotaGroup { user: "".into(), client_id: client_id.into() }
    }

    #[test]
    fn forgets_groups_after_an_hour_without_use() {
        let mut groups = QuotaGroupMap::default();
        groups.get_or_insert(client("old"), Millis(0), || Millis(0));
        let (_, forgot) =
            groups.get_or_insert(client("new"), Millis(EXPIRY_MS - 1), || Millis(EXPIRY_MS - 1));
        assert!(!forgot);
        assert!(groups.forget_idle(Millis(EXPIRY_MS)));
        assert_eq!(groups.iter().map(|(group, _)| &*group.client_id).collect::<Vec<_>>(), ["new"]);
        assert_eq!(groups.name_bytes, 3);
    }

    #[test]
    fn limits_the_size_of_all_names() {
        let mut groups = QuotaGroupMap::default();
        let mut longest = 0;
        for now in 0..1000 {
            let name = format!("{now}{}", "x".repeat(32_000));
            groups.get_or_insert(client(&name), Millis(now), || Millis(now));
            longest = longest.max(groups.name_bytes);
        }
        assert!(longest < MAX_NAME_BYTES + 33_000, "{longest}");
        assert!(groups.states.contains_key(&client(&format!("999{}", "x".repeat(32_000)))));
    }
}
