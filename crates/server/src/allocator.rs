//! Limits the arenas of the C library's allocator (docs/adr/0053).
//!
//! glibc spreads threads over eight arenas per processor. An arena keeps freed memory for its own threads. So
//! each arena can grow to the size of the whole budget, one after the other.

/// Bytes of the budget for each arena. With fewer arenas, more threads share the lock of one.
const PER_ARENA: usize = 256 << 20;
/// Number of arenas for each processor that glibc allows by itself.
const PER_PROCESSOR: usize = 8;

/// Lowers the number of arenas to what a budget of `bytes` allows.
pub(crate) fn limit_arenas(bytes: usize) {
    let arenas = (bytes / PER_ARENA).max(1);
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    set_arena_max(i32::try_from(arenas.min(PER_PROCESSOR * processors)).unwrap_or(i32::MAX));
}

#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "no library has a safe call for this; see SAFETY")]
fn set_arena_max(arenas: i32) {
    // SAFETY: the call takes two numbers, and changes a setting of the allocator under its lock.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, arenas) };
}

/// Other C libraries have no arenas.
#[cfg(not(target_env = "gnu"))]
fn set_arena_max(_: i32) {}
