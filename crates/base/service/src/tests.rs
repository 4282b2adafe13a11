//! Tests of stopping, counting and the rule for panics. Each panic happens in a child process.

use std::{fmt::Debug, os::unix::process::ExitStatusExt, process::Command, time::Duration};

use tokio::{runtime::Runtime, sync::oneshot};
use tracing::{Event, Subscriber, field::Field};
use tracing_subscriber::{Layer, layer::Context, prelude::*};

use super::*;

/// Environment variable of the process that must end.
const CHILD: &str = "OTTLA_PANICKING_CHILD";

/// Prints log lines to standard output.
struct Print;

impl<S: Subscriber> Layer<S> for Print {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |_: &Field, value: &dyn Debug| println!("{value:?}"));
    }
}

fn run_child(test: &str) -> std::process::Output {
    Command::new(std::env::current_exe().expect("this test"))
        .args(["--exact", &format!("tests::{test}"), "--nocapture"])
        .env(CHILD, "1")
        .output()
        .expect("runs")
}

/// Runs this test again in a child process, which calls `bug` and must abort. Returns the child's log.
fn log_of_child(test: &str, bug: fn()) -> String {
    if std::env::var_os(CHILD).is_some() {
        tracing_subscriber::registry().with(Print).init();
        flush_log_with(Box::new(|_| println!("flushed")));
        abort_on_panic();
        let runtime = Runtime::new().expect("a runtime");
        let _within = runtime.enter();
        bug();
        std::thread::sleep(Duration::from_secs(60));
        std::process::exit(0);
    }
    let child = run_child(test);
    assert_eq!(child.status.signal(), Some(6), "SIGABRT: {child:?}");
    assert!(String::from_utf8_lossy(&child.stderr).contains("a bug"));
    String::from_utf8_lossy(&child.stdout).into_owned()
}

#[test]
fn aborts_when_a_task_panics() {
    let log = log_of_child("aborts_when_a_task_panics", || {
        Task::start("timers", async { panic!("a bug") }).detach()
    });
    assert!(log.contains("timers panicked at") && log.contains("a bug"), "{log}");
    assert!(log.contains("   1: "), "no backtrace: {log}");
    assert!(log.ends_with("flushed\n"), "{log}");
}

#[test]
fn flushes_the_log_when_it_halts() {
    if std::env::var_os(CHILD).is_some() {
        tracing_subscriber::registry().with(Print).init();
        flush_log_with(Box::new(|_| println!("flushed")));
        halt("a reason");
    }
    assert!(run_child("flushes_the_log_when_it_halts").stdout.ends_with(b"a reason\nflushed\n"));
}

#[test]
fn aborts_when_a_thread_panics() {
    let log = log_of_child("aborts_when_a_thread_panics", || {
        BackgroundThread::default().start("log-retention", || panic!("a bug")).expect("starts");
    });
    assert!(log.contains("log-retention panicked at"), "{log}");
}

#[test]
fn aborts_when_a_blocking_job_panics() {
    let log = log_of_child("aborts_when_a_blocking_job_panics", || {
        tokio::task::spawn_blocking(|| panic!("a bug"));
    });
    assert!(log.contains("panicked at"), "{log}");
}

#[test]
fn aborts_when_the_log_is_blocked() {
    let log = log_of_child("aborts_when_the_log_is_blocked", || {
        std::mem::forget(std::io::stdout().lock());
        spawn_job(async { panic!("a bug") });
    });
    assert!(!log.contains("panicked at"), "{log}");
}

#[tokio::test]
async fn stops_and_uncounts_task_when_dropped() {
    let (mut sender, receiver) = oneshot::channel::<()>();
    let task = Task::start("dropped", async move { receiver.await.expect("a sender") });
    assert_eq!(running()["dropped"], 1);
    drop(task);
    sender.closed().await;
    assert_eq!(running()["dropped"], 0);
}

#[tokio::test]
async fn runs_task_when_detached() {
    let (sender, receiver) = oneshot::channel();
    Task::start("detached", async move { sender.send(7).expect("a receiver") }).detach();
    assert_eq!(receiver.await, Ok(7));
}

#[test]
fn exits_cleanly_when_a_timer_outlives_the_runtime() {
    if std::env::var_os(CHILD).is_some() {
        abort_on_panic();
        let runtime = Runtime::new().expect("a runtime");
        let handle = runtime.handle().clone();
        shut_down(runtime);
        let wait = async { tokio::time::sleep(Duration::from_secs(60)).await };
        let late = std::thread::spawn(move || handle.block_on(wait));
        std::thread::sleep(Duration::from_millis(500));
        std::process::exit(late.is_finished().into());
    }
    let child = run_child("exits_cleanly_when_a_timer_outlives_the_runtime");
    assert!(child.status.success() && child.stderr.is_empty(), "{child:?}");
}

#[tokio::test]
async fn takes_no_further_step_when_the_condition_fails() {
    let steps = std::cell::Cell::new(0);
    let work = || {
        Box::pin(async {
            for _ in 0..5 {
                steps.set(steps.get() + 1);
                tokio::task::yield_now().await;
            }
        })
    };
    assert_eq!(run_while(|| steps.get() < 2, work()).await, None);
    assert_eq!(steps.get(), 2);
    assert_eq!(run_while(|| true, work()).await, Some(()));
}
