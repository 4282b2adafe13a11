//! The optional features and faults of a run. Each option is drawn from the seed independently, so that all
//! of them occur in combination.

use ottla_types::NodeId;

use crate::rng::Rng;

/// Defines the options, each with its probability in runs per thousand.
macro_rules! options {
    ($($(#[doc = $doc:literal])* $name:ident: $permille:literal,)*) => {
        /// The optional behaviour of one run.
        #[derive(Clone, Copy, Debug, Default)]
        pub(crate) struct RunFeatures {
            $($(#[doc = $doc])* pub(crate) $name: bool,)*
        }

        impl RunFeatures {
            fn draw(rng: &mut Rng) -> Self {
                Self { $($name: rng.permille($permille),)* }
            }

            /// Returns the names of the options that are on.
            pub(crate) fn names(&self) -> Vec<&'static str> {
                [$(self.$name.then_some(stringify!($name))),*].into_iter().flatten().collect()
            }
        }
    };
}

options! {
    /// The operator deletes topics, and creates them again with the same name.
    deletes: 300,
    /// Most topics have `unclean.leader.election.enable`.
    unclean: 300,
    /// The operator also requests unclean elections.
    asks_unclean: 500,
    /// Additional controllers run, and the operator adds and removes voters.
    joiners: 300,
    /// Controllers conclude from closed connections that a broker is gone (ADR 0011), sometimes wrongly.
    reports_gone_brokers: 500,
    /// A client deletes records, and the operator changes `retention.bytes`.
    deletes_records: 350,
    /// Clients copy records with transactions.
    transactions: 400,
    /// Faults are injected three times as often.
    frequent_faults: 250,
    /// Some AlterPartition responses are lost, and the leader then receives no metadata for a while.
    drops_alter_partition_responses: 150,
    /// The cluster is one node.
    single: 100,
    /// `ottla.acks.all.fsync` is `always` instead of `alone`.
    always_syncs: 300,
    /// Syncs fail.
    fails_syncs: 400,
    /// All nodes lose power at once.
    blackouts: 400,
    /// Nodes lose synced files while they are stopped, and journals when they crash.
    loses_files: 300,
    /// The disks of nodes, including voters, are replaced with empty ones.
    replaces_disks: 300,
    /// The quorum is dynamic, even if no voter is added or removed.
    dynamic: 400,
    /// A controller's replacement disk gets a new directory id.
    changes_directory: 500,
    /// `ottla.unclean.recovery.timeout.ms` is shorter than many restarts.
    ends_recovery_wait: 200,
    /// Stored batches suffer bit rot.
    bit_rot: 400,
    /// Disks hang for a while.
    hangs: 250,
    /// Disks are full for a while.
    fills: 200,
    /// Consumer groups and a Streams group rebalance.
    modern_groups: 300,
    /// The client that monitors the classic group's lag requests stable offsets, even from a deposed
    /// coordinator.
    watches_stable: 200,
    /// Followers append fetched batches with a delay, as if on another thread, and fetch other partitions
    /// meanwhile.
    appends_later: 250,
    /// A share group works on a queue.
    share_groups: 300,
    /// The share group has `ottla.share.key.order.enable`.
    orders_keys: 500,
    /// The share group backs off before each redelivery, and limits the number of unfinished records instead
    /// of their span of offsets.
    backs_off: 500,
    /// All topics but the internal ones are tiered.
    tiers: 300,
    /// The continuous balancer runs, while brokers are added, cordoned and permanently destroyed.
    balances: 300,
    /// The ports of brokers become unreachable. Isolated brokers fence themselves, and followers report
    /// unreachable leaders (ADR 0048). Other runs leave these mechanisms off, as in Kafka, because no
    /// guarantee may depend on them.
    blocks_ports: 300,
    /// A classic group consumes records. Runs without any other consumers have that group regardless of this
    /// option.
    classic_group: 300,
    /// Brokers are in three racks.
    racks: 400,
    /// Each broker has two log dirs, and one of them may fail.
    two_dirs: 300,
    /// The wall clock of one machine jumps by days.
    steps_clock: 250,
    /// Most internal topics have `unclean.leader.election.enable`.
    unclean_internal: 150,
    /// The share group has `share.isolation.level=read_committed`.
    shares_committed: 700,
    /// Bit rot also affects batches whose intact copies are all on stopped or out-of-sync replicas.
    bit_rot_with_absent_copies: 250,
    /// Replicas compact the topics of groups and transactions.
    compacts: 500,
    /// Kafka's controllers take over the disks of stopped ones for a while (ADR 0092). This happens only if
    /// the voters and their disks stay the same, because Kafka does not survive all of the other faults.
    switches_to_kafka: 300,
    /// Two clusters mirror each other. No seed draws this: see [`RunFeatures::with_mirrors`].
    mirrors: 0,
}

impl RunFeatures {
    /// Returns the options of the run with this seed.
    pub(crate) fn of(seed: u64) -> Self {
        let drawn = Self::draw(&mut Rng::new(seed ^ 0x7465_6D70_6572));
        if !drawn.single {
            return drawn;
        }
        // These options need several nodes.
        Self {
            joiners: false,
            replaces_disks: false,
            balances: false,
            blocks_ports: false,
            steps_clock: false,
            switches_to_kafka: false,
            ..drawn
        }
    }

    /// Adapts the options to a run with two clusters. Such a run has its own clients, and omits the features
    /// and faults that it does not model, such as those that leave gaps in logs.
    pub(crate) fn with_mirrors(self) -> Self {
        Self {
            mirrors: true,
            transactions: false,
            classic_group: false,
            modern_groups: false,
            share_groups: false,
            tiers: false,
            balances: false,
            deletes: false,
            deletes_records: false,
            loses_files: false,
            bit_rot: false,
            steps_clock: false,
            unclean_internal: false,
            switches_to_kafka: false,
            ..self
        }
    }

    /// True if the voters of the quorum have directory ids (KIP-853).
    pub(crate) fn is_dynamic(&self) -> bool {
        self.dynamic || self.joiners
    }

    pub(crate) fn has_classic_group(&self) -> bool {
        self.classic_group || !(self.transactions || self.modern_groups || self.share_groups)
    }

    /// Returns the multiplier for the number of events. Runs with slow features are longer, so that several
    /// transactions, group sessions, remote segments or balancer plans fit into them.
    pub(crate) fn length(&self) -> u64 {
        let slow = [
            self.transactions,
            self.modern_groups,
            self.share_groups,
            self.tiers || self.balances || self.blocks_ports,
        ];
        1 + slow.into_iter().map(u64::from).sum::<u64>()
    }

    /// Returns the number of log dirs of each broker.
    pub(crate) fn dirs(&self) -> usize {
        1 + usize::from(self.two_dirs)
    }

    /// Returns `broker.rack` of a broker.
    pub(crate) fn rack(&self, broker: NodeId) -> Option<String> {
        self.racks.then(|| format!("rack-{}", broker % 3))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn combines_any_three_options_when_nodes_are_several() {
        let runs: Vec<_> =
            (0..2_000).map(RunFeatures::of).filter(|it| !it.single).map(|it| it.names()).collect();
        let mut all = runs.concat();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), size_of::<RunFeatures>() - 2, "each option but `single` and `mirrors` occurs");
        for (at, first) in all.iter().enumerate() {
            for (next, second) in all[..at].iter().enumerate() {
                for third in &all[..next] {
                    let three = [first, second, third];
                    assert!(runs.iter().any(|run| three.iter().all(|it| run.contains(it))), "{three:?}");
                }
            }
        }
    }
}
