//! Writes lines to standard output without waiting for a reader that has stopped.
//!
//! Usually the thread that logs writes its line itself, so that a crash loses none. If the pipe stays full,
//! lines wait in memory. A thread writes them, and ends when the reader has caught up.

use std::{fs::File, io::Write, os::fd::AsFd, sync::Arc, time::Duration};

use ottla_service::Thread;
use parking_lot::{Condvar, Mutex};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Longest wait for room in the output, before lines wait in memory.
const PATIENCE: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
/// Longest wait for the output of an error that waits in memory, because the process may end next.
const ERROR_PATIENCE: Duration = Duration::from_millis(50);
/// Maximum bytes of lines that wait. Further lines are dropped and counted.
const MAX_WAITING: usize = 1 << 20;
/// Number of bytes that a pipe with room takes without a wait (`PIPE_BUF`).
const PIECE: usize = 4096;

/// The destination of log lines.
pub(super) struct Output {
    file: File,
    /// False for a regular file, which has no reader to wait for.
    has_reader: bool,
    /// `Some` while the thread runs.
    waiting: Mutex<Option<Waiting>>,
    caught_up: Condvar,
}

#[derive(Default)]
struct Waiting {
    lines: Vec<u8>,
    dropped: u64,
}

impl Output {
    /// Returns `None` if the descriptor is closed.
    pub(super) fn to(output: impl AsFd) -> Option<Arc<Self>> {
        let file = File::from(output.as_fd().try_clone_to_owned().ok()?);
        let has_reader = !file.metadata().is_ok_and(|about| about.is_file());
        Some(Arc::new(Self { file, has_reader, waiting: Mutex::default(), caught_up: Condvar::new() }))
    }

    /// Writes a line, keeps it for later, or drops it.
    pub(super) fn write(self: &Arc<Self>, line: &[u8], is_error: bool) {
        let mut slot = self.waiting.lock();
        if let Some(waiting) = &mut *slot {
            if waiting.lines.len() + line.len() > MAX_WAITING {
                waiting.dropped += 1;
            } else {
                waiting.lines.extend_from_slice(line);
                if is_error {
                    self.caught_up.wait_for(&mut slot, ERROR_PATIENCE);
                }
            }
            return;
        }
        let rest = self.write_while_room(line);
        if rest.is_empty() {
            return;
        }
        let output = Arc::clone(self);
        *slot = Some(Waiting { lines: rest.to_vec(), dropped: 0 });
        // The start of a thread may log.
        drop(slot);
        if Thread::start("log-output", move || output.catch_up()).is_err() {
            self.catch_up();
        }
    }

    /// Returns the bytes for which the output has no room.
    fn write_while_room<'a>(&self, mut bytes: &'a [u8]) -> &'a [u8] {
        let has_room = || poll(&mut [PollFd::new(&self.file, PollFlags::OUT)], Some(&PATIENCE)) != Ok(0);
        while !bytes.is_empty() && (!self.has_reader || has_room()) {
            let (piece, rest) =
                bytes.split_at(if self.has_reader { bytes.len().min(PIECE) } else { bytes.len() });
            self.write_all(piece);
            bytes = rest;
        }
        bytes
    }

    fn write_all(&self, bytes: &[u8]) {
        // The process continues if standard output is closed.
        let _ = (&self.file).write_all(bytes);
    }

    /// Writes the waiting lines until none is left.
    fn catch_up(&self) {
        let dropped = loop {
            let mut slot = self.waiting.lock();
            let lines = slot.as_mut().map(|waiting| std::mem::take(&mut waiting.lines)).unwrap_or_default();
            if lines.is_empty() {
                break slot.take().map_or(0, |waiting| waiting.dropped);
            }
            drop(slot);
            self.write_all(&lines);
        };
        self.caught_up.notify_all();
        if dropped > 0 {
            tracing::warn!(
                "Log lines lost because standard output was not read: {dropped}. Check the log collector"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, pipe};

    use super::*;

    #[test]
    fn keeps_the_first_lines_when_the_reader_has_stopped() {
        let (reader, writer) = pipe().expect("a pipe");
        let output = Output::to(writer).expect("open");
        let line = |number: usize| format!("{number:>4999}");
        for number in 0..2_000 {
            output.write(format!("{}\n", line(number)).as_bytes(), false);
        }
        let dropped = output.waiting.lock().as_ref().expect("the reader has stopped").dropped;
        // The pipe ends with the thread.
        drop(output);
        let read: Vec<String> = BufReader::new(reader).lines().map(|line| line.expect("text")).collect();
        assert!(dropped > 0 && read.len() > MAX_WAITING / 5_000, "{dropped} {}", read.len());
        assert_eq!(read.len() as u64 + dropped, 2_000);
        assert!(read.is_sorted() && read.iter().all(|one| one.len() == 4_999) && read[0] == line(0));
    }
}
