//! The balancer's decision logic, without I/O, clock or random numbers (ADR 0033).
//!
//! A driver repeatedly takes a snapshot of the [`Cluster`]. [`plan()`] computes the moves, and a [`Mover`]
//! compares them with each snapshot and returns the [`Actions`] to send. [`ContinuousBalancer`] does both
//! automatically, without an operator's command.

mod actions;
mod cluster;
mod continuous;
mod failures;
mod health;
mod mover;
mod plan;
mod planner;
mod racks;
mod throttle;
mod traffic;

pub use actions::{Actions, ConfigChange, Resource};
pub use cluster::{Broker, Cluster, Dir, Partition, Replica, ThrottleRates, ThrottledReplicas, Topic};
pub use continuous::{ContinuousBalancer, OutageKind, OutageStarts, Outages, Policy, StepReport};
pub use failures::Pause;
pub use health::{Dependents, Quorum, Voter};
pub use mover::{MoveLimits, Mover, PlanEnd, Progress};
pub use plan::{FactorChange, Goals, Load, Move, Plan, Problem, Reason, with_program};
pub use planner::plan;
pub use racks::{FewerRacks, RackLoss};
pub use throttle::{is_own_list, is_own_rate};
pub use traffic::Traffic;
