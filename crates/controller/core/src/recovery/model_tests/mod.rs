//! Model-checks the election rule on every history of one small partition (docs/adr/0081).
//!
//! The model runs the real logic of the controller and the replicas, and only simulates logs and messages.
//! The numbers of records, of failures and of nodes that lose data are bounded. A normal test run does only
//! the first search, and a run with `FULL_SIZE`, as before a release, does all.

mod cluster;
mod fingerprint;
mod node;
#[path = "../../../../../dev/xtask/tests/size/mod.rs"]
mod size;

use ottla_types::NodeId;
use stateright::{Checker, HasDiscoveries, Model, Property};

use self::cluster::{Cluster, Step};

const KEEPS_COMMITTED: &str = "the leader has all committed records";
const KEEPS_STORED: &str = "the leader has each committed record that a disk has";
const NEEDS_NO_OPERATOR: &str = "a leader is elected when all replicas have reported";
const RECOVERS: &str = "a recovery election keeps a committed record";

/// An injected bug in the election rule, which shows that the checks can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// The rule of version 0.3.0: if the last leader has lost its disk, the newest of all logs wins.
    NewestLogWins,
    /// Kafka's rule: the last leader wins, whatever it has.
    LastLeaderWins,
    /// The timeout also ends the wait for members.
    TimeoutSkipsMembers,
    /// Only members can win.
    OthersAreIgnored,
}

/// The bounds of one search.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// The initial replicas.
    replicas: &'static [NodeId],
    /// The replicas after a reassignment, which can begin at any time.
    target: Option<&'static [NodeId]>,
    /// The values between which `min.insync.replicas` can change, starting with the initial one.
    minimums: &'static [usize],
    writes: u8,
    /// The number of crashes, fenced brokers and removals from the ISR after the prologue.
    faults: u8,
    /// The number of nodes that can lose data, each any number of times.
    lossy_nodes: usize,
    /// True if such a node can lose its whole disk, and not only the end of its log.
    replaces_disks: bool,
    /// True if leaders can delete committed records.
    deletes_records: bool,
    /// Steps that have happened before the search begins.
    prologue: &'static [Step],
    bug: Option<Bug>,
}

impl Scenario {
    /// Returns the number of replicas that every commit needs.
    fn copies(&self) -> usize {
        self.minimums.iter().copied().fold(self.replicas.len(), usize::min)
    }

    /// True if so few nodes lose data that every committed record must survive.
    fn is_within_promise(&self) -> bool {
        self.lossy_nodes < self.copies()
    }

    /// Fails with the shortest history that breaks a property.
    fn verify(self) {
        let checker = self.checker().threads(2).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        println!("{self:?}: {} states", checker.unique_state_count());
        checker.assert_properties();
    }

    /// Fails unless `bug` loses a record.
    fn find(self, bug: Bug) {
        let property = if self.is_within_promise() { KEEPS_COMMITTED } else { KEEPS_STORED };
        let search = Self { bug: Some(bug), ..self }.checker();
        let checker = search.finish_when(HasDiscoveries::AnyOf([property].into())).spawn_bfs().join();
        println!("{bug:?}: {:?}", checker.assert_any_discovery(property).into_actions());
    }
}

impl Model for Scenario {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        let take = |cluster: Cluster, step: &Step| cluster.after(self, *step).expect("the step is possible");
        vec![Cluster { faults: 0, ..self.prologue.iter().fold(Cluster::new(self), take) }]
    }

    fn actions(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        // After a loss that was allowed, it is no longer defined which records are committed.
        if !cluster.leader_lacks(cluster.committed.len()) {
            cluster.steps(self, steps);
        }
    }

    fn next_state(&self, cluster: &Cluster, step: Step) -> Option<Cluster> {
        cluster.after(self, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![Property::<Self>::sometimes(RECOVERS, |_, it| {
            it.is_recovering() && !it.committed.is_empty()
        })];
        if self.is_within_promise() {
            all.push(Property::<Self>::always(KEEPS_COMMITTED, |_, it| !it.leader_lacks(it.committed.len())));
        } else {
            all.push(Property::<Self>::always(KEEPS_STORED, |_, it| !it.leader_lacks(it.most_stored())));
        }
        // If a commit needs only one replica, two former leaders can extend the log in different ways, and an
        // operator must choose.
        if self.is_within_promise() && self.copies() > 1 {
            all.push(Property::<Self>::always(NEEDS_NO_OPERATOR, |scenario, it| {
                !it.needs_operator(scenario)
            }));
        }
        all
    }
}

/// Three replicas with `min.insync.replicas=2`, of which one can lose any data.
const USUAL: Scenario = Scenario {
    replicas: &[0, 1, 2],
    target: None,
    minimums: &[2],
    writes: 2,
    faults: 2,
    lossy_nodes: 1,
    replaces_disks: true,
    deletes_records: false,
    prologue: &[],
    bug: None,
};

/// The first half of figure 8 in the Raft paper. Brokers 0 and 2 have one record, and broker 1 has another
/// one with a newer epoch. Neither is committed, and broker 2 leads alone.
const RIVALS: &[Step] = &[
    Step::Write(0),
    Step::Fetch { follower: 2, receives: true },
    Step::Kill(0),
    Step::ApplyMetadata(1),
    Step::Write(1),
    Step::Kill(1),
    Step::ApplyMetadata(2),
];

/// Broker 2 has the first record, and has left the ISR before its commit.
const LAGGARD: &[Step] = &[Step::Write(0), Step::Fetch { follower: 2, receives: true }, Step::Shrink(2)];

/// Each search, with a bug that it must find.
const SEARCHES: &[(Scenario, Bug)] = &[
    (Scenario { prologue: RIVALS, ..USUAL }, Bug::NewestLogWins),
    (Scenario { prologue: LAGGARD, ..USUAL }, Bug::LastLeaderWins),
    // All nodes lose data.
    (Scenario { minimums: &[1], lossy_nodes: 3, prologue: LAGGARD, ..USUAL }, Bug::OthersAreIgnored),
    (Scenario { lossy_nodes: 3, replaces_disks: false, prologue: LAGGARD, ..USUAL }, Bug::OthersAreIgnored),
    // `min.insync.replicas` changes.
    (Scenario { minimums: &[2, 3], prologue: RIVALS, ..USUAL }, Bug::TimeoutSkipsMembers),
    (Scenario { minimums: &[2, 1], lossy_nodes: 0, prologue: RIVALS, ..USUAL }, Bug::TimeoutSkipsMembers),
    // Replicas are reassigned. In the second search, the leader commits with fewer than `min.insync.replicas`
    // until the new replica has joined the ISR.
    (Scenario { target: Some(&[0, 2]), ..TWO_REPLICAS }, Bug::LastLeaderWins),
    (Scenario { target: Some(&[0, 1, 2]), minimums: &[3], ..TWO_REPLICAS }, Bug::LastLeaderWins),
    // The log start moves.
    (Scenario { deletes_records: true, prologue: RIVALS, ..USUAL }, Bug::NewestLogWins),
];

const TWO_REPLICAS: Scenario = Scenario { replicas: &[0, 1], writes: 1, ..USUAL };

#[test]
fn keeps_committed_records_in_every_history() {
    for (scenario, bug) in size::sized(&SEARCHES[..1], SEARCHES) {
        scenario.verify();
        scenario.find(*bug);
    }
}
