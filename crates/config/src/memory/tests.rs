//! Tests of the memory pools, and of the settings that are derived from the budget.

use super::*;
use crate::{
    BrokerResource, ConfigSource, ConfigSources, LoadedConfig, Overrides, describe_broker, load,
    validate_broker_change,
};

fn in_container(mib: usize, overrides: &[&str]) -> LoadedConfig {
    let overrides: Vec<String> = overrides.iter().map(ToString::to_string).collect();
    let memory = MemoryLimit { bytes: mib * MIB, origin: MemoryOrigin::Cgroup };
    load(&ConfigSources { overrides: &overrides, memory, ..ConfigSources::default() }).unwrap()
}

fn described(loaded: &LoadedConfig, key: &str) -> (String, ConfigSource) {
    let entry = describe_broker(&loaded.broker.layers).into_iter().find(|entry| entry.name == key).unwrap();
    (entry.value.unwrap(), entry.source)
}

#[test]
fn lists_pools_in_the_order_of_their_numbers() {
    for (number, pool) in MemoryPool::ALL.into_iter().enumerate() {
        assert_eq!(pool as usize, number);
    }
}

#[test]
fn leaves_room_for_the_program_in_each_budget() {
    for mib in [64, 100, 128, 512, 2048, 8191, 8192, 1 << 20] {
        let loaded = in_container(mib, &[]);
        let sum: usize = loaded.broker.memory.pools().map(|(_, bytes)| bytes).sum();
        assert!(sum <= mib * MIB * 4 / 5, "{sum} bytes of {mib} MiB");
        let tiered = in_container(mib, &["ottla.remote.storage.url=s3://b/p"]).broker.memory;
        let all: usize = MemoryPool::ALL.map(|pool| tiered.of(pool)).iter().sum();
        assert!(all < mib * MIB, "{all} bytes of {mib} MiB with tiered storage");
        assert_eq!(loaded.warnings, [""; 0]);
    }
}

#[test]
fn gives_the_rest_of_the_budget_to_the_state_of_clients() {
    for mib in [512, 2048, 8192, 1 << 16] {
        let memory = in_container(mib, &[]).broker.memory;
        assert_eq!(memory.pools().map(|(_, bytes)| bytes).sum::<usize>(), mib * MIB * 4 / 5);
    }
}

#[test]
fn keeps_kafkas_defaults_when_memory_is_ample() {
    let loaded = in_container(8192, &[]);
    for key in MemoryPool::ALL.into_iter().filter_map(MemoryPool::key).chain([REQUEST_MAX]) {
        let default = table::find(Scope::Broker, key).unwrap().default_text().unwrap();
        assert_eq!(described(&loaded, key).0, default, "{key}");
    }
}

#[test]
fn lowers_and_describes_defaults_in_a_small_container() {
    let loaded = in_container(128, &["log.dirs=/a,/b"]);
    assert_eq!(loaded.broker.cleaner.dedupe_buffer_size, 6 << 20);
    assert_eq!(loaded.broker.dirs.tail_cache_bytes, 2 << 20);
    assert_eq!(loaded.broker.sockets.request_max_bytes, 8 << 20);
    for (key, mib) in [(KEY, 128), ("queued.max.request.bytes", 16), ("ottla.remote.cache.bytes", 10)] {
        assert_eq!(described(&loaded, key), ((mib * MIB).to_string(), ConfigSource::Default));
    }
}

#[test]
fn prefers_the_key_and_warns_when_it_exceeds_the_limit() {
    let loaded = in_container(128, &["ottla.memory.bytes=536870912"]);
    assert_eq!(loaded.broker.memory.of(MemoryPool::Requests), 64 * MIB);
    assert!(loaded.warnings[0].contains("more than 128 MiB (the limit of the cgroup)"));
}

#[test]
fn obeys_configured_pools_and_warns_when_they_do_not_fit() {
    let loaded = in_container(128, &["log.cleaner.dedupe.buffer.size=134217728"]);
    assert_eq!(loaded.broker.cleaner.dedupe_buffer_size, 128 << 20);
    assert!(loaded.warnings[0].starts_with("With log.cleaner.dedupe.buffer.size, the memory pools"));
    let cluster = Overrides::from([("log.cleaner.dedupe.buffer.size".into(), "1000".into())]);
    let changed = in_container(128, &[]).broker.with_dynamic_configs(&cluster, &Overrides::new());
    assert_eq!(changed.memory.of(MemoryPool::Compaction), 1000);
}

#[test]
fn lowers_the_largest_request_unless_its_memory_is_set() {
    let sample = in_container(128, &["socket.request.max.bytes=104857600"]);
    assert_eq!(sample.broker.sockets.request_max_bytes, 8 << 20);
    assert_eq!(described(&sample, REQUEST_MAX), ("104857600".into(), ConfigSource::StaticBroker));
    assert_eq!(sample.warnings, [""; 0]);
    let raised = in_container(128, &["socket.request.max.bytes=20000000"]);
    assert!(raised.warnings[0].contains("is lowered to 8388608"));
    let both = in_container(128, &["socket.request.max.bytes=20000000", "queued.max.request.bytes=20000000"]);
    assert_eq!(both.broker.sockets.request_max_bytes, 20_000_000);
}

#[test]
fn allows_changes_when_cleaner_threads_share_little() {
    let loaded = in_container(64, &["log.cleaner.threads=4"]);
    let change = |key: &str| {
        let wanted = Overrides::from([(key.into(), "2000000".into())]);
        validate_broker_change(&loaded.broker.layers, &wanted, BrokerResource::One)
    };
    assert_eq!(change("message.max.bytes"), Ok(()));
    assert!(change("log.cleaner.dedupe.buffer.size").is_err());
}

#[test]
fn refuses_a_budget_that_is_too_small() {
    assert!(in_container(64, &[]).broker.memory.check().is_ok());
    let problem = in_container(63, &[]).broker.memory.check().unwrap_err();
    assert!(problem.contains("63 MiB (the limit of the cgroup) is too small"), "{problem}");
}
