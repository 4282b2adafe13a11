//! The log directories of this broker (`log.dirs`), with their state and their threads.
//!
//! This module is the layer below the replicas, so it does not know which of them exist. Work that needs the
//! replicas of a directory is in `placement`, `disk_failures` and `maintenance`.
//!
//! | File | Job |
//! |---|---|
//! | `dir` | [`Dir`] is one directory, online or offline, and [`Dirs`] chooses one for a new replica |
//! | `startup` | opens the directories and loads their logs |
//! | `syncer` | runs the fsyncs that acknowledgements wait for |
//! | `future_log` | copies a log into another directory (KIP-113) |
//! | `free_space` | tells appends whether the disk is full |
//! | `hang_detection`, `slow_calls` | measure disk operations, to detect hung and slow disks |
//! | `deferred_work`, `resync_requests` | hold the work that replicas leave to background threads |

pub(crate) mod deferred_work;
mod dir;
pub(crate) mod free_space;
pub(crate) mod future_log;
pub(crate) mod hang_detection;
mod resync_requests;
pub(crate) mod slow_calls;
pub(crate) mod startup;
mod syncer;

pub(crate) use self::dir::{Dir, Dirs};
