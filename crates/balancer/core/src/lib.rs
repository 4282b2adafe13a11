//! Rules of the balancer. Pure: no I/O, no clock, no random numbers (ADR 0033).
//!
//! A driver surveys a [`Cluster`] again and again. [`plan`] finds the moves. A [`Mover`] compares them with
//! each survey, and returns the [`Actions`] to send. [`Continuous`] does both without a command.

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
