//! The balancer's decision logic, without I/O, clock or random numbers (ADR 0033).
//!
//! A driver repeatedly takes a snapshot of the [`Cluster`]. [`plan`] computes the moves, and a [`Mover`]
//! compares them with each snapshot and returns the [`Actions`] to send. [`Continuous`] does both
//! automatically, without an operator's command.

mod actions;
mod cluster;
mod continuous;
mod faults;
mod health;
mod mover;
mod plan;
mod planner;
mod racks;
mod throttle;
mod traffic;

pub use actions::{Actions, Resource, Setting};
pub use cluster::{Broker, Cluster, Dir, Partition, Rates, Replica, Throttled, Topic};
pub use continuous::{Continuous, OutageKind, OutageStarts, Outages, Policy, Report};
pub use faults::Pause;
pub use health::{Dependents, Quorum, Voter};
pub use mover::{End, Limits, Mover, Progress};
pub use plan::{Factor, Goals, Load, Move, Plan, Problem, Reason, with_program};
pub use planner::plan;
pub use racks::{FewerRacks, RackLoss};
pub use traffic::Traffic;
