//! Writes log lines to standard output on a dedicated thread (docs/adr/0061).
//!
//! A write can block indefinitely, for example on a hung disk or a full pipe, which must not stall the
//! threads that log. They therefore only queue their lines. After a warning, an error or an audit line, the
//! thread waits briefly for the write, so that a crash does not lose the line. When the queue is full, lines
//! are dropped, and an error later reports how many.

use std::{
    cell::Cell,
    fs::File,
    io::{self, ErrorKind, Write},
    mem,
    os::fd::AsFd,
    sync::Arc,
    time::Duration,
};

use ottla_service::Thread;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::event::{PollFd, PollFlags, poll};

/// Longest time that a thread waits for its line to be written. After that, the output counts as stalled.
const WRITE_TIMEOUT: Duration = Duration::from_millis(50);
/// Unwritten bytes above which threads wait for lines of any priority, so that a healthy output can keep up
/// with a flood.
const BACKPRESSURE_BYTES: usize = 64 << 10;
/// Unwritten bytes at which further lines are dropped and counted.
const MAX_UNWRITTEN: usize = 1 << 20;
/// Extra queue capacity in bytes for errors and audit lines. Beyond it, these lines are dropped too.
const RESERVE: usize = 1 << 20;

thread_local! {
    /// True on the thread that writes. Its own lines skip the queue.
    static IS_WRITER: Cell<bool> = const { Cell::new(false) };
}

/// The importance of a line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    Ordinary,
    /// At this priority and above, the logging thread waits for the write, so that a crash does not lose the
    /// line.
    Warning,
    /// At this priority and above, the line may use [`RESERVE`].
    Error,
    Audit,
}

/// The destination of log lines.
pub(super) struct Output {
    file: File,
    queue: Mutex<Queue>,
    has_work: Condvar,
    has_written: Condvar,
}

#[derive(Default)]
struct Queue {
    next: LineBatch,
    /// Bytes of `next`, and of the batch that is being written.
    unwritten: usize,
    /// Number of lines submitted so far, including dropped ones.
    offered: u64,
    /// Number of lines that are written, or reported as dropped.
    settled: u64,
    /// True from the time a wait times out until the writer has caught up. Meanwhile, no thread waits for its
    /// line.
    is_stalled: bool,
}

/// The batch of lines that the writer takes from the queue at once.
#[derive(Default)]
struct LineBatch {
    lines: String,
    dropped: u64,
    dropped_audit: u64,
}

impl Output {
    /// Starts the thread, which lasts until the process ends.
    pub(super) fn start(destination: impl AsFd) -> io::Result<Arc<Self>> {
        let output = Arc::new(Self {
            file: destination.as_fd().try_clone_to_owned()?.into(),
            queue: Mutex::default(),
            has_work: Condvar::new(),
            has_written: Condvar::new(),
        });
        let writer = Arc::clone(&output);
        Thread::start("log-output", move || writer.run())?;
        Ok(output)
    }

    /// Queues a line, or drops it.
    pub(super) fn write(&self, line: &str, priority: Priority) {
        if IS_WRITER.get() {
            return self.write_now(line);
        }
        let limit = MAX_UNWRITTEN + if priority >= Priority::Error { RESERVE } else { 0 };
        let mut queue = self.queue.lock();
        queue.offered += 1;
        if queue.unwritten < limit {
            queue.unwritten += line.len();
            queue.next.lines.push_str(line);
        } else {
            queue.next.dropped += 1;
            queue.next.dropped_audit += u64::from(priority == Priority::Audit);
        }
        self.has_work.notify_one();
        if !queue.is_stalled && (priority >= Priority::Warning || queue.unwritten > BACKPRESSURE_BYTES) {
            self.wait(queue, WRITE_TIMEOUT);
        }
    }

    /// Waits until all earlier lines are written, at most for `timeout`.
    pub(super) fn flush(&self, timeout: Duration) {
        self.wait(self.queue.lock(), timeout);
    }

    /// Waits until all lines submitted so far are written or reported as dropped. After a timeout, marks the
    /// output as stalled.
    fn wait(&self, mut queue: MutexGuard<'_, Queue>, timeout: Duration) {
        let awaited = queue.offered;
        self.has_written.wait_while_for(&mut queue, |queue| queue.settled < awaited, timeout);
        queue.is_stalled |= queue.settled < awaited;
    }

    fn run(&self) {
        IS_WRITER.set(true);
        let mut queue = self.queue.lock();
        loop {
            while queue.settled == queue.offered {
                queue.is_stalled = false;
                self.has_work.wait(&mut queue);
            }
            let offered = queue.offered;
            let batch = mem::take(&mut queue.next);
            MutexGuard::unlocked(&mut queue, || self.write_batch(&batch));
            queue.unwritten -= batch.lines.len();
            queue.settled = offered;
            self.has_written.notify_all();
        }
    }

    fn write_batch(&self, LineBatch { lines, dropped, dropped_audit }: &LineBatch) {
        // Write line by line, because a pipe may interleave larger writes with those of other processes.
        lines.split_inclusive('\n').for_each(|line| self.write_now(line));
        if *dropped > 0 {
            tracing::error!(
                "Lost {dropped} log lines, {dropped_audit} of them from the audit log, because standard \
                 output was blocked. Check the log collector, or the disk of the log file"
            );
        }
    }

    fn write_now(&self, line: &str) {
        let mut rest = line.as_bytes();
        while !rest.is_empty() {
            match (&self.file).write(rest).map_err(|error| error.kind()) {
                Ok(count @ 1..) => rest = &rest[count..],
                // The parent process may have made the descriptor non-blocking.
                Err(ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    let _ = poll(&mut [PollFd::new(&self.file, PollFlags::OUT)], None);
                }
                // The process continues if standard output is closed, or its disk is full.
                _ => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, pipe};

    use super::*;

    fn line(number: usize) -> String {
        format!("{number:>4999}")
    }

    #[test]
    fn keeps_first_lines_and_audit_when_reader_has_stopped() {
        for is_nonblocking in [false, true] {
            let (reader, writer) = pipe().expect("a pipe");
            rustix::io::ioctl_fionbio(&writer, is_nonblocking).expect("is a pipe");
            let output = Output::start(writer).expect("starts");
            // This line exceeds the pipe's capacity, so the writer blocks on it and takes no later line.
            output.write(&format!("{}\n", " ".repeat(MAX_UNWRITTEN - 10_000)), Priority::Ordinary);
            let mut reader = BufReader::new(reader);
            reader.fill_buf().expect("the writer has begun");
            for number in 0..1_000 {
                let priority = if number < 500 { Priority::Warning } else { Priority::Audit };
                output.write(&format!("{}\n", line(number)), priority);
            }
            let kept_audit = RESERVE.div_ceil(5_000);
            let LineBatch { dropped, dropped_audit, .. } = output.queue.lock().next;
            assert_eq!([dropped - 498, dropped_audit], [500 - kept_audit as u64; 2]);
            for (number, read) in (0..2).chain(500..500 + kept_audit).zip(reader.lines().skip(1)) {
                assert_eq!(read.expect("text"), line(number));
            }
            output.flush(Duration::from_secs(100));
            let queue = output.queue.lock();
            assert_eq!((queue.is_stalled, queue.unwritten, queue.next.lines.capacity()), (false, 0, 0));
        }
    }
}
