//! Standard output and standard error of a command line tool.
//!
//! `println!` panics when the reader of a pipe exits, as in `kafka-topics --list | head -1`. The tools
//! therefore print through a [`Console`], which buffers standard output, remembers the first failed write,
//! and drops all later output. A long-running tool checks [`Console::is_open`] to know when to stop. Standard
//! error is not buffered.

use std::{
    fmt::Display,
    io::{self, Write},
    process::ExitCode,
};

/// Number of buffered bytes at which the output is flushed.
const BUFFER: usize = 64 << 10;

/// Standard output. Texts are written when the buffer is full, by [`flush`](Self::flush), and at the end.
#[derive(Debug, Default)]
pub struct Console {
    buffer: Vec<u8>,
    /// First failed write. Later output is dropped.
    failure: Option<io::Error>,
}

impl Console {
    /// Prints a line.
    pub fn line(&mut self, text: impl Display) {
        // Writing to a `Vec` cannot fail.
        let _ = writeln!(self.buffer, "{text}");
        self.flush_if_full();
    }

    /// Prints bytes unchanged.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
        self.flush_if_full();
    }

    fn flush_if_full(&mut self) {
        if self.buffer.len() >= BUFFER {
            self.flush();
        }
    }

    /// Writes the buffered output. Call this before the tool waits for something.
    pub fn flush(&mut self) {
        self.flush_to(&mut io::stdout().lock());
    }

    fn flush_to(&mut self, out: &mut dyn Write) {
        if self.failure.is_none() && !self.buffer.is_empty() {
            self.failure = out.write_all(&self.buffer).and_then(|()| out.flush()).err();
        }
        self.buffer.clear();
    }

    /// True if nothing waits in the buffer, and no write has failed.
    pub fn has_written_all(&self) -> bool {
        self.buffer.is_empty() && self.is_open()
    }

    /// False after the reader has closed its end, or after another failed write.
    pub fn is_open(&self) -> bool {
        self.failure.is_none()
    }

    /// Writes the rest of the output. Returns `code`, or 1 if the output could not be written. A closed pipe
    /// is no error, because the reader has read all it needs (`| head -1`).
    pub fn finish(mut self, code: u8) -> ExitCode {
        self.flush();
        match self.failure.filter(|failure| failure.kind() != io::ErrorKind::BrokenPipe) {
            None => ExitCode::from(code),
            Some(failure) => {
                error(&format!("cannot write to standard output: {failure}\n"));
                ExitCode::FAILURE
            }
        }
    }
}

/// For tools with a lot of output. Unlike the methods above, a write fails after the reader has closed its
/// end.
impl Write for Console {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes(bytes);
        if self.is_open() { Ok(bytes.len()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Self::flush(self);
        Ok(())
    }
}

/// Writes to standard output and standard error. Returns the exit code of [`Console::finish`].
pub fn print(out: &str, err: &str, code: u8) -> ExitCode {
    let mut console = Console::default();
    console.bytes(out.as_bytes());
    console.flush();
    error(err);
    console.finish(code)
}

/// Writes to standard error, [`without_repeats`]. Ignores a failure, because there is no other place to
/// report it.
pub(crate) fn error(text: &str) {
    let _ = io::stderr().lock().write_all(without_repeats(text).as_bytes());
}

/// Removes repetitions of an error message. Tools that imitate Java can print the same error on adjacent
/// lines: as a message, as an exception with its class, and as a cause. A line is dropped if a neighboring
/// line ends with `: ` followed by the same text. The longest line thus remains, so that scripts still find
/// both the class and the message.
fn without_repeats(text: &str) -> String {
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let is_quoted = |at: usize| {
        let error = lines[at].trim_start_matches("Caused by: ");
        let quotes = |other: &&str| {
            other
                .trim_start_matches("Caused by: ")
                .strip_suffix(error)
                .is_some_and(|prefix| prefix.ends_with(": "))
        };
        let neighbours = [at.checked_sub(1), Some(at + 1)].into_iter().flatten();
        !error.trim().is_empty() && neighbours.filter_map(|other| lines.get(other)).any(quotes)
    };
    (0..lines.len()).filter(|at| !is_quoted(*at)).map(|at| lines[at]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Accepts all bytes and fails when they are flushed.
    struct Failing(io::ErrorKind);

    impl Write for Failing {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Err(self.0.into())
        }
    }

    #[test]
    fn prints_an_error_once_when_java_repeats_it() {
        let wrapped = "a.B: c.D: e.F: no\n";
        let repeated = format!("c.D: e.F: no\n{wrapped}Caused by: c.D: e.F: no\nCaused by: e.F: no\n");
        assert_eq!(without_repeats(&repeated), wrapped);
        for kept in ["a.B: failed\nCaused by: c.D: no\n", "same\nsame\n", "a.B: \n\nend"] {
            assert_eq!(without_repeats(kept), kept);
        }
    }

    #[test]
    fn ignores_only_closed_pipes() {
        let end = |kind: io::ErrorKind| {
            let mut console = Console::default();
            console.line("text");
            console.flush_to(&mut Failing(kind));
            assert!(!console.is_open());
            console.finish(0)
        };
        assert_eq!(end(io::ErrorKind::BrokenPipe), ExitCode::SUCCESS);
        assert_eq!(end(io::ErrorKind::StorageFull), ExitCode::FAILURE);
    }
}
