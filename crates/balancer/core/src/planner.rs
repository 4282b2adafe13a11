//! The planner, which improves a model of the cluster step by step, and returns the difference as a plan.
//!
//! Each *pass* pursues one goal, and a *step* is one change of the model. The passes repeat until none of
//! them finds a step. Whether a step exists depends only on the model and never on earlier steps, so planning
//! again after a plan was carried out yields no moves.
//!
//! Because sizes and traffic always drift a little, the thresholds have hysteresis. The first copy is only
//! planned if the imbalance exceeds a high threshold. All further steps use lower thresholds, which leaves
//! the cluster well below the high ones.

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

/// Maximum number of rounds of all passes. A plan that reaches it is valid, but a later plan may improve on
/// it.
const MAX_ROUNDS: usize = 32;

/// Plans moves towards these goals, the most urgent first:
///
/// 1. Lost replicas are replaced. Other replicas move off leaving or cordoned brokers, and out of cordoned
///    log directories.
/// 2. The replicas of a partition are spread evenly over racks. Brokers without a rack form one rack.
/// 3. No disk is above its limit when all moves have ended. A move may need space that another one frees.
/// 4. Replicas, bytes, traffic and leaders are even.
/// 5. Few bytes are copied.
///
/// A partition is left unchanged if it is already moving, has no running leader, or lists a broker twice. A
/// partition with a replica on a broker that is down moves only for the first three goals.
///
/// No reassignment targets a broker that is leaving or cordoned, so a partition leaves all such brokers at
/// once, even with [`Goals::only_leaving`]. If it cannot, only its log directories may change. The exception
/// is a drain that can replace only some of a partition's lost replicas.
///
/// The planner is deterministic. Goals that cannot be reached are listed in [`Plan::problems`].
#[must_use]
pub fn plan(cluster: &Cluster, goals: &Goals) -> Plan {
    let is_on_leaving_broker =
        |_: &Topic, partition: &Partition| partition.brokers().any(|id| goals.leaving.contains(&id));
    plan_with_rack_policy(cluster, goals, &|withheld| match &goals.factor {
        Some(factor) => factor::plan(cluster, goals, factor, withheld),
        None => improve(
            Model::new(cluster, goals, goals.only_leaving.then_some(&is_on_leaving_broker), withheld),
            cluster,
        ),
    })
}

/// Plans only the moves that replace lost replicas. None of them depends on another move.
pub(crate) fn plan_lost(cluster: &Cluster, goals: &Goals) -> Plan {
    let has_lost = |_: &Topic, partition: &Partition| {
        cluster
            .brokers_with_lost_replica(goals, partition)
            .any(|id| !goals.only_leaving || goals.leaving.contains(&id))
    };
    let mut plan = plan_with_rack_policy(cluster, goals, &|withheld| {
        improve(Model::new(cluster, goals, Some(&has_lost), withheld), cluster)
    });
    plan.moves.retain(|one| one.reason == Reason::Lost);
    plan
}

/// Makes a plan, and counts its moves that reduce rack diversity. If the goals forbid such moves, plans again
/// without them.
fn plan_with_rack_policy(cluster: &Cluster, goals: &Goals, make_plan: &dyn Fn(&Withheld) -> Plan) -> Plan {
    let mut plan = make_plan(&Withheld::new());
    debug_assert!(plan.moves.is_sorted_by_key(|one| one.reason), "the moves are sorted by reason");
    if !goals.keeps_racks {
        plan.fewer_racks = FewerRacks::from_moves(cluster, &plan.moves);
        return plan;
    }
    let mut withheld = Vec::new();
    withheld.extend(plan.moves.extract_if(.., |one| one.worsened_rack_loss(cluster).is_some()));
    if !withheld.is_empty() {
        // The remaining moves assumed that the withheld ones would happen, so they must be planned again.
        plan = make_plan(&withheld.iter().map(|one| (one.topic_id, one.index)).collect());
        withheld.extend(plan.moves.extract_if(.., |one| one.worsened_rack_loss(cluster).is_some()));
    }
    plan.problems.extend(FewerRacks::from_moves(cluster, &withheld).map(Problem::Racks));
    plan
}

/// Runs rounds of all passes until a round changes nothing, and returns the resulting plan.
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
        leaders::even_leaders(&mut model);
        counts::even_dirs(&mut model);
        weights::even_dirs(&mut model);
        if model.steps == steps {
            break;
        }
    }
    report::report(&model, cluster)
}
