//! The memory usage of a process, as the kernel reports it.

use super::Node;

pub const MIB: u64 = 1 << 20;

impl Node {
    /// Returns the resident memory in bytes.
    pub fn resident(&self) -> u64 {
        self.status("VmRSS:")
    }

    /// Returns the peak resident memory in bytes since [`reset_peak`](Self::reset_peak).
    pub fn peak(&self) -> u64 {
        self.status("VmHWM:")
    }

    /// Resets the peak to the current resident memory.
    pub fn reset_peak(&self) {
        std::fs::write(format!("/proc/{}/clear_refs", self.pid()), "5").expect("it is our child");
    }

    fn status(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("the kernel tells");
        let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number of kB");
        kib << 10
    }
}
