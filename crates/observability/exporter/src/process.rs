//! Process metrics: the standard ones of the Prometheus client libraries, and Kafka's disk I/O counters.

use std::sync::OnceLock;

use ottla_metrics::MetricsWriter;
use ottla_types::Clock;

pub(crate) fn write(text: &mut MetricsWriter, clock: &dyn Clock) {
    let usage = ottla_os::process_usage();
    // Computed only once, because the wall clock and the monotonic clock drift apart, and an alert counts
    // each change of this value as a restart.
    static STARTED: OnceLock<f64> = OnceLock::new();
    let started = STARTED.get_or_init(|| clock.wall().0 as f64 / 1000.0 - clock.monotonic().as_secs_f64());
    text.gauge("process_start_time_seconds", "Start time of the process in Unix seconds").value(started);
    if let Some(seconds) = usage.cpu_seconds {
        text.counter("process_cpu_seconds_total", "CPU time of the process").value(seconds);
    }
    for (name, help, value) in [
        ("process_resident_memory_bytes", "Resident memory of the process", usage.resident_bytes),
        ("process_open_fds", "Open file descriptors", usage.open_files.map(|it| it as u64)),
        ("process_max_fds", "Maximum number of open file descriptors", usage.max_open_files),
        ("kafka_server_kafkaserver_linux_disk_read_bytes", "Bytes read from disks", usage.disk_read_bytes),
        ("kafka_server_kafkaserver_linux_disk_write_bytes", "Bytes written to disks", usage.disk_write_bytes),
    ] {
        value.into_iter().for_each(|value| text.gauge(name, help).value(value));
    }
    text.gauge("ottla_services_running", "Tasks or threads of a background service")
        .by("service", ottla_service::running());
}
