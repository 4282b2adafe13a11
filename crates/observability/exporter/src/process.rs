//! Process metrics: the standard ones of the Prometheus client libraries, and Kafka's disk I/O counters.

use std::{fs, path::Path, sync::OnceLock};

use ottla_metrics::{Labels, MetricsWriter};
use ottla_types::Clock;

/// Clock ticks per second in `/proc/self/stat`. Linux has the same value on all its platforms.
const TICKS: f64 = 100.0;

pub(crate) fn write(text: &mut MetricsWriter, clock: &dyn Clock) {
    let process = Path::new("/proc/self");
    let read = |file: &str| fs::read_to_string(process.join(file)).unwrap_or_default();
    // Computed only once, because the wall clock and the monotonic clock drift apart, and an alert counts
    // each change of this value as a restart.
    static STARTED: OnceLock<f64> = OnceLock::new();
    let started = STARTED.get_or_init(|| clock.wall().0 as f64 / 1000.0 - clock.monotonic().as_secs_f64());
    text.gauge("process_start_time_seconds", "Start time of the process in Unix seconds").value(started);
    if let Some(seconds) = cpu_seconds(&read("stat")) {
        text.counter("process_cpu_seconds_total", "CPU time of the process").value(seconds);
    }
    if let Some(kilobytes) = field(&read("status"), "VmRSS:") {
        text.gauge("process_resident_memory_bytes", "Resident memory of the process").value(kilobytes * 1024);
    }
    if let Ok(files) = fs::read_dir(process.join("fd")) {
        text.gauge("process_open_fds", "Open file descriptors").value(files.count());
    }
    if let Some(limit) = field(&read("limits"), "Max open files") {
        text.gauge("process_max_fds", "Maximum number of open file descriptors").value(limit);
    }
    let mut services = text.gauge("ottla_services_running", "Tasks or threads of a background service");
    for (name, count) in ottla_service::running() {
        services.sample(&Labels::new(&[("service", &name)]), count);
    }
    let disk = read("io");
    for (name, help) in [("read_bytes", "Bytes read from disks"), ("write_bytes", "Bytes written to disks")] {
        if let Some(bytes) = field(&disk, &format!("{name}:")) {
            text.gauge(&format!("kafka_server_kafkaserver_linux_disk_{name}"), help).value(bytes);
        }
    }
}

/// Returns the number after a name at the beginning of a line.
fn field(file: &str, name: &str) -> Option<u64> {
    let value = file.lines().find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()?.parse().ok()
}

/// Returns the user and system time in `/proc/self/stat`. The program's name there may contain spaces.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let times: Vec<f64> =
        after_name.split_whitespace().skip(11).take(2).filter_map(|time| time.parse().ok()).collect();
    Some(times.iter().sum::<f64>() / TICKS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_numbers_of_proc() {
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194560 900 0 0 0 250 50 0 0 20 0 8 0 100 200 300";
        assert_eq!(cpu_seconds(stat), Some(3.0));
        assert_eq!(field("VmPeak:\t 9 kB\nVmRSS:\t  1234 kB\n", "VmRSS:"), Some(1234));
        assert_eq!(
            field("Max open files            1024                 4096    files", "Max open files"),
            Some(1024)
        );
        assert_eq!(field("", "read_bytes:"), None);
    }
}
