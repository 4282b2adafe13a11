//! Finds the memory that this process may use: the limit of its cgroup, or the memory of the machine.

use std::{
    fs,
    path::{Path, PathBuf},
};

use ottla_config::{MemoryLimit, MemoryOrigin};

/// The files in a cgroup's directory that hold a memory limit: two for cgroup v2, and one for v1.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// Returns the lowest limit that applies to this process.
pub(crate) fn find() -> MemoryLimit {
    lowest(&|path| fs::read_to_string(path).unwrap_or_default())
}

/// Returns the lowest of the machine's memory and all cgroup limits. `read` returns the text of a file, or an
/// empty string if the file is missing.
fn lowest(read: &dyn Fn(&Path) -> String) -> MemoryLimit {
    let machine = number_after(&read(Path::new("/proc/meminfo")), "MemTotal:");
    let machine = machine.map(|kib| MemoryLimit { bytes: kib << 10, origin: MemoryOrigin::Machine });
    let mut limits = Vec::new();
    for dir in cgroup_dirs(&read(Path::new("/proc/self/cgroup")), &read(Path::new("/proc/self/mountinfo"))) {
        limits.extend(LIMIT_FILES.iter().filter_map(|file| number_after(&read(&dir.join(file)), "")));
        // cgroup v1 also reports the limit of ancestors that a container cannot see.
        limits.extend(number_after(&read(&dir.join("memory.stat")), "hierarchical_memory_limit "));
    }
    let cgroups = limits.into_iter().map(|bytes| MemoryLimit { bytes, origin: MemoryOrigin::Cgroup });
    machine.into_iter().chain(cgroups).min_by_key(|limit| limit.bytes).unwrap_or_default()
}

/// Returns the directories of the process's memory cgroups, and of their visible ancestors.
fn cgroup_dirs(cgroups: &str, mounts: &str) -> Vec<PathBuf> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let mut dirs = Vec::new();
    for line in mounts.lines() {
        // A line of mountinfo is `ID PARENT DEVICE ROOT POINT ... - TYPE SOURCE OPTIONS`, and a line of
        // `cgroups` is `ID:CONTROLLERS:PATH`.
        let Some((mount, source)) = line.split_once(" - ") else { continue };
        let [_, _, _, root, point, ..] = mount.split(' ').collect::<Vec<_>>()[..] else { continue };
        let [kind, _, options] = source.split(' ').collect::<Vec<_>>()[..] else { continue };
        let own = cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_mounted = match kind {
                "cgroup2" => controllers.is_empty(),
                "cgroup" => has_memory(controllers) && has_memory(options),
                _ => false,
            };
            is_mounted.then_some(Path::new(path))
        });
        // In a container, the mount may show only a part of the tree.
        let Some(below) = own.and_then(|own| own.strip_prefix(root).ok()) else { continue };
        dirs.extend(below.ancestors().map(|dir| Path::new(point).join(dir)));
    }
    dirs
}

/// Returns the number after a name at the beginning of a line. `None` for the word `max`.
fn number_after(text: &str, name: &str) -> Option<usize> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: &str = "MemTotal:    1000 kB\nMemFree: 5 kB\n";

    fn limit(files: &[(&str, &str)]) -> (usize, MemoryOrigin) {
        let text = |path: &Path| files.iter().find(|(name, _)| Path::new(name) == path);
        let limit = lowest(&|path| text(path).map(|(_, text)| (*text).to_owned()).unwrap_or_default());
        (limit.bytes, limit.origin)
    }

    #[test]
    fn takes_the_lowest_limit_of_all_ancestors() {
        let mut files = vec![
            ("/proc/meminfo", MEMINFO),
            ("/proc/self/cgroup", "0::/pods/one\n"),
            ("/proc/self/mountinfo", "30 25 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n"),
            ("/sys/fs/cgroup/pods/one/memory.max", "max\n"),
        ];
        assert_eq!(limit(&files), (1_024_000, MemoryOrigin::Machine));
        files.push(("/sys/fs/cgroup/pods/memory.max", "9000\n"));
        assert_eq!(limit(&files), (9000, MemoryOrigin::Cgroup));
        files.push(("/sys/fs/cgroup/pods/one/memory.high", "8000\n"));
        assert_eq!(limit(&files), (8000, MemoryOrigin::Cgroup));
    }

    #[test]
    fn reads_version_1_when_only_a_subtree_is_mounted() {
        let mut files = vec![
            ("/proc/meminfo", MEMINFO),
            ("/proc/self/cgroup", "5:cpu:/other\n4:memory:/docker/7\n0::/\n"),
            ("/proc/self/mountinfo", "40 36 0:36 /docker/7 /cg/memory ro - cgroup cgroup rw,memory\n"),
            ("/cg/memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        assert_eq!(limit(&files), (1_024_000, MemoryOrigin::Machine));
        files.push(("/cg/memory/memory.stat", "cache 1\nhierarchical_memory_limit 7000\n"));
        assert_eq!(limit(&files), (7000, MemoryOrigin::Cgroup));
    }

    #[test]
    fn assumes_a_limit_when_no_file_can_be_read() {
        assert_eq!(limit(&[]).1, MemoryOrigin::Assumed);
    }
}
