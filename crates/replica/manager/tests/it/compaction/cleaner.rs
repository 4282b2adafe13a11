//! The settings of the cleaner, and cleanings that run concurrently with retention.

use ottla_config::BrokerConfig;

use super::*;

/// Appends one batch per key. Five such batches fill a segment.
fn fill(manager: &ReplicaManager, replica: &Arc<Replica>, keys: impl IntoIterator<Item = u8>) {
    for key in keys {
        append(manager, replica, &[(key, Some(vec![key; 50]))]);
    }
}

fn offsets(replica: &Replica) -> Vec<Offset> {
    read_all(replica).iter().map(|record| record.0).collect()
}

fn reconfigure(manager: &Arc<ReplicaManager>, change: impl FnOnce(&mut BrokerConfig)) {
    let mut config = manager.config();
    change(Arc::make_mut(&mut config));
    manager.apply_image(&manager.image(), &config);
}

/// Sets `log.cleaner.io.max.bytes.per.second`. The test clock does not advance, so each transfer waits longer
/// than the one before.
fn set_rate(manager: &Arc<ReplicaManager>, rate: f64) {
    reconfigure(manager, |config| config.cleaner.io_max_bytes_per_second = rate);
}

/// True if `done` becomes true within a minute.
fn soon(done: impl Fn() -> bool) -> bool {
    (0..6_000).any(|_| {
        thread::sleep(Duration::from_millis(10));
        done()
    })
}

/// Begins a slow cleaning of the topic `a`. Once `is_there` is true, retention keeps only four sealed
/// segments. No other cleaning can begin afterwards.
fn delete_during_a_cleaning(node: &Node, manager: &Arc<ReplicaManager>, is_there: impl Fn() -> bool) {
    thread::scope(|scope| {
        scope.spawn(|| manager.compact_logs());
        let is_there = soon(is_there);
        set(node, manager, "a", "cleanup.policy", "delete");
        set(node, manager, "a", "retention.bytes", "2400");
        manager.delete_old_segments();
        set_rate(manager, f64::MAX);
        assert!(is_there);
    });
    assert_eq!(manager.failed_dirs(), 0);
}

#[test]
fn goes_on_when_retention_meets_the_first_pass() {
    let node = Node::new();
    let manager = start(&node);
    let replica = create(&node, &manager, "a", &[]);
    fill(&manager, &replica, (0..51).map(|number| number % 5));
    set_rate(&manager, 1.0);
    delete_during_a_cleaning(&node, &manager, || manager.cleaner_status().max_dirty_ratio > 0.0);
    assert_eq!((replica.view().log_start, offsets(&replica)), (30, (45..51).collect()));
}

#[test]
fn goes_on_when_retention_meets_the_second_pass() {
    let node = Node::new();
    let manager = start(&node);
    let replica = create(&node, &manager, "a", &[("min.cleanable.dirty.ratio", "0")]);
    fill(&manager, &replica, 0..101);
    manager.compact_logs();
    // The first pass reads one segment, and the second pass joins all.
    fill(&manager, &replica, [90, 91, 92, 93, 200]);
    set(&node, &manager, "a", "internal.segment.bytes", "100000");
    set_rate(&manager, 1200.0);
    let new = node.path().join(format!("a-0/{:020}.log.cleaned", 0));
    delete_during_a_cleaning(&node, &manager, || new.exists());
    assert_eq!((replica.view().log_start, offsets(&replica)), (85, (85..90).chain(94..106).collect()));
}

/// Recovery after a crash removes only those old segments that the new segment overlaps.
#[test]
fn reaches_last_old_batch_when_an_empty_segment_follows() {
    let node = Node::new();
    let manager = start(&node);
    let replica = create(&node, &manager, "a", &[("min.cleanable.dirty.ratio", "0")]);
    fill(&manager, &replica, (0..15).chain(10..15).chain([5]));
    manager.compact_logs();
    let file = |base: Offset| fs::read(node.path().join(format!("a-0/{base:020}.log"))).expect("reads");
    assert!(file(10).is_empty());
    fill(&manager, &replica, 6..11);
    // The first three segments form a group, and the second one loses all its records.
    set(&node, &manager, "a", "internal.segment.bytes", "1200");
    manager.compact_logs();
    let last = ottla_records::batches(file(0).into()).last().expect("has batches").expect("is whole").header;
    assert_eq!((last.base_offset, last.records_count), (9, 0));
}

/// Otherwise, a power failure could lose the new record of a key, or its commit marker in the active segment,
/// after the cleaning has removed the old record.
#[test]
fn syncs_newer_records_before_it_removes_older_ones() {
    let node = Node::new();
    let manager = start(&node);
    let replica = create(&node, &manager, "a", &[]);
    fill(&manager, &replica, (0..5).chain(0..6));
    let recovery_point = || {
        // The file is written only after a high watermark has moved.
        fill(&manager, &replica, [6]);
        manager.checkpoint();
        let text = fs::read_to_string(node.path().join("recovery-point-offset-checkpoint")).expect("reads");
        text.split_whitespace().last().expect("a line").parse::<Offset>().expect("an offset")
    };
    assert_eq!(recovery_point(), 0);
    let end = replica.view().log_end;
    manager.compact_logs();
    assert_eq!(recovery_point(), end);
}

