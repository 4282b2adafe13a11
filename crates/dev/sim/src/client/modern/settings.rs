//! The groups of a run, and the settings of their members.

use super::ModernMember;
use crate::rng::Rng;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Protocol {
    #[default]
    Consumer,
    Streams,
    /// JoinGroup and SyncGroup. The member releases all its partitions before it joins.
    Classic,
}

/// The settings of a member, which outlive its crashes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Settings {
    pub(super) group: &'static str,
    pub(super) protocol: Protocol,
    pub(super) subscriptions: &'static [Subscription],
    pub(super) process: Option<&'static str>,
    pub(super) is_static: bool,
    /// Longest time in milliseconds between a leave or crash and the next join.
    pub(super) max_pause_ms: i64,
    /// True if the member leaves permanently when fault injection ends.
    pub(super) retires: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Subscription {
    pub(super) names: &'static [&'static str],
    pub(super) regex: &'static str,
    /// The topics that `names` and `regex` resolve to.
    pub(super) topics: &'static [&'static str],
}

const ORDERS: Subscription = Subscription { names: &["orders"], regex: "", topics: &["orders"] };
const BOTH: Subscription =
    Subscription { names: &["orders", "events"], regex: "", topics: &["orders", "events"] };
const ANY: &[Subscription] = &[
    ORDERS,
    BOTH,
    Subscription { names: &[], regex: "ev.*", topics: &["events"] },
    Subscription { regex: "e[a-z]+s", names: ORDERS.names, ..BOTH },
    Subscription { names: &[], regex: "orders|events", ..BOTH },
];

impl ModernMember {
    /// Returns the members of a consumer group, a Streams group, and a group that changes its protocol.
    ///
    /// Classic members know topics only by name, so the last group is omitted if the run `deletes` topics.
    pub(crate) fn all(rng: &mut Rng, deletes: bool) -> Vec<Self> {
        let consumer =
            Settings { group: "readers", subscriptions: ANY, max_pause_ms: 800, ..Settings::default() };
        let streams =
            Settings { group: "streams", protocol: Protocol::Streams, subscriptions: &[BOTH], ..consumer };
        let mut all = vec![consumer; 3];
        all.extend(["a", "a", "b", "c"].map(|process| Settings { process: Some(process), ..streams }));
        if !deletes {
            let mixed = Settings { group: "mixed", subscriptions: &[ORDERS], ..consumer };
            all.extend([Settings { protocol: Protocol::Classic, ..mixed }; 2]);
            all.extend([Settings { max_pause_ms: 4_000, retires: rng.permille(500), ..mixed }; 2]);
        }
        for settings in &mut all {
            settings.is_static = settings.protocol != Protocol::Classic && rng.permille(300);
        }
        all.into_iter().map(Self::new).collect()
    }
}
