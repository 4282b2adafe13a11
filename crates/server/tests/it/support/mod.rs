//! Helpers for tests that run the binary as a process. They start it in a temporary directory, capture its
//! output and exit status, and provide a client that can send arbitrary bytes.
#![allow(dead_code, unused_imports, missing_docs, unreachable_pub, reason = "each test file uses a part")]

mod client;
pub mod cluster;
mod log;
mod memory;
pub mod requests;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

pub use client::Client;
pub use log::Log;
pub use memory::MIB;
pub use rustix::process::Signal;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, kill_process, setrlimit};

/// Timeout for operations that would otherwise hang. No test depends on its value.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// A temporary directory for one node.
pub struct NodeDir(tempfile::TempDir);

impl NodeDir {
    pub fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Returns the node's log directory.
    pub fn data(&self) -> PathBuf {
        self.path().join("data")
    }

    /// True if the last process left a clean shutdown marker in the log directory.
    pub fn is_clean(&self) -> bool {
        self.data().join(".kafka_cleanshutdown").exists()
    }

    /// Writes a file and returns its path.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path().join(name);
        std::fs::write(&path, text).expect("the temporary directory takes a file");
        path
    }

    /// Writes a properties file that ends with `lines`. The operating system chooses the node's port.
    pub fn properties(&self, lines: &str) -> PathBuf {
        let data = self.data();
        let text = format!(
            "node.id=1\nprocess.roles=broker,controller\n{LISTENERS}\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.voters=1@localhost:9093\nlog.dirs={}\n{lines}\n",
            data.display()
        );
        self.write("server.properties", &text)
    }

    /// Returns a command that runs the binary with these arguments and an empty environment.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.env_clear().current_dir(self.path()).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Starts the binary with these arguments.
    pub fn spawn(&self, arguments: &[&str]) -> Process {
        Process::of(self.command(arguments))
    }

    /// Same as [`spawn`](Self::spawn), with a limit on open files.
    pub fn spawn_with_file_limit(&self, files: u32, arguments: &[&str]) -> Process {
        let limit = format!("ulimit -n {files} && exec \"$0\" \"$@\"");
        self.spawn_by(&["/bin/sh", "-c", &limit], arguments)
    }

    /// Same as [`spawn`](Self::spawn) through a launcher: a program with arguments that runs the rest of the
    /// command line.
    pub fn spawn_by(&self, launcher: &[&str], arguments: &[&str]) -> Process {
        let bare = self.command(arguments);
        let mut command = Command::new(launcher[0]);
        command.env_clear().current_dir(self.path()).args(&launcher[1..]);
        command.arg(bare.get_program()).args(bare.get_args());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Process::of(command)
    }

    /// Starts a node without a properties file, and waits until it serves clients. The operating system
    /// chooses its port.
    pub fn start(&self, overrides: &[&str]) -> Node {
        let log_dirs = format!("log.dirs={}", self.data().display());
        let mut arguments = vec!["--override", &log_dirs, "--override", LISTENERS];
        // Groups start as soon as their first member joins.
        arguments.extend(["--override", "group.initial.rebalance.delay.ms=0"]);
        // Test records have old timestamps, so time-based retention would delete them.
        arguments.extend(["--override", "log.retention.ms=-1"]);
        arguments.extend(overrides.iter().flat_map(|pair| ["--override", pair]));
        Node::of(self.spawn(&arguments))
    }

    /// Runs the binary with invalid arguments, asserts that it exits with code 1 without a panic, and returns
    /// its output.
    pub fn refused(&self, arguments: &[&str]) -> String {
        let mut process = self.spawn(arguments);
        let status = process.end();
        let output = process.log.text();
        assert_eq!(status.code(), Some(1), "{output}");
        assert!(!output.contains("panicked") && !output.contains(STARTED), "{output}");
        output
    }
}

const LISTENERS: &str = "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
const STARTED: &str = "Kafka Server started";
const AWAITING: &str = "Awaiting socket connections on ";

/// A child process that runs the binary, or has already exited. It is killed on drop.
pub struct Process {
    child: Child,
    pub log: Arc<Log>,
}

impl Process {
    /// Starts a command whose output is piped.
    pub fn of(mut command: Command) -> Self {
        let mut child = command.spawn().expect("the binary was built for this test");
        let log = Log::of(child.stdout.take().expect("piped"), child.stderr.take().expect("piped"));
        Self { child, log }
    }

    /// Waits for the process to exit.
    pub fn end(&mut self) -> ExitStatus {
        self.log.wait_for_exit();
        self.child.wait().expect("it is our child")
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).expect("it is our child, and not waited for yet");
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGTERM and asserts that the process exits with code 0.
    pub fn terminate(&mut self) {
        self.signal(Signal::TERM);
        let status = self.end();
        assert_eq!(status.code(), Some(0), "{}", self.log.text());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This fails if the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A node that serves clients.
pub struct Node {
    process: Process,
    pub address: SocketAddr,
}

impl Node {
    /// Waits until the process serves clients.
    pub fn of(process: Process) -> Self {
        let line = process.log.wait_for(AWAITING);
        let address = line.split(AWAITING).nth(1).and_then(|rest| rest.split(' ').next());
        let address = address.and_then(|address| address.parse().ok()).expect("the line names the address");
        process.log.wait_for(STARTED);
        Self { process, address }
    }

    pub fn connect(&self) -> Client {
        Client::connect(self.address)
    }

    /// Returns the output so far.
    pub fn output(&self) -> String {
        self.process.log.text()
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Waits until the output contains this text.
    pub fn wait_for(&self, what: &str) {
        self.process.log.wait_for(what);
    }

    pub fn has_ended(&self) -> bool {
        self.process.log.has_ended()
    }

    /// Kills the process with SIGKILL, and waits until it is gone.
    pub fn kill(mut self) {
        self.process.signal(Signal::KILL);
        self.process.end();
    }

    /// Waits for the process to exit on its own, and returns its exit status and output.
    pub fn end(mut self) -> (ExitStatus, String) {
        let status = self.process.end();
        (status, self.output())
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(self) -> ExitStatus {
        self.stop().0
    }

    /// Like [`terminate`](Self::terminate), but also returns the output.
    pub fn stop(mut self) -> (ExitStatus, String) {
        self.process.signal(Signal::TERM);
        let status = self.process.end();
        let output = self.output();
        assert!(!output.contains("panicked"), "{output}");
        (status, output)
    }

    /// Checks that the process runs, has not panicked, and serves a new client.
    pub fn assert_healthy(&self) {
        let output = self.output();
        assert!(!output.contains("panicked") && !output.contains("FATAL"), "{output}");
        assert!(!self.process.log.has_ended(), "the process ended:\n{output}");
        assert_eq!(requests::api_versions(&mut self.connect()).error_code, 0);
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }
}

/// Raises the limit on open files for this process and its children to the system's maximum.
pub fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let all = Rlimit { current: limit.maximum, maximum: limit.maximum };
    setrlimit(Resource::Nofile, all).expect("up to the hard limit everyone may");
}
