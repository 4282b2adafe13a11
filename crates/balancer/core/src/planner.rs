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
mod leaders;
mod level;
mod model;
mod report;
mod required;
mod steps;
mod weights;

use crate::{Cluster, Goals, Plan};
use model::Model;

/// Highest number of rounds of all passes. Beyond it, the plan is valid, but a later one may improve it.
const MAX_ROUNDS: usize = 32;

/// Plans moves towards these goals, the most urgent first:
///
/// 1. Replicas leave brokers that are leaving or cordoned, and cordoned log dirs.
/// 2. The replicas of a partition are spread evenly over racks. Brokers without a rack form one rack.
/// 3. No disk is above its limit when all moves have ended. A move may need room that another one frees.
/// 4. Replicas, bytes, traffic and leaders are even.
/// 5. Few bytes are copied.
///
/// A partition stays as it is if it moves already, has no running leader, or names a broker twice. A
/// partition with a replica on a broker that is down moves only for the first three goals.
///
/// No reassignment names a broker that is leaving or cordoned. So a partition leaves all such brokers at
/// once, also with [`Goals::only_leaving`]. If it cannot, then only its log dirs may change.
///
/// Equal input gives an equal plan. Goals that cannot be reached are in [`Plan::problems`].
#[must_use]
pub fn plan(cluster: &Cluster, goals: &Goals) -> Plan {
    let mut model = Model::new(cluster, goals);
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
