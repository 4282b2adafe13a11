//! Frees the memory of program code, constants and relocations that only the start needed.
//!
//! The kernel loads a program's code in blocks of pages, and the start uses nearly all of them: parsing,
//! recovery, the store. These pages would stay in the process's resident memory for ever, although serving
//! needs only a small part of them. They are unchanged copies of the program file, so freeing them loses
//! nothing. If the code runs again, the kernel maps it again from the page cache.

use std::time::Duration;

use rustix::mm::{Advice, madvise};
use tracing::debug;

/// Time after which the start is certainly over, and the first clients have been served.
const AFTER: Duration = Duration::from_secs(10);

/// Waits until the node has served for a while, then frees the pages once.
pub(crate) async fn free_later() {
    tokio::time::sleep(AFTER).await;
    let bytes = free_all();
    debug!("Freed the pages of {bytes} bytes of program code");
}

/// Frees the code of the program and its libraries. Returns the size of that code in bytes.
fn free_all() -> usize {
    let maps = std::fs::read_to_string("/proc/self/smaps").unwrap_or_default();
    unchanged_code(&maps).into_iter().map(|(start, len)| if free(start, len) { len } else { 0 }).sum()
}

/// Returns start and length of the mappings that contain only unchanged code or constants of a program.
/// Probes and debuggers change pages, which then must stay. `smaps` has a line for each mapping, followed by
/// lines with its figures.
fn unchanged_code(smaps: &str) -> Vec<(usize, usize)> {
    let executables = smaps.lines().filter(|line| line.contains(" r-xp "));
    let programs: Vec<&str> = executables.filter_map(|line| line.split_ascii_whitespace().nth(5)).collect();
    let mut found = Vec::new();
    let mut mapping = None;
    for line in smaps.lines() {
        match line.strip_prefix("Anonymous:") {
            Some(size) if size.trim() == "0 kB" => found.extend(mapping.take()),
            Some(_) => mapping = None,
            // Lines of figures begin with a name and a colon, lines of mappings with an address range.
            None if line.split(' ').next().is_some_and(|first| first.contains('-')) => {
                mapping = code(line, &programs)
            }
            None => {}
        }
    }
    found
}

/// Returns start and length of a mapping if it is a part of one of the files `programs`, and is not writable.
fn code(line: &str, programs: &[&str]) -> Option<(usize, usize)> {
    let mut fields = line.split_ascii_whitespace();
    let range = fields.next()?;
    let access = fields.next()?;
    let path = fields.nth(3)?;
    if !matches!(access, "r-xp" | "r--p") || !path.starts_with('/') || !programs.contains(&path) {
        return None;
    }
    let (start, end) = range.split_once('-')?;
    let start = usize::from_str_radix(start, 16).ok()?;
    let end = usize::from_str_radix(end, 16).ok()?;
    Some((start, end.checked_sub(start)?))
}

#[expect(unsafe_code, reason = "advice about memory by address; see SAFETY")]
fn free(start: usize, len: usize) -> bool {
    // SAFETY: the range is a private mapping of a file. This process cannot write to it and never unmaps it,
    // because it does not unload libraries. None of its pages is a changed copy. With this advice, the kernel
    // drops the pages and reads the same bytes from the file at the next access.
    unsafe { madvise(std::ptr::without_provenance_mut(start), len, Advice::LinuxDontNeed) }.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frees_only_code_of_files() {
        let at = |access: &str, path: &str| {
            code(&format!("7f00-8f00 {access} 00001000 fe:00 12 {path}"), &["/usr/bin/ottla", "[vdso]"])
        };
        assert_eq!(at("r-xp", "/usr/bin/ottla"), Some((0x7f00, 0x1000)));
        assert_eq!(at("r--p", "/usr/bin/ottla"), Some((0x7f00, 0x1000)));
        assert_eq!(at("r--p", "/data/file"), None);
        for access in ["rw-p", "rwxp", "r-xs", "---p"] {
            assert_eq!(at(access, "/usr/bin/ottla"), None, "{access}");
        }
        assert_eq!(at("r-xp", "[vdso]"), None);
        assert_eq!(at("r-xp", ""), None);
        assert_eq!(code("not a mapping", &[]), None);
    }

    #[test]
    fn keeps_changed_pages() {
        let smaps = "\
            1000-2000 r-xp 00000000 fe:00 12 /bin/ottla\nSize: 4 kB\nAnonymous:             0 kB\nVmFlags: rd ex\n\
            2000-4000 r-xp 00001000 fe:00 12 /bin/ottla\nSize: 8 kB\nAnonymous:             4 kB\n\
            4000-5000 rw-p 00003000 fe:00 12 /bin/ottla\nAnonymous:             0 kB\n\
            5000-8000 r-xp 00000000 fe:00 13 /lib/libc.so\nAnonymous:             0 kB\n";
        assert_eq!(unchanged_code(smaps), [(0x1000, 0x1000), (0x5000, 0x3000)]);
    }

    #[test]
    fn runs_on_after_its_code_was_freed() {
        assert!(free_all() > 1 << 20, "a test program has more than a megabyte of code");
        let unwound = std::panic::catch_unwind(|| assert!(format!("{:?}", vec![1.5; 3]).is_empty()));
        assert!(unwound.is_err());
    }
}
