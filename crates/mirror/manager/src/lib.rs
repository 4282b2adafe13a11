//! The driver of mirrors, which copy the topics of another cluster and preserve their offsets
//! (docs/mirrors.md, docs/adr/0079).
//!
//! For each mirror, each broker has one *link*, which holds the connections to the source and the state that
//! the mirror's tasks share. The pure logic is in `ottla-mirror-core`.
//!
//! | Module | Task | Runs on |
//! |---|---|---|
//! | `mirrors` | starts links, and answers queries | each broker |
//! | `source`, `check` | send requests to the source | each broker |
//! | `producers` | checks for producer ids that a new source may also use | each broker |
//! | `routes`, `fetcher` | copy batches | the leader of each partition |
//! | `groups` | copies offsets | the coordinator of each group |
//! | `topics`, `access` | copy topics, configs and ACLs | the running broker with the lowest id |
//! | `left_behind` | reports records that only the source has | the same, and the leader of each partition |
//! | `cutover` | compares end offsets for a planned cutover | the leader of each partition |

mod access;
mod check;
mod cutover;
mod fetcher;
mod groups;
mod left_behind;
mod link;
mod metrics;
mod mirrors;
mod producers;
pub mod requests;
mod routes;
mod source;
mod topics;

pub use link::MirrorContext;
pub use mirrors::Mirrors;
