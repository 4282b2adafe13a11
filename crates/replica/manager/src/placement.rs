//! The placement of replicas in the log directories of this broker (JBOD).
//!
//! `assignments` tells the controller which directory holds each replica (AssignReplicasToDirs), `moves`
//! copies replicas to another directory (AlterReplicaLogDirs), and `describe` lists the contents and the
//! health of each directory (DescribeLogDirs). The directory of a new replica is chosen in `hosting`.

pub(crate) mod assignments;
pub(crate) mod describe;
pub(crate) mod moves;
