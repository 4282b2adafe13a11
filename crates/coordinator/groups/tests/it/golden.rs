//! Golden scripts for the rules of groups: commands go in, records and responses come out.
//!
//! The scripts are in `tests/golden/`. `UPDATE_GOLDENFILES=1` writes the actual output into them. Commands:
//!
//! - `config KEY=VALUE...`: must be first.
//! - `join TOKEN GROUP [member=] [client=] [instance=] [type=] [protocols=NAME[:METADATA],...] [session=]
//!   [rebalance=] [v=]`
//! - `sync TOKEN GROUP member= generation= [instance=] [type=] [protocol=] [give=MEMBER:ASSIGNMENT,...]`
//! - `heartbeat TOKEN GROUP member= generation= [instance=]`
//! - `leave TOKEN GROUP [members=ID,...] [instances=ID,...]`
//! - `commit TOKEN GROUP [member=] [generation=] [instance=] [v=] [retention=] [id=]
//!   TOPIC:PARTITION:OFFSET[:METADATA]...`
//! - `fetch TOKEN GROUP [stable=true] [id=] [TOPIC:PARTITION...]`
//! - `describe TOKEN GROUP`, `list TOKEN [states=...] [types=...]`
//! - `delete TOKEN GROUP`, `delete-offsets TOKEN GROUP TOPIC:PARTITION...`
//! - `delete-topics TOKEN [id=] TOPIC`: reports a deleted topic.
//! - `tick MS`: lets time pass. Each timer runs at its own time.
//! - `restart`: another coordinator loads the log.
//! - `txn PRODUCER GROUP TOPIC:PARTITION:OFFSET`, `marker PRODUCER commit|abort`: write transactional records
//!   to the log for the next restart.
//! - `delete-offset GROUP TOPIC:PARTITION`: writes a tombstone to the log.
//! - `refuse CODE`: the log refuses the next records.
//! - `deadline`, `log`: print the next timer, or the log.
//!
//! Commands for consumer groups and Streams groups. The token is the member id. `t0` is partition 0 of topic
//! `t`, `A0` an active task and `S0` its standby copy. Without an epoch, a heartbeat joins.
//!
//! - `beat TOKEN GROUP [epoch=] [topics=] [regex=] [assignor=] [owned=] [instance=] [rebalance=]
//!   [denied=TOPIC]`
//! - `streams TOKEN GROUP [epoch=] [source=TOPIC] [store=TOPIC] [process=] [owned=] [host=] [shutdown=true]`
//! - `describe-consumers TOKEN GROUP`, `describe-streams TOKEN GROUP`, `description TOKEN GROUP [bytes=]`
//! - `topic NAME PARTITIONS`, `drop-topic NAME`, `group-config GROUP KEY VALUE`: change the metadata.
//! - `work`: finishes the computations that the coordinator has requested.
//! - `forget TEXT`: removes the records with this text from the log, to simulate compaction or corruption.
//! - `records on|off`: prints records, or only responses.
//!
//! Commands for share groups:
//!
//! - `share TOKEN GROUP [epoch=] [topics=] [rack=]`: a heartbeat.
//! - `describe-share TOKEN GROUP`, `has-member TOKEN GROUP`, `partitions TOKEN GROUP`
//! - `alter TOKEN GROUP TOPIC:PARTITION:OFFSET...`, `delete-share-offsets TOKEN GROUP TOPIC...`
//! - `work [fail=CODE] [only=PARTITION]`: prints the requests to share coordinators, and responds to them.
//!
//! Member ids are printed as `m1`, `m2` and so on, in the order in which they were assigned. Scripts can use
//! these names.

use std::path::Path;

use crate::runner;

test_each_file::test_each_path! { in "./crates/coordinator/groups/tests/golden" => golden }

fn golden(path: &Path) {
    goldenscript::run(&mut runner::ScriptRunner::default(), path).expect("the script runs as it says");
}
