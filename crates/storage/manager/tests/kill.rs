//! Sends SIGKILL to a process while it appends, and checks that every batch that it has reported as appended
//! survives.

#[path = "it/support/mod.rs"]
mod support;

use std::{
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
};

use ottla_records::StampedBatch;
use ottla_storage::{CollectingLoader, DirOptions, LogConfig, LogDir};
use ottla_types::{Offset, SystemClock};
use support::{TestDir, partition, read_all, simple, topic_id};

/// Environment variable with the log directory to which the child appends. It is absent in an ordinary test
/// run.
const CHILD: &str = "OTTLA_STORAGE_CHILD";

fn config() -> LogConfig {
    LogConfig { segment_bytes: 100_000, ..LogConfig::default() }
}

fn nth(offset: Offset) -> StampedBatch {
    simple(offset, usize::try_from(offset % 700).expect("small") + 1)
}

/// Runs in the child process: appends until it is killed, and reports the log end.
#[test]
fn child_appends() {
    let Some(path) = std::env::var_os(CHILD) else { return };
    let options = DirOptions::default();
    let dir = LogDir::open(Path::new(&path), options, Arc::new(SystemClock::new())).expect("opens");
    let collect = CollectingLoader::new(config());
    dir.load(&collect).expect("loads");
    let mut log = collect
        .into_logs()
        .pop()
        .unwrap_or_else(|| dir.create_log(&partition(), topic_id(), Arc::new(config())).expect("creates"));
    let mut out = std::io::stderr();
    loop {
        let from = log.log_end();
        let batches: Vec<StampedBatch> = (from..from + 1 + from % 5).map(nth).collect();
        log.append(&batches).expect("appends");
        writeln!(out, "end {}", log.log_end()).expect("reports");
        if from % 37 == 0 {
            log.flush().expect("syncs");
            dir.checkpoint().expect("checkpoints");
        }
    }
}

#[test]
fn keeps_all_reported_batches_after_a_kill() {
    let files = TestDir::new();
    let mut least = 0;
    for round in 1..=6 {
        let mut child = Command::new(std::env::current_exe().expect("this test"))
            .args(["--exact", "child_appends", "--nocapture"])
            .env(CHILD, files.path())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("starts");
        let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
        let mut killed = false;
        for (count, line) in lines.enumerate() {
            let line = line.expect("reads");
            if let Some(end) = line.strip_prefix("end ").and_then(|end| end.parse().ok()) {
                least = end;
            }
            if count > 150 * round && !killed {
                child.kill().expect("kills");
                killed = true;
            }
        }
        child.wait().expect("ends");
        assert!(killed, "the child ended by itself");

        let (dir, log, report) = files.reopen(DirOptions::default(), &config());
        assert!(log.log_end() >= least, "{} < {least}", log.log_end());
        let expected: Vec<u8> =
            (0..log.log_end()).flat_map(|offset| nth(offset).to_bytes().to_vec()).collect();
        assert!(read_all(&log.reader(), 0, 1 << 20) == expected, "the log differs from the appended batches");
        assert!(report.checked_bytes < expected.len() as u64 || round == 1, "verified more than the tail");
        drop((log, dir));
    }
    assert!(least > 1000);
}
