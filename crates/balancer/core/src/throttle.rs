//! The balancer's throttles (KIP-73).
//!
//! Kafka does not record who has set a config, so the balancer marks its own values. This lets a later run
//! find them, and leave the values of an operator unchanged.

use std::collections::BTreeSet;

use ottla_types::NodeId;

/// In a throttle list, the entries after this mark are the balancer's. It cannot be a real entry, because no
/// topic has such a partition.
const LIST_MARK: &str = "2147483647:0";
/// The last three digits of the balancer's rates.
const RATE_MARK: u64 = 357;

/// Throttled replicas of one topic, each as partition index and broker.
pub(crate) type ThrottleEntries = BTreeSet<(i32, NodeId)>;

/// Returns the nearest rate that has the mark.
pub(crate) fn with_mark(rate: u64) -> u64 {
    rate.min(i64::MAX.unsigned_abs() / 2) / 1000 * 1000 + RATE_MARK
}

/// True if the balancer has set this rate.
pub fn is_own_rate(rate: u64) -> bool {
    rate % 1000 == RATE_MARK
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// True if the balancer has entries in this list.
pub fn is_own_list(list: &str) -> bool {
    items(list).any(|item| item == LIST_MARK)
}

/// True if the balancer has added this replica to the list.
pub(crate) fn has_own(list: &str, index: i32, broker: NodeId) -> bool {
    let entry = format!("{index}:{broker}");
    items(list).skip_while(|item| *item != LIST_MARK).any(|item| item == entry)
}

/// Returns the list with `own` in place of the balancer's entries. `None` if nothing must change.
pub(crate) fn replace_own_entries(list: &str, own: &ThrottleEntries) -> Option<String> {
    // A star throttles all replicas, and allows no other entry.
    if list.trim() == "*" || (own.is_empty() && !is_own_list(list)) {
        return None;
    }
    let mut new: Vec<String> = items(list).take_while(|item| *item != LIST_MARK).map(str::to_owned).collect();
    if !own.is_empty() {
        new.push(LIST_MARK.to_owned());
        new.extend(own.iter().map(|(index, broker)| format!("{index}:{broker}")));
    }
    (!items(list).eq(new.iter().map(String::as_str))).then(|| new.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_entries_of_an_operator() {
        let with = replace_own_entries("0:1, 0:2", &[(0, 1), (5, 4)].into()).expect("changed");
        assert_eq!(with, "0:1,0:2,2147483647:0,0:1,5:4");
        assert!(has_own(&with, 5, 4) && has_own(&with, 0, 1) && !has_own(&with, 0, 2));
        assert_eq!(replace_own_entries(&with, &[(0, 1), (5, 4)].into()), None);
        assert_eq!(replace_own_entries(&with, &ThrottleEntries::new()).as_deref(), Some("0:1,0:2"));
        assert_eq!(replace_own_entries("0:1, 0:2", &ThrottleEntries::new()), None);
        assert_eq!(replace_own_entries("*", &[(0, 1)].into()), None);
    }

    #[test]
    fn knows_its_rates() {
        assert!([0, 1, 50 << 20, u64::MAX].into_iter().all(|rate| is_own_rate(with_mark(rate))));
        assert!(!is_own_rate(50 << 20) && !is_own_rate(1_000_000));
    }
}
