//! The planner: improves a model of the cluster step by step, and returns the difference.
//!
//! The passes repeat until none finds a step. The existence of a step depends only on the model, never on
//! earlier steps. So a cluster that has followed a plan needs no further one.
//!
//! Sizes and traffic always change a little. So the first copy must pass strict thresholds. All further
//! steps pass lower ones, which leaves the cluster far from the strict thresholds.

mod counts;
mod detours;
mod disks;
mod factor;
mod leaders;
mod level;
mod model;
mod report;
mod required;
mod steps;
mod weights;

use crate::{Cluster, FewerRacks, Goals, Partition, Plan, Problem, Reason, Topic};
use model::{Model, Withheld};

/// Highest number of rounds of all passes. Beyond it, the plan is valid, but a later one may improve it.
const MAX_ROUNDS: usize = 32;

/// Plans moves towards these goals, the most urgent first:
///
/// 1. Lost replicas are replaced. Others leave brokers that are leaving or cordoned, and cordoned log dirs.
/// 2. The replicas of a partition are spread evenly over racks. Brokers without a rack form one rack.
/// 3. No disk is above its limit when all moves have ended. A move may need room that another one frees.
/// 4. Replicas, bytes, traffic and leaders are even.
/// 5. Few bytes are copied.
///
/// A partition stays as it is if it moves already, has no running leader, or names a broker twice. A
/// partition with a replica on a broker that is down moves only for the first three goals.
///
/// No reassignment names a broker that is leaving or cordoned. So a partition leaves all such brokers at
/// once, also with [`Goals::only_leaving`]. If it cannot, then only its log dirs may change. The
/// exception is a drain that can replace only some of a partition's lost replicas.
///
/// Equal input gives an equal plan. Goals that cannot be reached are in [`Plan::problems`].
#[must_use]
pub fn plan(cluster: &Cluster, goals: &Goals) -> Plan {
    let leaves = |_: &Topic, partition: &Partition| partition.brokers().any(|id| goals.leaving.contains(&id));
    mind_racks(cluster, goals, &|withheld| match &goals.factor {
        Some(factor) => factor::plan(cluster, goals, factor, withheld),
        None => improve(Model::new(cluster, goals, goals.only_leaving.then_some(&leaves), withheld), cluster),
    })
}

/// Plans only the moves that replace lost replicas. None of them depends on another move.
pub(crate) fn plan_lost(cluster: &Cluster, goals: &Goals) -> Plan {
    let has_lost = |_: &Topic, partition: &Partition| {
        cluster.lost(goals, partition).any(|id| !goals.only_leaving || goals.leaving.contains(&id))
    };
    let mut plan = mind_racks(cluster, goals, &|withheld| {
        improve(Model::new(cluster, goals, Some(&has_lost), withheld), cluster)
    });
    plan.moves.retain(|one| one.reason == Reason::Lost);
    plan
}

/// Makes a plan, and counts its moves that give up racks. Plans again if the goals forbid those.
fn mind_racks(cluster: &Cluster, goals: &Goals, make: &dyn Fn(&Withheld) -> Plan) -> Plan {
    let mut plan = make(&Withheld::new());
    debug_assert!(plan.moves.is_sorted_by_key(|one| one.reason), "the moves are sorted by reason");
    if !goals.keeps_racks {
        plan.fewer_racks = FewerRacks::of(cluster, &plan.moves);
        return plan;
    }
    let mut withheld = Vec::new();
    withheld.extend(plan.moves.extract_if(.., |one| one.given_up_racks(cluster).is_some()));
    if !withheld.is_empty() {
        // The other moves have counted on the withheld ones.
        plan = make(&withheld.iter().map(|one| (one.topic_id, one.index)).collect());
        withheld.extend(plan.moves.extract_if(.., |one| one.given_up_racks(cluster).is_some()));
    }
    plan.problems.extend(FewerRacks::of(cluster, &withheld).map(Problem::Racks));
    plan
}

/// Runs all passes.
fn improve(mut model: Model<'_>, cluster: &Cluster) -> Plan {
    for round in 0..MAX_ROUNDS {
        let steps = model.steps;
        required::evict(&mut model);
        required::spread_over_racks(&mut model);
        required::relieve_disks(&mut model);
        counts::even_brokers(&mut model);
        if round == 0 {
            // Detours are removed first, because their removal would undo the swaps of the passes below.
            detours::remove(&mut model);
        }
        counts::even_topics(&mut model);
        weights::even_brokers(&mut model);
        leaders::even(&mut model);
        counts::even_dirs(&mut model);
        weights::even_dirs(&mut model);
        if model.steps == steps {
            break;
        }
    }
    report::report(&model, cluster)
}
