//! Collects the output of a process line by line, and detects when the process exits.

use std::{
    io::{BufRead, BufReader, Read},
    sync::{Arc, Condvar, Mutex, MutexGuard},
    thread,
};

use super::TIMEOUT;

#[derive(Default)]
struct CapturedOutput {
    lines: Vec<String>,
    /// Number of closed streams, out of two.
    ended: u8,
}

/// Standard output and standard error of a process.
#[derive(Default)]
pub struct Log {
    output: Mutex<CapturedOutput>,
    more: Condvar,
}

impl Log {
    pub fn of(out: impl Read + Send + 'static, err: impl Read + Send + 'static) -> Arc<Self> {
        let log = Arc::new(Self::default());
        let streams: [Box<dyn Read + Send>; 2] = [Box::new(out), Box::new(err)];
        for stream in streams {
            let log = log.clone();
            thread::spawn(move || log.follow(stream));
        }
        log
    }

    fn follow(&self, stream: Box<dyn Read + Send>) {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            self.output().lines.push(line);
            self.more.notify_all();
        }
        self.output().ended += 1;
        self.more.notify_all();
    }

    fn output(&self) -> MutexGuard<'_, CapturedOutput> {
        self.output.lock().expect("no follower panics")
    }

    /// Returns the output so far.
    pub fn text(&self) -> String {
        self.output().lines.join("\n")
    }

    /// Waits for the first line that contains `what`, and returns it.
    ///
    /// # Panics
    /// If the process ends without printing it.
    pub fn wait_for(&self, what: &str) -> String {
        let mut output = self.output();
        loop {
            if let Some(line) = output.lines.iter().find(|line| line.contains(what)) {
                return line.clone();
            }
            assert!(output.ended < 2, "ended without {what:?}:\n{}", output.lines.join("\n"));
            output = self.wait(output);
        }
    }

    /// Waits until both streams are closed, which happens when the process ends.
    pub fn wait_for_exit(&self) {
        let mut output = self.output();
        while output.ended < 2 {
            output = self.wait(output);
        }
    }

    pub fn has_ended(&self) -> bool {
        self.output().ended == 2
    }

    fn wait<'a>(&'a self, output: MutexGuard<'a, CapturedOutput>) -> MutexGuard<'a, CapturedOutput> {
        let (output, timeout) = self.more.wait_timeout(output, TIMEOUT).expect("no follower panics");
        assert!(!timeout.timed_out(), "nothing for {TIMEOUT:?} after:\n{}", output.lines.join("\n"));
        output
    }
}