#[test]
fn cleans_in_several_rounds_when_the_map_is_small() {
    let cleaned = |buffer_size, min_ratio| {
        let node = Node::new();
        let manager = start(&node);
        reconfigure(&manager, |config| config.cleaner.dedupe_buffer_size = buffer_size);
        let replica = create(&node, &manager, "a", &[("min.cleanable.dirty.ratio", min_ratio)]);
        fill(&manager, &replica, (0..41).map(|number| number % 20));
        manager.compact_logs();
        offsets(&replica)
    };
    // The small map holds nine keys. With a high minimum ratio, only the first cleaning is due.
    assert_eq!(cleaned(1 << 20, "0.95"), Vec::from_iter(20..41));
    assert_eq!(cleaned(160, "0.95"), Vec::from_iter(0..41));
    assert_eq!(cleaned(160, "0"), Vec::from_iter(20..41));
}

/// Lets `threads` threads take one log each, and blocks their cleanings at the first read. Compaction is
/// disabled for the topics before `meanwhile` runs, so only the cleanings that have already begun can remove
/// records.
fn hold_cleanings(
    node: &Node,
    manager: &Arc<ReplicaManager>,
    topics: &[&str],
    threads: i64,
    meanwhile: impl FnOnce(),
) {
    set_rate(manager, 1.0);
    reconfigure(manager, |config| config.cleaner.backoff_ms = 1);
    thread::scope(|scope| {
        let are_held = (1..=threads).all(|number| {
            node.clock_to(10_000 + number);
            scope.spawn(|| manager.compact_logs());
            // A thread lists the logs and takes one in a single step.
            soon(|| manager.cleaner_status().since_last_run_ms == 0)
        });
        topics.iter().for_each(|name| set(node, manager, name, "cleanup.policy", "delete"));
        meanwhile();
        set_rate(manager, f64::MAX);
        assert!(are_held);
    });
}

#[test]
fn threads_clean_the_dirtiest_logs_first() {
    let cleaned_by = |threads| -> Vec<&str> {
        let node = Node::new();
        let manager = start(&node);
        let names = ["a", "b", "c", "d"];
        let logs = names.map(|name| create(&node, &manager, name, &[("min.cleanable.dirty.ratio", "0.1")]));
        logs.iter().for_each(|replica| fill(&manager, replica, 0..11));
        manager.compact_logs();
        for (replica, count) in logs.iter().zip([5, 20, 10, 15]) {
            fill(&manager, replica, 0..count);
        }
        hold_cleanings(&node, &manager, &names, threads, || {});
        // A cleaning removes the first record, because a later one has its key.
        names.into_iter().zip(&logs).filter(|(_, log)| offsets(log)[0] > 0).map(|(name, _)| name).collect()
    };
    assert_eq!([1, 2, 3].map(cleaned_by), [vec!["b"], vec!["b", "d"], vec!["b", "c", "d"]]);
}

/// One log is still queued for cleaning when its topic changes from `compact` to `delete`.
#[test]
fn keeps_all_records_when_policy_changes_before_a_cleaning() {
    let node = Node::new();
    let manager = start(&node);
    let names = ["a", "b"];
    let logs = names.map(|name| create(&node, &manager, name, &[]));
    let fill_all = || logs.iter().for_each(|log| fill(&manager, log, (0..50).map(|number| number % 5)));
    fill_all();
    hold_cleanings(&node, &manager, &names, 1, fill_all);
    let mut counts = logs.each_ref().map(|log| offsets(log).len());
    counts.sort_unstable();
    assert!(counts[0] < 100 && counts[1] == 100, "{counts:?}");
}

fn start_threads(node: &Node, threads: i32) -> Arc<ReplicaManager> {
    node.start_with(|options| {
        let cleaner = &mut Arc::make_mut(&mut options.config).cleaner;
        cleaner.threads = threads;
        cleaner.backoff_ms = 1;
    })
}

#[test]
fn compacts_nothing_when_there_are_no_threads() {
    let node = Node::new();
    let manager = start_threads(&node, 0);
    let replica = create(&node, &manager, "a", &[]);
    fill(&manager, &replica, [1; 11]);
    thread::sleep(Duration::from_millis(300));
    assert_eq!(offsets(&replica).len(), 11);
    reconfigure(&manager, |config| config.cleaner.threads = 1);
    assert!(soon(|| offsets(&replica) == [9, 10]));
}

#[test]
fn second_thread_cleans_while_the_first_is_busy() {
    let node = Node::new();
    let manager = start_threads(&node, 2);
    let large = create(&node, &manager, "large", &[("cleanup.policy", "delete")]);
    let small = create(&node, &manager, "small", &[]);
    fill(&manager, &large, [1; 2000]);
    // The first pass through the large log takes minutes.
    set_rate(&manager, 100_000.0);
    set(&node, &manager, "large", "cleanup.policy", "compact");
    assert!(soon(|| manager.cleaner_status().max_dirty_ratio > 0.0));
    fill(&manager, &small, [1; 6]);
    assert!(soon(|| offsets(&small) == [4, 5]));
    assert_eq!(offsets(&large).len(), 2000);
}
